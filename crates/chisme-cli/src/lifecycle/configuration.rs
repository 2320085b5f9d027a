//! Turns the tags, services and checks of all configuration files into one change.

use chisme_terminal::UsageError;

use crate::api::health_check::CheckTarget;
use crate::config::settings::Settings;
use crate::config::warnings::warnings;
use crate::consul::files::Definitions;
use crate::process::home_dir::tilde;
use crate::services::desired::change::Change;
use crate::services::desired::check::CheckKind;
use crate::services::desired::state::DesiredState;
use crate::services::desired::step::RunTime;

/// What a start or a reload applies, and what it warns about.
pub(super) struct Configuration {
    pub(super) change: Change,
    pub(super) warnings: Vec<String>,
}

impl Configuration {
    /// # Errors
    /// Fails if a JSON file is invalid, or if even an empty state refuses the change.
    pub(super) fn of(settings: &Settings) -> Result<Self, UsageError> {
        let config = &settings.sources.config;
        let definitions = Definitions::new(&settings.services, &config.json_files)?;
        let warnings = warnings(settings, has_script(&definitions));
        let Definitions { services, checks, .. } = definitions;
        let change = Change::Configure { tags: settings.tags.clone(), services, checks };
        if let Err(refusal) = DesiredState::default().apply(change.clone(), RunTime::default()) {
            let path = tilde(&config.path);
            return Err(UsageError::new(format!("`service` in {path}: {refusal}")));
        }
        Ok(Self { change, warnings })
    }
}

fn has_script(definitions: &Definitions) -> bool {
    let mut plans: Vec<_> = definitions.services.values().flat_map(|one| &one.plans).collect();
    for (_, check) in &definitions.checks {
        if let CheckKind::Probe(plan) = &check.definition.kind {
            plans.push(plan);
        }
    }
    plans.iter().any(|plan| matches!(plan.target, CheckTarget::Command(_)))
}

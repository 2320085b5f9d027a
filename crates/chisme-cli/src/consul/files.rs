//! Translates Consul's files in the configuration directory.

use std::collections::BTreeMap;

use chisme::internal::Record;
use chisme_terminal::UsageError;

use super::definition::{CheckDefinition, Origin, ServiceDefinition, parse};
use super::file::ConsulFile;
use crate::api::services::ServiceSpec;
use crate::config::file_set::JsonFile;
use crate::services::desired::change::{ConfiguredService, NewCheck, Scope};

/// The services of all configuration files, and the checks of Consul's files.
pub(crate) struct Definitions {
    pub(crate) services: BTreeMap<String, ConfiguredService>,
    pub(crate) checks: Vec<(Scope, NewCheck)>,
    /// Whether a file is blank, and may have lost services that other files refer to.
    has_blank_file: bool,
}

impl Definitions {
    /// Adds the definitions in `files` to the `services` of the TOML files.
    ///
    /// # Errors
    /// Names the first file with an invalid definition.
    pub(crate) fn new(
        services: &BTreeMap<String, ServiceSpec>,
        files: &[JsonFile],
    ) -> Result<Self, UsageError> {
        let has_blank_file = files.iter().any(|file| file.is_blank);
        let mut all = Self { services: BTreeMap::new(), checks: Vec::new(), has_blank_file };
        for (id, spec) in services {
            all.services.insert(id.clone(), ConfiguredService::new(id, spec));
        }
        let mut parsed = Vec::new();
        for file in files {
            parsed.push(ConsulFile::parse(&file.text).map_err(|problem| invalid(file, &problem))?);
        }
        // A check may come before its service, so read all services first.
        for add in [Self::add_services, Self::add_checks] {
            for (file, definitions) in files.iter().zip(&parsed) {
                add(&mut all, definitions).map_err(|problem| invalid(file, &problem))?;
            }
        }
        Ok(all)
    }

    fn add_services(&mut self, file: &ConsulFile) -> Result<(), String> {
        for value in &file.services {
            let definition: ServiceDefinition = parse(value.clone())?;
            let (service, checks) = definition.translate(Origin::File)?;
            let id = service.id().to_owned();
            let alone = Record::default().with_service(service.clone());
            alone.check().map_err(|problem| problem.to_string())?;
            let configured = ConfiguredService { definition: service, plans: Vec::new() };
            if self.services.insert(id.clone(), configured).is_some() {
                return Err(format!("the service ID `{id}` is defined twice: keep one"));
            }
            for check in checks {
                self.add_check(Scope::Service(id.clone()), check)?;
            }
        }
        Ok(())
    }

    fn add_checks(&mut self, file: &ConsulFile) -> Result<(), String> {
        for value in &file.checks {
            let definition: CheckDefinition = parse(value.clone())?;
            let (scope, check) = definition.translate(Origin::File)?;
            if let Scope::Service(id) = &scope
                && !self.services.contains_key(id)
                && !self.has_blank_file
            {
                return Err(format!(
                    "the check `{}` is for the service ID `{id}`, which no file defines: correct its `service_id`",
                    check.definition.id
                ));
            }
            self.add_check(scope, check)?;
        }
        Ok(())
    }

    fn add_check(&mut self, scope: Scope, check: NewCheck) -> Result<(), String> {
        let id = &check.definition.id;
        if self.checks.iter().any(|(_, other)| other.definition.id == *id) {
            return Err(format!("the check ID `{id}` is defined twice: give each check an `id`"));
        }
        self.checks.push((scope, check));
        Ok(())
    }
}

fn invalid(file: &JsonFile, problem: &str) -> UsageError {
    UsageError::new(format!("config file {}: {problem}", file.path.display()))
}

//! Resolves the seeds in the background, one lookup at a time.

use std::sync::Arc;

use chisme_proto::{Input, NotReady};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument;

use super::Driver;
use super::seed_warnings::SeedWarnings;
use crate::platform::Platform;
use crate::seed::Seeds;

pub(super) struct SeedLookups {
    pub(super) seeds: Arc<Seeds>,
    running: JoinSet<Input<'static>>,
    is_requested: bool,
    /// `None` once the node has found its cluster, and while it has peers.
    warnings: Option<SeedWarnings>,
}

impl SeedLookups {
    pub(super) fn new(seeds: Arc<Seeds>) -> Self {
        Self { seeds, running: JoinSet::new(), is_requested: false, warnings: None }
    }

    pub(super) const fn request(&mut self) {
        self.is_requested = true;
    }

    /// Starts the requested lookup, unless one is running.
    pub(super) fn start_if_idle(&mut self, platform: &Arc<dyn Platform>) {
        if !self.is_requested || !self.running.is_empty() {
            return;
        }
        self.is_requested = false;
        let lookup = look_up(Arc::clone(&self.seeds), Arc::clone(platform));
        self.running.spawn(lookup.instrument(crate::telemetry::log::lookup_span()));
    }

    /// Waits for the result of the running lookup. Returns `None` if there is none. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Input<'static>> {
        let found = self.running.join_next().await?;
        Some(found.unwrap_or(Input::SeedsUnanswered(Vec::new())))
    }

    /// Returns when the driver must next call [`Driver::check_seed_warnings`].
    pub(super) fn warning_due(&self) -> Option<Instant> {
        Some(self.warnings.as_ref()?.due)
    }
}

async fn look_up(seeds: Arc<Seeds>, platform: Arc<dyn Platform>) -> Input<'static> {
    let contacts = seeds.resolve_all(|| platform.time_of_day()).await;
    if seeds.have_all_found() {
        Input::SeedsResolved(contacts)
    } else if seeds.have_all_answered() {
        Input::SeedsMissing(contacts)
    } else {
        Input::SeedsUnanswered(contacts)
    }
}

impl Driver {
    /// Logs the seeds' findings while the node is alone or searches for its cluster.
    pub(super) fn check_seed_warnings(&mut self) {
        let has_found_cluster = matches!(self.publisher.not_ready, None | Some(NotReady::Syncing));
        if has_found_cluster && self.snapshot().members().len() > 1 {
            self.seed_lookups.warnings = None;
            return;
        }
        let now = Instant::now();
        let SeedLookups { seeds, warnings, .. } = &mut self.seed_lookups;
        let warnings = warnings.get_or_insert_with(|| SeedWarnings::new(now));
        if now >= warnings.due {
            warnings.log(&seeds.status_with(&self.node.seed_findings()), now);
        }
    }
}

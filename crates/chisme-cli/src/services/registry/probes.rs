//! Runs one task for each probe in the desired state.

use std::collections::BTreeMap;
use std::time::Duration;

use chisme::Cluster;
use chisme::internal::Location;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::services::checks::hang::HangWatch;
use crate::services::checks::probe::Prober;
use crate::services::checks::published::PublishedPort;
use crate::services::checks::schedule;
use crate::services::checks::tcp::Dialer;
use crate::services::desired::change::MAX_CHECKS;
use crate::services::desired::check::{Finding, ProbeId};
use crate::services::desired::service::endpoint;
use crate::services::desired::state::Probe;

pub(super) type Report = (ProbeId, Finding);

pub(super) struct Probes {
    cluster: Cluster,
    dialer: Dialer,
    /// How long a server may be silent before it counts as hung.
    max_freeze: Duration,
    running: BTreeMap<ProbeId, Running>,
    sender: mpsc::Sender<Report>,
    reports: mpsc::Receiver<Report>,
}

struct Running {
    /// The service's address and port. The probe is restarted if either changes.
    endpoint: Option<(Location, u16)>,
    /// The probe task, which is aborted on drop.
    _task: JoinSet<()>,
}

impl Probes {
    pub(super) fn new(cluster: Cluster, dialer: Dialer, max_freeze: Duration) -> Self {
        let (sender, reports) = mpsc::channel(MAX_CHECKS);
        Self { cluster, dialer, max_freeze, running: BTreeMap::new(), sender, reports }
    }

    /// Starts new probes and stops any that are no longer in `wanted`.
    pub(super) fn run(&mut self, wanted: Vec<Probe<'_>>) {
        let mut old = std::mem::take(&mut self.running);
        for probe in wanted {
            let running = match old.remove(&probe.id) {
                Some(running) if running.endpoint == probe.service.map(endpoint) => running,
                _ => self.start(probe),
            };
            self.running.insert(probe.id, running);
        }
    }

    /// Waits until a probe's result changes and returns all queued reports. Cancel safe.
    pub(super) async fn reports(&mut self) -> Vec<Report> {
        let mut reports = Vec::new();
        self.reports.recv_many(&mut reports, MAX_CHECKS).await;
        reports
    }

    fn start(&self, probe: Probe<'_>) -> Running {
        let Probe { id, plan, exit_one, reaction, service } = probe;
        let port = service.map(|service| PublishedPort::new(self.cluster.clone(), service.clone()));
        let hangs = HangWatch::new(reaction, self.max_freeze);
        let prober =
            Prober { plan: plan.clone(), exit_one, dialer: self.dialer.clone(), port, hangs };
        let sender = self.sender.clone();
        let report = async move |finding| _ = sender.send((id, finding)).await;
        let mut task = JoinSet::new();
        task.spawn(schedule::repeat(prober, self.max_freeze, report));
        Running { endpoint: service.map(endpoint), _task: task }
    }
}

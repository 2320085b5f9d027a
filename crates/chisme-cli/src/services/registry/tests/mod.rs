//! A property test that compares the desired state, backed by a real state file, with a model. It
//! applies random changes, check results, timeouts, reloads, restarts, reboots and write failures.

mod model;
mod strategies;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chisme::{Service, ServiceStatus};
use proptest::collection::vec;
use proptest::proptest;
use proptest::sample::select;
use tempfile::TempDir;

use self::model::Model;
use self::strategies::an_action;
use super::files::StateFiles;
use super::restore::restore;
use super::store::{SaveError, Store};
use crate::api::health_check::{CheckPlan, CheckTarget};
use crate::api::services::ServiceSpec;
use crate::services::desired::change::{
    Change, ConfiguredService, NewCheck, OtherChecks, Scope, StatusLifetime,
};
use crate::services::desired::check::{CheckDefinition, CheckKind, CheckResult, Finding, Health};
use crate::services::desired::state::{Departure, DesiredState};
use crate::services::desired::step::{Revision, RunTime};

/// The duration of every lease and TTL, in seconds.
const TTL: u64 = 10;

type Id = &'static str;

/// A sentinel service ID that refers to the node itself.
const NODE: Id = "";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Definition {
    version: u8,
    status: ServiceStatus,
    has_probe: bool,
}

#[derive(Clone, Debug, Default)]
struct File {
    zone: Option<u8>,
    services: BTreeMap<Id, Definition>,
}

/// A client request or configuration reload.
#[derive(Clone, Debug)]
enum Request {
    SetZone(Option<u8>),
    Register(Id, Definition),
    Lease(Id, Definition),
    SetStatus(Id, ServiceStatus),
    Deregister(Id),
    /// Registers a service with a TTL check, as a Consul client does.
    RegisterWithTtl(Id, u8),
    AddTtlCheck(Id),
    Heartbeat(Id, Health),
    StartMaintenance(Id),
    EndMaintenance(Id),
    Reload(File),
}

#[derive(Clone, Debug)]
enum Action {
    Request(Request),
    /// Sends the last request again, as a client does to renew a lease or after an error.
    Repeat,
    ProbeResult(Id, Health),
    Wait(u64),
    Leave,
    /// Kills and restarts the agent, optionally with a new configuration file.
    Restart(Option<File>),
    /// Like `Restart`, but also empties the runtime directory.
    Reboot,
    FillDisk,
    RepairDisk,
}

/// The code under test. The tests drive it the same way as the registry task does, but in virtual
/// time.
struct Agent {
    state: DesiredState,
    now: RunTime,
    store: Store,
    dir: TempDir,
}

impl Agent {
    /// Starts an agent in a fresh directory because the previous agent's store may still be
    /// writing.
    fn start(kept_files: &[PathBuf], file: &File, disk: Disk, storage: Storage) -> Self {
        // Prefer tmpfs because the test performs thousands of writes.
        let dir = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).expect("a directory");
        for kept in kept_files {
            // Ignore errors because the file may be missing.
            _ = fs::copy(kept, dir.path().join(kept.file_name().expect("a file")));
        }
        disk.simulate(&dir);
        let files = StateFiles {
            in_runtime_dir: dir.path().join("run.saved"),
            in_data_dir: (storage == Storage::DataDir).then(|| dir.path().join("data.saved")),
            is_data_dir_default: false,
        };
        let restored = restore(&files, change(&Request::Reload(file.clone()))).expect("readable");
        assert!(restored.notices.iter().all(|notice| notice.contains("could not write")));
        let mut state = restored.state;
        state.start(Duration::MAX);
        let store = Store::start(files, Arc::new(state.clone())).expect("a thread");
        Self { state, now: RunTime::default(), store, dir }
    }

    fn commit(&mut self, state: DesiredState) {
        if state.revision() != self.state.revision() {
            self.store.save(Arc::new(state.clone()));
            self.check_log(&state);
        }
        self.state = state;
    }

    /// Each change of a status has exactly one line, and a service that keeps running has none.
    fn check_log(&self, next: &DesiredState) {
        let log = format!("{:?}", next.transitions(&self.state, self.now));
        for id in ["db", "web"] {
            let lines = log.matches(&format!("the service {id} ")).count();
            match next.service_status(id) {
                status if status != self.state.service_status(id) => assert_eq!(lines, 1, "{log}"),
                None | Some(ServiceStatus::Running | ServiceStatus::Draining) => {
                    assert_eq!(lines, 0, "{log}");
                }
                // The cause may have changed.
                Some(_) => assert!(lines <= 1, "{log}"),
            }
        }
    }

    async fn is_saved(&self, revision: Revision) -> bool {
        loop {
            match self.store.saved(revision).await {
                Err(SaveError::Timeout) => {}
                result => return result.is_ok(),
            }
        }
    }

    fn probe_result(&mut self, id: Id, health: Health) {
        let mut state = self.state.clone();
        for probe in self.state.probes() {
            if probe.service.is_some_and(|service| service.id() == id) {
                state.report(
                    probe.id,
                    Finding::Result(CheckResult::new(health, "a reason")),
                    self.now,
                );
            }
        }
        self.commit(state);
    }

    fn wait(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        while let Some(deadline) = self.state.next_deadline().filter(|due| *due <= self.now) {
            let mut state = self.state.clone();
            state.expire(deadline);
            self.commit(state);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Disk {
    Working,
    Full,
}

impl Disk {
    /// Simulates a full disk by creating a directory at the temporary file's path. Removing write
    /// permission instead would have no effect when the test runs as root.
    fn simulate(self, dir: &TempDir) {
        for blocker in ["run.new", "data.new"].map(|name| dir.path().join(name)) {
            match self {
                Self::Working => _ = fs::remove_dir(blocker),
                Self::Full => _ = fs::create_dir(blocker),
            }
        }
    }
}

/// Where the agent keeps its state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Storage {
    RuntimeDir,
    DataDir,
}

/// The agent and its model.
struct Run {
    agent: Agent,
    model: Model,
    /// The model as of the last successful save.
    saved: Model,
    file: File,
    disk: Disk,
    storage: Storage,
    last_request: Option<Request>,
}

impl Run {
    async fn step(&mut self, action: Action) {
        match action {
            Action::Request(request) => self.request(request).await,
            Action::Repeat => {
                if let Some(request) = self.last_request.clone() {
                    self.request(request).await;
                }
            }
            Action::ProbeResult(id, health) => {
                self.model.probe_result(id, health);
                self.agent.probe_result(id, health);
            }
            Action::Wait(seconds) => {
                self.model.wait(seconds);
                self.agent.wait(seconds);
            }
            Action::Leave => {
                self.model.is_leaving = true;
                self.agent.state.leave(Departure::MayReturn);
            }
            Action::Restart(file) => {
                self.file = file.unwrap_or_else(|| self.file.clone());
                if !self.agent.is_saved(self.agent.state.revision()).await {
                    self.saved.forget_results();
                }
                self.restart(&["data.saved", "run.saved", "run.outdated", "run.boot"]);
            }
            Action::Reboot => {
                match self.storage {
                    Storage::RuntimeDir => self.saved = Model::default(),
                    Storage::DataDir => self.saved.reboot(),
                }
                self.restart(&["data.saved"]);
            }
            Action::FillDisk => self.disk = Disk::Full,
            Action::RepairDisk => self.disk = Disk::Working,
        }
        // Let any in-flight write finish before changing the disk, to keep the test deterministic.
        self.note_saved().await;
        self.disk.simulate(&self.agent.dir);
        let is_saved = self.note_saved().await;
        assert!(is_saved || self.disk == Disk::Full);
    }

    fn restart(&mut self, kept_files: &[&str]) {
        self.model = self.saved.clone();
        self.model.restart(&self.file);
        let kept: Vec<_> = kept_files.iter().map(|name| self.agent.dir.path().join(name)).collect();
        self.agent = Agent::start(&kept, &self.file, self.disk, self.storage);
    }

    async fn note_saved(&mut self) -> bool {
        let is_saved = self.agent.is_saved(self.agent.state.revision()).await;
        if is_saved {
            self.saved = self.model.clone();
        }
        is_saved
    }

    async fn request(&mut self, request: Request) {
        if let Request::Reload(file) = &request {
            self.file = file.clone();
        }
        let applied = self.agent.state.apply(change(&request), self.agent.now);
        let mut model = self.model.clone();
        assert_eq!(applied.is_ok(), model.request(&request).is_some(), "{applied:?}");
        self.last_request = Some(request.clone());
        let Ok(applied) = applied else { return };
        self.model = model;
        self.agent.commit(applied.state);
        if !self.agent.is_saved(applied.revision).await {
            return;
        }
        // The request was confirmed, so it must survive a restart. If the latest state is unsaved,
        // the request must be a renewal or heartbeat that the saved state already reflects.
        if self.note_saved().await {
            return;
        }
        match request {
            Request::Heartbeat(id, health) => assert_eq!(self.saved.ttls[id].0, health),
            Request::Lease(id, definition) => {
                assert_eq!(self.saved.services[id].definition, definition);
            }
            _ => panic!("{request:?} was confirmed without being saved"),
        }
    }

    fn compare(&self) {
        let record = self.agent.state.record();
        let mut found = Vec::new();
        for service in record.services.values() {
            found.push((
                service.id(),
                service.version().unwrap_or_default().to_owned(),
                service.status(),
            ));
        }
        let mut expected = Vec::new();
        for (&id, service) in &self.model.services {
            expected.push((id, service.definition.version.to_string(), self.model.status(id)));
        }
        assert_eq!(found, expected);
        assert_eq!(
            record.tags.get("zone"),
            self.model.zone.map(|zone| zone.to_string()).as_deref()
        );
        let probes = self.model.services.values().filter(|service| service.probe.is_some());
        assert_eq!(self.agent.state.probes().len(), probes.count());
        let checks = self.model.ttls.len() + self.model.maintenance.len();
        assert_eq!(self.agent.state.checks().len(), checks);
    }
}

fn change(request: &Request) -> Change {
    match *request {
        Request::SetZone(zone) => {
            Change::EditTags([("zone".to_owned(), zone.map(|zone| zone.to_string()))].into())
        }
        Request::Register(id, definition) => Change::Register {
            id: id.to_owned(),
            spec: spec(id, definition),
            holder: String::new(),
        },
        Request::Lease(id, definition) => {
            let spec = ServiceSpec { ttl: Some(Duration::from_secs(TTL)), ..spec(id, definition) };
            Change::Register { id: id.to_owned(), spec, holder: "program".to_owned() }
        }
        Request::SetStatus(id, status) => {
            let lifetime = StatusLifetime::Permanent;
            Change::SetStatus { id: id.to_owned(), status, lifetime, holder: None }
        }
        Request::Deregister(id) => Change::Deregister { id: id.to_owned(), holder: None },
        Request::RegisterWithTtl(id, version) => Change::RegisterWithChecks {
            service: Service::new(id, 80).with_version(&version.to_string()),
            checks: vec![ttl_check(id)],
            others: OtherChecks::Keep,
        },
        Request::AddTtlCheck(id) => Change::PutCheck(scope(id), ttl_check(id)),
        Request::Heartbeat(id, health) => {
            Change::UpdateTtl { id: format!("ttl:{id}"), health, note: "a note".to_owned() }
        }
        Request::StartMaintenance(id) => {
            Change::StartMaintenance { scope: scope(id), reason: String::new() }
        }
        Request::EndMaintenance(id) => Change::EndMaintenance(scope(id)),
        Request::Reload(ref file) => {
            let tags = file.zone.map(|zone| ("zone".to_owned(), zone.to_string()));
            let mut services = BTreeMap::new();
            for (&id, &definition) in &file.services {
                services.insert(id.to_owned(), ConfiguredService::new(id, &spec(id, definition)));
            }
            Change::Configure { tags: tags.into_iter().collect(), services, checks: Vec::new() }
        }
    }
}

fn spec(id: Id, definition: Definition) -> ServiceSpec {
    let service = Service::new(id, 80).with_version(&definition.version.to_string());
    let check = definition.has_probe.then(|| CheckPlan::from(CheckTarget::Port));
    ServiceSpec { check, ..ServiceSpec::of(&service.with_status(definition.status)) }
}

fn scope(id: Id) -> Scope {
    if id == NODE { Scope::Node } else { Scope::Service(id.to_owned()) }
}

fn ttl_check(id: Id) -> NewCheck {
    let definition = CheckDefinition {
        id: format!("ttl:{id}"),
        name: String::new(),
        notes: String::new(),
        kind: CheckKind::Ttl(Duration::from_secs(TTL)),
        deregister_after: None,
    };
    NewCheck { definition, health: Health::Critical }
}

proptest! {
    #[test]
    #[ignore = "slow: many random cases"]
    fn record_follows_the_model_after_each_step(
        storage in select(&[Storage::RuntimeDir, Storage::DataDir][..]),
        actions in vec(an_action(), 1..80),
    ) {
        let file = File::default();
        let mut run = Run {
            agent: Agent::start(&[], &file, Disk::Working, storage),
            model: Model::default(),
            saved: Model::default(),
            file,
            disk: Disk::Working,
            storage,
            last_request: None,
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.expect("a runtime").block_on(async {
            for action in actions {
                run.step(action).await;
                run.compare();
            }
        });
    }
}

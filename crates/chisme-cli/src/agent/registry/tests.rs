//! A property test that compares the desired state, backed by a real state file, with a model. It
//! applies random changes, check results, timeouts, reloads, restarts and write failures.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chisme::{Service, ServiceStatus};
use proptest::collection::{btree_map, vec};
use proptest::prelude::{Just, Strategy, any};
use proptest::sample::select;
use proptest::{option, prop_oneof, proptest};
use tempfile::TempDir;

use super::restore::restore;
use super::store::{SaveError, Store, outdated_marker};
use crate::agent::desired::change::{Change, NewCheck, OtherChecks, Scope, StatusLifetime};
use crate::agent::desired::check::{CheckDefinition, CheckKind, CheckResult, Health};
use crate::agent::desired::state::DesiredState;
use crate::agent::desired::step::{Revision, RunTime};
use crate::api::health_check::{CheckPlan, CheckTarget};
use crate::api::services::ServiceSpec;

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
    FillDisk,
    RepairDisk,
}

#[derive(Clone, Debug, Default)]
struct Model {
    file: File,
    zone: Option<u8>,
    services: BTreeMap<Id, ModelService>,
    /// The health of each TTL check, and the seconds until it expires.
    ttls: BTreeMap<Id, (Health, u64)>,
    maintenance: BTreeSet<Id>,
    is_leaving: bool,
}

#[derive(Clone, Debug)]
struct ModelService {
    definition: Definition,
    source: Source,
    wanted: ServiceStatus,
    probe: Option<Health>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    File,
    Request,
    /// A lease, with its remaining time in seconds.
    Lease(u64),
}

impl Model {
    fn status(&self, id: Id) -> ServiceStatus {
        let service = &self.services[id];
        let ttls = [id, NODE].map(|id| self.ttls.get(id).map(|(health, _)| *health));
        let has = |health| service.probe == Some(health) || ttls.contains(&Some(health));
        match service.wanted {
            ServiceStatus::Running => {}
            other => return other,
        }
        if self.maintenance.contains(id) || self.maintenance.contains(NODE) {
            ServiceStatus::Paused
        } else if has(Health::Critical) {
            ServiceStatus::Failing
        } else if has(Health::Starting) {
            ServiceStatus::Starting
        } else if has(Health::Warning) {
            ServiceStatus::Warning
        } else {
            ServiceStatus::Running
        }
    }

    /// Applies a request to the model. Returns `None` if the request should be refused.
    fn request(&mut self, request: &Request) -> Option<()> {
        if self.is_leaving {
            return None;
        }
        match *request {
            Request::SetZone(zone) => self.zone = zone,
            Request::Register(id, definition) => self.register(id, definition, Source::Request),
            Request::Lease(id, definition) => match self.services.get_mut(id) {
                Some(old) if !matches!(old.source, Source::Lease(_)) => return None,
                Some(old) if old.definition == definition => old.source = Source::Lease(TTL),
                _ => self.register(id, definition, Source::Lease(TTL)),
            },
            Request::SetStatus(id, status) => self.services.get_mut(id)?.wanted = status,
            Request::Deregister(id) => self.deregister(id)?,
            Request::RegisterWithTtl(id, version) => {
                let status = ServiceStatus::Running;
                let has_probe = self.services.get(id).is_some_and(|old| old.probe.is_some());
                self.register(id, Definition { version, status, has_probe }, Source::Request);
                self.request(&Request::AddTtlCheck(id));
            }
            Request::AddTtlCheck(id)
            | Request::StartMaintenance(id)
            | Request::EndMaintenance(id)
                if id != NODE && !self.services.contains_key(id) =>
            {
                return None;
            }
            Request::AddTtlCheck(id) => {
                self.ttls.entry(id).or_insert((Health::Critical, 0)).1 = TTL
            }
            Request::Heartbeat(id, health) => *self.ttls.get_mut(id)? = (health, TTL),
            Request::StartMaintenance(id) => _ = self.maintenance.insert(id),
            Request::EndMaintenance(id) => _ = self.maintenance.remove(id),
            Request::Reload(ref file) => self.reload(file),
        }
        Some(())
    }

    fn register(&mut self, id: Id, definition: Definition, source: Source) {
        let probe = match self.services.get(id) {
            Some(old) => old.probe.unwrap_or(Health::Presumed),
            None => Health::Starting,
        };
        let probe = definition.has_probe.then_some(probe);
        let wanted = definition.status;
        self.services.insert(id, ModelService { definition, source, wanted, probe });
    }

    fn deregister(&mut self, id: Id) -> Option<()> {
        self.ttls.remove(id);
        self.maintenance.remove(id);
        self.services.remove(id).map(drop)
    }

    fn reload(&mut self, new: &File) {
        let old = std::mem::replace(&mut self.file, new.clone());
        if old.zone != new.zone {
            self.zone = new.zone;
        }
        for (id, service) in self.services.clone() {
            if service.source == Source::File && !new.services.contains_key(id) {
                self.deregister(id);
            }
        }
        for (&id, &definition) in &new.services {
            if old.services.get(id) == Some(&definition) {
                continue;
            }
            let before = self.services.get(id).cloned();
            self.register(id, definition, Source::File);
            if let Some(before) = before
                && old.services.get(id).unwrap_or(&before.definition).status == definition.status
            {
                self.services.get_mut(id).expect("registered").wanted = before.wanted;
            }
        }
    }

    fn probe_result(&mut self, id: Id, health: Health) {
        let Some(ModelService { probe: Some(probe), .. }) = self.services.get_mut(id) else {
            return;
        };
        if (*probe, health) != (Health::Starting, Health::Critical) {
            *probe = health;
        }
    }

    fn wait(&mut self, seconds: u64) {
        if self.is_leaving {
            return;
        }
        for (health, left) in self.ttls.values_mut() {
            *left = left.saturating_sub(seconds);
            if *left == 0 {
                *health = Health::Critical;
            }
        }
        for (id, service) in self.services.clone() {
            match service.source {
                Source::Lease(left) if left <= seconds => _ = self.deregister(id),
                Source::Lease(left) => {
                    self.services.get_mut(id).expect("present").source =
                        Source::Lease(left - seconds);
                }
                Source::File | Source::Request => {}
            }
        }
    }

    /// Models loading an outdated state file, which makes all passing checks critical.
    fn forget_results(&mut self) {
        let probes = self.services.values_mut().filter_map(|service| service.probe.as_mut());
        for health in probes.chain(self.ttls.values_mut().map(|(health, _)| health)) {
            if matches!(health, Health::Passing | Health::Warning) {
                *health = Health::Critical;
            }
        }
    }

    fn restart(&mut self, file: &File) {
        self.is_leaving = false;
        self.reload(file);
        for (_, left) in self.ttls.values_mut() {
            *left = TTL;
        }
        for service in self.services.values_mut() {
            if let Source::Lease(left) = &mut service.source {
                *left = TTL;
            }
            // Presumed health does not survive a restart, so the probe has to pass again.
            if service.probe == Some(Health::Presumed) {
                service.probe = Some(Health::Starting);
            }
        }
    }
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
    fn start(previous: Option<&Self>, file: &File, disk: Disk) -> Self {
        // Prefer tmpfs because the test performs thousands of writes.
        let dir = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).expect("a directory");
        let path = dir.path().join("state.saved");
        if let Some(previous) = previous {
            // Ignore errors because either file may be missing.
            _ = fs::copy(previous.path(), &path);
            _ = fs::copy(outdated_marker(&previous.path()), outdated_marker(&path));
        }
        disk.simulate(&dir);
        let restored = restore(&path, change(&Request::Reload(file.clone()))).expect("readable");
        assert!(restored.notices.iter().all(|notice| notice.contains("could not write")));
        let mut state = restored.state;
        state.start();
        let store = Store::start(path, Arc::new(state.clone())).expect("a thread");
        Self { state, now: RunTime::default(), store, dir }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("state.saved")
    }

    fn commit(&mut self, state: DesiredState) {
        if state.revision() != self.state.revision() {
            self.store.save(Arc::new(state.clone()));
        }
        self.state = state;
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
            if probe.service.is_some_and(|service| service.id == id) {
                state.report(probe.id, CheckResult::new(health, "a reason"), self.now);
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
        let blocker = dir.path().join("state.new");
        match self {
            Self::Working => _ = fs::remove_dir(blocker),
            Self::Full => _ = fs::create_dir(blocker),
        }
    }
}

/// The agent and its model.
struct Run {
    agent: Agent,
    model: Model,
    /// The model as of the last successful save.
    saved: Model,
    file: File,
    disk: Disk,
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
                self.agent.state.leave();
            }
            Action::Restart(file) => {
                self.file = file.unwrap_or_else(|| self.file.clone());
                if !self.agent.is_saved(self.agent.state.revision()).await {
                    self.saved.forget_results();
                }
                self.model = self.saved.clone();
                self.model.restart(&self.file);
                self.agent = Agent::start(Some(&self.agent), &self.file, self.disk);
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
            found.push((service.id.as_str(), service.version.clone(), service.status));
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
            service: Service::new(id, 80).version(&version.to_string()),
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
                services.insert(id.to_owned(), spec(id, definition));
            }
            Change::Configure { tags: tags.into_iter().collect(), services }
        }
    }
}

fn spec(id: Id, definition: Definition) -> ServiceSpec {
    let service = Service::new(id, 80).version(&definition.version.to_string());
    let check = definition.has_probe.then(|| CheckPlan::from(CheckTarget::Port));
    ServiceSpec { check, ..ServiceSpec::of(&service.status(definition.status)) }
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

fn a_service() -> impl Strategy<Value = Id> {
    select(&["db", "web"][..])
}

fn a_scope() -> impl Strategy<Value = Id> {
    prop_oneof![3 => a_service(), 1 => Just(NODE)]
}

fn a_status() -> impl Strategy<Value = ServiceStatus> {
    prop_oneof![3 => Just(ServiceStatus::Running), 1 => Just(ServiceStatus::Draining)]
}

fn a_health() -> impl Strategy<Value = Health> {
    select(&[Health::Passing, Health::Passing, Health::Warning, Health::Critical][..])
}

fn a_definition() -> impl Strategy<Value = Definition> {
    let parts = (0..2_u8, a_status(), any::<bool>());
    parts.prop_map(|(version, status, has_probe)| Definition { version, status, has_probe })
}

fn a_file() -> impl Strategy<Value = File> {
    let parts = (option::of(0..2_u8), btree_map(a_service(), a_definition(), 0..=2));
    parts.prop_map(|(zone, services)| File { zone, services })
}

fn a_request() -> impl Strategy<Value = Request> {
    prop_oneof![
        1 => option::of(0..3_u8).prop_map(Request::SetZone),
        1 => (a_service(), a_definition()).prop_map(|(id, new)| Request::Register(id, new)),
        3 => (a_service(), a_definition()).prop_map(|(id, new)| Request::Lease(id, new)),
        2 => (a_service(), a_status()).prop_map(|(id, new)| Request::SetStatus(id, new)),
        2 => a_service().prop_map(Request::Deregister),
        1 => (a_service(), 0..2_u8).prop_map(|(id, new)| Request::RegisterWithTtl(id, new)),
        1 => a_scope().prop_map(Request::AddTtlCheck),
        4 => (a_scope(), a_health()).prop_map(|(id, health)| Request::Heartbeat(id, health)),
        1 => a_scope().prop_map(Request::StartMaintenance),
        2 => a_scope().prop_map(Request::EndMaintenance),
        2 => a_file().prop_map(Request::Reload),
    ]
}

fn an_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        20 => a_request().prop_map(Action::Request),
        4 => Just(Action::Repeat),
        6 => (a_service(), a_health()).prop_map(|(id, health)| Action::ProbeResult(id, health)),
        4 => select(&[1, TTL - 1, TTL][..]).prop_map(Action::Wait),
        1 => Just(Action::Leave),
        5 => option::of(a_file()).prop_map(Action::Restart),
        1 => Just(Action::FillDisk),
        2 => Just(Action::RepairDisk),
    ]
}

proptest! {
    #[test]
    fn record_follows_the_model_after_each_step(actions in vec(an_action(), 1..80)) {
        let file = File::default();
        let mut run = Run {
            agent: Agent::start(None, &file, Disk::Working),
            model: Model::default(),
            saved: Model::default(),
            file,
            disk: Disk::Working,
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

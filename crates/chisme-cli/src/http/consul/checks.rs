//! The health checks that Consul clients have registered on this agent.
//!
//! A service may have several checks, and a check without a service applies to all services of the node. Maintenance mode or a
//! critical check puts a [`Hold`] on the service in the registry.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chisme::{ChangeError, Cluster, RecordError, Service};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::check_status::CheckStatus;
use super::definition::{ANY_IPV4, CheckKind, RegisteredCheck, shorten};
use super::rows::CheckRow;
use crate::agent::checks::published::PublishedPort;
use crate::agent::checks::schedule;
use crate::agent::holds::Hold;
use crate::agent::registry::{Registry, ServiceError};
use crate::agent::timeout::within;
use crate::api::service_tags::tags;
use crate::api::services::Offer;
use crate::runtime_dir::node_file::replace_file;

/// The maximum number of checks of one agent.
const MAX_CHECKS: usize = 1_024;

/// The maximum length of the reason that travels with a failing service, in characters.
const MAX_REASON_CHARS: usize = 120;

/// As in Consul, a service is not deregistered sooner, so that it has time to start.
const MIN_DEREGISTER_AFTER: Duration = Duration::from_secs(60);

pub(crate) struct ConsulChecks {
    cluster: Cluster,
    registry: Arc<Registry>,
    checks: parking_lot::Mutex<BTreeMap<String, Running>>,
    /// Held during a change, so that the registry gets the statuses in order.
    changing: Mutex<()>,
    /// Where checks run, whichever thread registers them.
    runtime: Handle,
}

/// Dropping the tasks of a check ends them.
struct Running {
    check: RegisteredCheck,
    /// Probes the service, or waits for the end of the TTL.
    task: JoinSet<()>,
    /// Waits until the check has been critical for too long.
    deregistration: JoinSet<()>,
}

/// What becomes of the checks of a service that a new registration does not name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OtherChecks {
    Keep,
    Remove,
}

/// Why a request has changed nothing.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
    // Some clients register their service again when they read these words of Consul.
    #[error("CheckID {0:?} does not have associated TTL: this agent has no such check")]
    Unknown(String),
    #[error("{0:?} is not a TTL check")]
    NoTtl(String),
    #[error("this agent has no service {0:?} for the check")]
    NoService(String),
    #[error("an agent can have at most {MAX_CHECKS} checks")]
    TooMany,
    #[error(transparent)]
    Service(#[from] ServiceError),
}

impl ConsulChecks {
    /// Returns an empty set. Its checks run on the current runtime.
    pub(crate) fn new(cluster: Cluster, registry: Arc<Registry>) -> Arc<Self> {
        let runtime = Handle::current();
        Arc::new(Self {
            cluster,
            registry,
            checks: Default::default(),
            changing: Mutex::new(()),
            runtime,
        })
    }

    /// Returns the checks that the last agent with this name has saved. Each TTL starts again.
    pub(crate) async fn restore(cluster: Cluster, registry: Arc<Registry>) -> Arc<Self> {
        let this = Self::new(cluster, registry);
        let saved = std::fs::read(this.path()).unwrap_or_default();
        let saved: Vec<RegisteredCheck> = serde_json::from_slice(&saved).unwrap_or_default();
        let mut services = BTreeSet::new();
        for check in saved {
            services.insert(check.service_id.clone());
            this.start(check);
        }
        for service_id in services {
            this.apply(&service_id).await;
        }
        this
    }

    /// Returns all checks, sorted by id.
    pub(super) fn rows(&self) -> Arc<[CheckRow]> {
        let record = self.cluster.record();
        let mut rows = Vec::new();
        for Running { check, .. } in self.checks.lock().values() {
            let service = record.services.get(&check.service_id);
            let is_orphan =
                service.is_none() || !self.registry.has_outside_checks(&check.service_id);
            if is_orphan && !check.service_id.is_empty() {
                continue;
            }
            rows.push(CheckRow {
                node: self.cluster.name().to_string(),
                check_id: check.id.clone(),
                name: check.name.clone(),
                status: check.status,
                notes: check.notes.clone(),
                output: check.output.clone(),
                service_id: check.service_id.clone(),
                service_name: service.map(|service| service.name.clone()).unwrap_or_default(),
                service_tags: service.map(tags).unwrap_or_default(),
            });
        }
        rows.into()
    }

    /// Registers a service, or replaces it. Its checks replace those with the same ids.
    pub(super) async fn register_service(
        self: &Arc<Self>,
        mut service: Service,
        mut checks: Vec<RegisteredCheck>,
        others: OtherChecks,
    ) -> Result<(), CheckError> {
        let _changing = self.changing.lock().await;
        self.drop_orphans();
        let mut kept = Vec::new();
        for known in self.checks.lock().values().map(|running| &running.check) {
            let is_replaced = checks.iter().any(|new| new.id == known.id);
            let is_own = known.service_id == service.id && known.kind != CheckKind::Maintenance;
            let is_removed = is_own && (is_replaced || others == OtherChecks::Remove);
            if !is_removed {
                kept.push(known.clone());
            }
        }
        if kept.len() + checks.len() > MAX_CHECKS {
            return Err(CheckError::TooMany);
        }
        checks.iter_mut().for_each(|check| self.inherit_status(check));
        let id = service.id.clone();
        if service.address == ANY_IPV4 && self.cluster.snapshot().local().endpoints.v4.is_none() {
            service.address.clear();
        }
        // The hold comes first, so that nobody sees the service run before its checks pass.
        self.registry.set_hold(&id, hold(&id, kept.iter().chain(&checks))).await;
        if let Err(error) = self.registry.register(&id, Offer::of(&service), "").await {
            self.apply(&id).await;
            return Err(error.into());
        }
        self.checks.lock().retain(|check_id, _| kept.iter().any(|check| check.id == *check_id));
        // A check may have had its id at another service.
        let mut affected = BTreeSet::from([id]);
        for check in checks {
            affected.extend(self.checks.lock().remove(&check.id).map(|old| old.check.service_id));
            self.start(check);
        }
        for service_id in affected {
            self.apply(&service_id).await;
        }
        Ok(())
    }

    pub(super) async fn deregister_service(&self, id: &str) -> Result<(), CheckError> {
        let _changing = self.changing.lock().await;
        self.registry.deregister(id, None).await?;
        self.drop_orphans();
        self.save();
        Ok(())
    }

    /// Registers a check, or replaces the one with its id.
    pub(super) async fn register(
        self: &Arc<Self>,
        mut check: RegisteredCheck,
    ) -> Result<(), CheckError> {
        let _changing = self.changing.lock().await;
        self.drop_orphans();
        let service_id = check.service_id.clone();
        if !service_id.is_empty() && !self.cluster.record().services.contains_key(&service_id) {
            return Err(CheckError::NoService(service_id));
        }
        self.inherit_status(&mut check);
        let replaced = self.checks.lock().remove(&check.id).map(|known| known.check.service_id);
        if self.checks.lock().len() >= MAX_CHECKS {
            return Err(CheckError::TooMany);
        }
        self.start(check);
        for affected in replaced.into_iter().chain([service_id]) {
            self.apply(&affected).await;
        }
        Ok(())
    }

    pub(super) async fn deregister(&self, id: &str) -> Result<(), CheckError> {
        let _changing = self.changing.lock().await;
        let removed = self.checks.lock().remove(id);
        let removed = removed.ok_or_else(|| CheckError::Unknown(id.to_owned()))?;
        self.apply(&removed.check.service_id).await;
        Ok(())
    }

    /// Starts or ends the maintenance of a service, or of the whole node if `service_id` is empty.
    pub(super) async fn set_maintenance(
        self: &Arc<Self>,
        service_id: &str,
        reason: Option<&str>,
    ) -> Result<(), CheckError> {
        let (id, name) = match service_id {
            "" => ("_node_maintenance".to_owned(), "Node Maintenance Mode"),
            _ if self.cluster.record().services.contains_key(service_id) => {
                (format!("_service_maintenance:{service_id}"), "Service Maintenance Mode")
            }
            _ => {
                let unknown = ChangeError::from(RecordError::NotRegistered(service_id.to_owned()));
                return Err(ServiceError::from(unknown).into());
            }
        };
        let Some(reason) = reason else {
            // It may have ended before.
            _ = self.deregister(&id).await;
            return Ok(());
        };
        let check = RegisteredCheck {
            id,
            name: name.to_owned(),
            notes: shorten(reason),
            service_id: service_id.to_owned(),
            kind: CheckKind::Maintenance,
            deregister_after: None,
            status: CheckStatus::Critical,
            output: String::new(),
        };
        self.register(check).await
    }

    /// Sets the status of a TTL check, and starts its TTL again.
    pub(super) async fn update_ttl(
        self: &Arc<Self>,
        id: &str,
        status: CheckStatus,
        output: &str,
    ) -> Result<(), CheckError> {
        let _changing = self.changing.lock().await;
        self.drop_orphans();
        match self.checks.lock().get_mut(id) {
            None => return Err(CheckError::Unknown(id.to_owned())),
            Some(running) if matches!(running.check.kind, CheckKind::Ttl(_)) => {
                running.task = self.spawn_task(&running.check);
            }
            Some(_) => return Err(CheckError::NoTtl(id.to_owned())),
        }
        self.set_status(id, status, output).await;
        Ok(())
    }

    /// A client that registers again, as many do from time to time, must not take its working service out.
    fn inherit_status(&self, check: &mut RegisteredCheck) {
        if let Some(known) = self.checks.lock().get(&check.id)
            && known.check.service_id == check.service_id
            && check.kind != CheckKind::Maintenance
        {
            check.status = known.check.status;
            check.output.clone_from(&known.check.output);
        }
    }

    fn start(self: &Arc<Self>, check: RegisteredCheck) {
        let task = self.spawn_task(&check);
        let mut running = Running { check, task, deregistration: JoinSet::new() };
        self.time_deregistration(&mut running);
        self.checks.lock().insert(running.check.id.clone(), running);
    }

    fn spawn_task(self: &Arc<Self>, check: &RegisteredCheck) -> JoinSet<()> {
        let this = Arc::downgrade(self);
        let id = check.id.clone();
        let kind = check.kind.clone();
        let service = self.cluster.record().services.get(&check.service_id).cloned();
        let port = service.map(|service| PublishedPort::new(self.cluster.clone(), service));
        let mut task = JoinSet::new();
        task.spawn_on(run(this, id, kind, port), &self.runtime);
        task
    }

    /// Call it while `changing` is held.
    async fn set_status(self: &Arc<Self>, id: &str, status: CheckStatus, output: &str) {
        let service_id = {
            let mut checks = self.checks.lock();
            let Some(running) = checks.get_mut(id) else { return };
            running.check.output = shorten(output);
            if std::mem::replace(&mut running.check.status, status) == status {
                return;
            }
            self.time_deregistration(running);
            running.check.service_id.clone()
        };
        self.apply(&service_id).await;
    }

    fn time_deregistration(self: &Arc<Self>, running: &mut Running) {
        running.deregistration = JoinSet::new();
        let check = &running.check;
        let Some(after) = check.deregister_after else { return };
        if check.status != CheckStatus::Critical || check.service_id.is_empty() {
            return;
        }
        let this = Arc::downgrade(self);
        let service_id = check.service_id.clone();
        let deregister = async move {
            within(after.max(MIN_DEREGISTER_AFTER), std::future::pending::<()>()).await;
            let Some(this) = this.upgrade() else { return };
            if !this.registry.has_outside_checks(&service_id) {
                return;
            }
            tracing::warn!(
                "the service {service_id} has been critical for too long: deregistering it"
            );
            // In a task of its own, because this one ends with the check.
            tokio::spawn(async move { this.deregister_service(&service_id).await });
        };
        running.deregistration.spawn_on(deregister, &self.runtime);
    }

    /// Gives the registry the result of the checks of a service, or of the node if `service_id` is empty. Then saves the checks.
    async fn apply(&self, service_id: &str) {
        let hold = hold(service_id, self.checks.lock().values().map(|one| &one.check));
        self.registry.set_hold(service_id, hold).await;
        self.save();
    }

    /// Drops the checks of services that were deregistered through another API. A new service may have their id by now.
    fn drop_orphans(&self) {
        let record = self.cluster.record();
        self.checks.lock().retain(|_, Running { check, .. }| {
            let id = &check.service_id;
            id.is_empty()
                || record.services.contains_key(id) && self.registry.has_outside_checks(id)
        });
    }

    /// Without its checks, a restored service would keep its last status for ever.
    fn save(&self) {
        let path = self.path();
        let checks: Vec<_> = self.checks.lock().values().map(|one| one.check.clone()).collect();
        if checks.is_empty() || path.as_os_str().is_empty() {
            // There may be no file.
            _ = std::fs::remove_file(&path);
            return;
        }
        let bytes = serde_json::to_vec(&checks).expect("a plain structure");
        if let Err(error) = replace_file(&path, &bytes) {
            tracing::warn!("Consul checks will not survive a restart: {}: {error}", path.display());
        }
    }

    fn path(&self) -> PathBuf {
        self.registry.store_path().with_extension("checks.saved")
    }
}

/// Runs one check until its task is dropped.
async fn run(checks: Weak<ConsulChecks>, id: String, kind: CheckKind, port: Option<PublishedPort>) {
    match kind {
        CheckKind::Maintenance => {}
        CheckKind::Ttl(ttl) => {
            within(ttl, std::future::pending::<()>()).await;
            report(&checks, &id, Err("TTL expired".to_owned())).await;
        }
        CheckKind::Probe(plan) => {
            schedule::repeat(plan, port, async move |verdict| report(&checks, &id, verdict).await)
                .await;
        }
    }
}

/// Whoever drops the task of a check holds `changing`, so the task is not cancelled in the middle of a change.
async fn report(checks: &Weak<ConsulChecks>, id: &str, verdict: schedule::Verdict) {
    let Some(checks) = checks.upgrade() else { return };
    let _changing = checks.changing.lock().await;
    checks.drop_orphans();
    match verdict {
        Ok(_) => checks.set_status(id, CheckStatus::Passing, "").await,
        Err(reason) => checks.set_status(id, CheckStatus::Critical, &reason).await,
    }
}

/// Returns why these checks take a service out, or the whole node if `service_id` is empty.
fn hold<'a>(service_id: &str, checks: impl Iterator<Item = &'a RegisteredCheck>) -> Option<Hold> {
    let mut hold = None;
    for check in checks {
        if check.service_id != service_id || check.status != CheckStatus::Critical {
            continue;
        }
        if check.kind == CheckKind::Maintenance {
            return Some(Hold::Maintenance);
        }
        let output = if check.output.is_empty() { "critical" } else { &check.output };
        let reason = format!("{}: {output}", check.id).chars().take(MAX_REASON_CHARS).collect();
        hold = Some(Hold::Failure(reason));
    }
    hold
}

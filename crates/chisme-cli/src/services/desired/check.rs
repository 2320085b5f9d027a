//! One health check: its definition, its last result and its deadlines.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};

use super::step::{Revision, RunTime, Step};
use crate::api::formats::duration;
use crate::api::health_check::{CheckPlan, CheckTarget};

/// Consul's minimum for `DeregisterCriticalServiceAfter`, which gives a service time to start.
const MIN_DEREGISTER_AFTER: Duration = Duration::from_secs(60);

const TTL_EXPIRED: &str = "TTL expired";
const NO_RESULT: &str = "no result since the agent restarted";

/// A client-supplied health check definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CheckDefinition {
    /// The check's ID in the Consul API, unique on this node. Empty for checks registered through
    /// the configuration file or chisme's native API.
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) notes: String,
    pub(crate) kind: CheckKind,
    /// The agent deregisters the service if the check stays critical for this long.
    #[serde(with = "duration::optional")]
    pub(crate) deregister_after: Option<Duration>,
}

/// The source of a check's results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CheckKind {
    /// The agent actively probes the service.
    Probe(CheckPlan),
    /// A client reports the result, at least once per TTL.
    Ttl(#[serde(with = "duration")] Duration),
    /// Represents maintenance mode. The check is critical until it is removed.
    Maintenance,
    /// A placeholder for a check that was lost, for example to state file corruption. The
    /// placeholder is critical until it is removed.
    Lost,
    /// Takes the place of the checks of a program that has crashed. It stays critical.
    Crashed,
    /// Follows the listening socket of a service that has no other check.
    Listener,
}

/// The health that a check reports, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Health {
    Passing,
    /// The check was added to a running service, and is presumed to pass until its first result.
    Presumed,
    /// The service works, but is overloaded or degraded.
    Warning,
    /// The check passed before a drain or maintenance ended, and has to pass again. Unlike
    /// `Starting`, it becomes critical if it fails.
    Outdated,
    /// The check has not passed yet.
    Starting,
    Critical,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CheckResult {
    pub(crate) health: Health,
    /// Why the check is not passing, in the agent's words, such as `HTTP status 500`. This is
    /// gossiped to all members.
    pub(crate) reason: String,
    /// What the script, the response body or the heartbeat said when the check stopped passing.
    /// This may contain secrets, so it is only logged, and shown to clients that may write.
    pub(crate) output: String,
    /// The address to publish if the service does not listen on all of its node's addresses.
    pub(crate) address: Option<IpAddr>,
    pub(crate) reaction: Reaction,
    /// Why the service counts as slow, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) slow: Option<String>,
}

/// What a running probe has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Result(CheckResult),
    /// The service has not answered in time, for this reason. The last result still holds.
    Slow(String),
}

/// Whether a server reacts to the connections of a `port` check. Other checks leave it unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reaction {
    /// The server has not reacted so far, so the check cannot detect that it hangs.
    Unknown,
    Reacts,
    /// The server has reacted before, and is now too busy or hung.
    Silent,
    /// The server has not reacted so far, and has no room for another connection.
    QueueFull,
}

/// What the exit status 1 of a script means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExitOne {
    Fails,
    /// The convention of Nagios and Consul.
    Warns,
}

/// Identifies a check within this process so that a late result from a replaced check is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProbeId(u64);

/// A health check with its last result.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Check {
    pub(crate) definition: Arc<CheckDefinition>,
    #[serde(serialize_with = "serialize_result")]
    pub(crate) result: CheckResult,
    /// Whether the check comes from one of Consul's files in the configuration directory.
    pub(super) is_from_file: bool,
    /// The output of the latest run or heartbeat. It often contains a timestamp, so a change alone
    /// does not trigger a save or a broadcast.
    #[serde(skip)]
    latest_output: String,
    #[serde(skip, default = "ProbeId::new")]
    pub(super) probe_id: ProbeId,
    /// The revision at which the check's persisted fields last changed.
    #[serde(skip)]
    pub(super) revision: Revision,
    #[serde(skip)]
    reported_at: RunTime,
    #[serde(skip)]
    health_since: RunTime,
}

impl CheckDefinition {
    pub(super) const fn new(id: String, kind: CheckKind) -> Self {
        Self { id, name: String::new(), notes: String::new(), kind, deregister_after: None }
    }
}

impl CheckKind {
    /// Returns whether both checks test the same thing, in which case a result can carry over.
    pub(super) fn tests_the_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Probe(plan), Self::Probe(other)) => plan.sends_same_request(other),
            (Self::Ttl(_), Self::Ttl(_)) => true,
            _ => false,
        }
    }
}

impl Health {
    /// Returns whether this health state stops the service from receiving requests.
    pub(super) const fn is_failing(self) -> bool {
        matches!(self, Self::Outdated | Self::Starting | Self::Critical)
    }
}

impl CheckResult {
    pub(crate) fn new(health: Health, reason: impl Into<String>) -> Self {
        Self {
            health,
            reason: reason.into(),
            output: String::new(),
            address: None,
            reaction: Reaction::Unknown,
            slow: None,
        }
    }

    /// Returns whether this result says why a service is out. The placeholder before a check's
    /// first result does not, and a service that is starting often gets further.
    pub(super) fn is_conclusive(&self) -> bool {
        if self.health == Health::Starting || self.reason == NO_RESULT {
            return false;
        }
        !self.reason.is_empty() || !self.output.is_empty()
    }

    /// Returns whether this result adds nothing to `last`. Output often contains a timestamp, so
    /// only the first output counts.
    pub(super) fn repeats(&self, last: &Self) -> bool {
        if last.output.is_empty() && !self.output.is_empty() {
            return false;
        }
        if self.address != last.address || self.reaction != last.reaction || self.slow != last.slow
        {
            return false;
        }
        self.health == last.health && self.reason == last.reason
    }
}

/// Serializes `Presumed` as `Starting` so that a restored service has to pass a real check.
fn serialize_result<S: Serializer>(result: &CheckResult, to: S) -> Result<S::Ok, S::Error> {
    match result.health {
        Health::Presumed => CheckResult::new(Health::Starting, "").serialize(to),
        _ => result.serialize(to),
    }
}

impl ProbeId {
    fn new() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

impl Check {
    pub(super) fn new(definition: CheckDefinition, result: CheckResult, step: Step) -> Self {
        Self {
            definition: Arc::new(definition),
            result,
            is_from_file: false,
            latest_output: String::new(),
            probe_id: ProbeId::new(),
            revision: step.revision,
            reported_at: step.now,
            health_since: step.now,
        }
    }

    /// Creates a critical [`CheckKind::Lost`] placeholder.
    pub(super) fn lost(id: String, reason: &str, step: Step) -> Self {
        let result = CheckResult::new(Health::Critical, reason);
        Self::new(CheckDefinition::new(id, CheckKind::Lost), result, step)
    }

    /// Returns a copy of this check that uses `definition`, which must be
    /// [equivalent](CheckKind::tests_the_same) to the current definition.
    ///
    /// The last result is preserved, because many clients re-register periodically.
    pub(super) fn redefined(&self, definition: CheckDefinition, step: Step) -> Self {
        let mut check = Self::new(definition, self.result.clone(), step);
        check.health_since = self.health_since;
        if check.definition == self.definition {
            check.probe_id = self.probe_id;
        }
        check
    }

    pub(super) fn id(&self) -> &str {
        &self.definition.id
    }

    pub(super) fn kind(&self) -> &CheckKind {
        &self.definition.kind
    }

    /// Returns whether the check can detect that a service has stopped.
    pub(super) fn is_monitoring(&self) -> bool {
        matches!(self.kind(), CheckKind::Probe(_) | CheckKind::Ttl(_))
    }

    /// Returns whether this is a `port` check whose server has not reacted so far.
    pub(super) fn misses_hangs(&self) -> bool {
        let CheckKind::Probe(plan) = self.kind() else { return false };
        plan.target == CheckTarget::Port && self.result.reaction == Reaction::Unknown
    }

    /// Returns whether this is a `port` check that has passed, and whose server is now silent.
    pub(super) fn fails_for_silence(&self) -> bool {
        let is_silent = matches!(self.result.reaction, Reaction::Silent | Reaction::QueueFull);
        is_silent && self.result.health == Health::Critical
    }

    /// Records a result and restarts the TTL.
    pub(super) fn report(&mut self, mut result: CheckResult, step: Step) {
        // Until the check has passed once, assume that a failure means the service is still
        // starting.
        if self.result.health == Health::Starting && result.health == Health::Critical {
            result.health = Health::Starting;
        }
        if result.health != self.result.health {
            self.health_since = step.now;
        }
        self.latest_output.clone_from(&result.output);
        if !result.repeats(&self.result) {
            self.revision = step.revision;
            self.result = result;
        }
        self.reported_at = step.now;
    }

    /// Marks the service as slow until the next result.
    pub(super) fn mark_slow(&mut self, reason: String, step: Step) {
        self.result.slow = Some(reason);
        self.revision = step.revision;
    }

    /// Records a TTL heartbeat. Its note is its output.
    pub(super) fn heartbeat(&mut self, health: Health, note: String, step: Step) {
        let output = if health == Health::Passing { String::new() } else { note.clone() };
        self.report(CheckResult { output, ..CheckResult::new(health, "") }, step);
        self.latest_output = note;
    }

    /// Marks a non-failing check as critical until its next result.
    pub(super) fn forget_result(&mut self) {
        if !self.result.health.is_failing() {
            let reaction = self.result.reaction;
            self.result = CheckResult { reaction, ..CheckResult::new(Health::Critical, NO_RESULT) };
        }
    }

    /// Discards a passing result, and makes a probe run again at once.
    pub(super) fn repeat(&mut self, step: Step) {
        self.probe_id = ProbeId::new();
        if !self.result.health.is_failing() {
            self.result = CheckResult::new(Health::Outdated, "");
            self.revision = step.revision;
        }
    }

    /// Returns the latest output, or after a restart the saved one. May contain secrets.
    pub(crate) fn output(&self) -> &str {
        if self.latest_output.is_empty() { &self.result.output } else { &self.latest_output }
    }

    fn has_expired(&self) -> bool {
        self.result.health == Health::Critical && self.result.reason == TTL_EXPIRED
    }

    /// Returns the time at which the TTL expires, or `None` if there is no TTL or it has already
    /// expired.
    pub(super) fn ttl_deadline(&self) -> Option<RunTime> {
        let CheckKind::Ttl(ttl) = self.kind() else { return None };
        if self.has_expired() {
            return None;
        }
        Some(self.reported_at + *ttl)
    }

    /// Makes the check critical if its TTL has expired.
    pub(super) fn expire_ttl(&mut self, step: Step) {
        if self.ttl_deadline().is_some_and(|deadline| deadline <= step.now) {
            self.report(CheckResult::new(Health::Critical, TTL_EXPIRED), step);
        }
    }

    /// Returns the time at which the service will be deregistered if the check stays critical.
    pub(super) fn deregistration_deadline(&self) -> Option<RunTime> {
        let after = self.definition.deregister_after?;
        if self.result.health != Health::Critical {
            return None;
        }
        Some(self.health_since + after.max(MIN_DEREGISTER_AFTER))
    }
}

//! Tests for cases that the property test in `registry` does not cover: overlapping service
//! versions, limits and corrupt state files.

mod crashes;
mod listeners;

use std::collections::BTreeMap;
use std::time::Duration;

use chisme::internal::agent_details;
use chisme::{MAX_RECORD_BYTES, Service, ServiceStatus};
use serde_json::{Value, json};

use super::change::{
    Change, ConfiguredService, MAX_CHECKS, MAX_LEASES, NewCheck, OtherChecks, Refusal, Scope,
    StatusLifetime,
};
use super::check::{CheckDefinition, CheckKind, CheckResult, Finding, Health};
use super::state::DesiredState;
use super::step::RunTime;
use super::transitions::Transition;
use crate::api::health_check::{CheckPlan, CheckTarget};
use crate::api::services::ServiceSpec;

const CRASH_RETENTION: Duration = Duration::from_secs(600);

#[derive(Clone, Default)]
struct Host {
    state: DesiredState,
    now: RunTime,
    log: String,
}

impl Host {
    fn new() -> Self {
        let mut host = Self::default();
        host.state.start(CRASH_RETENTION);
        host
    }

    /// Simulates a restart from the state file `saved`, with a configured service named `file`.
    fn restarted(saved: &[u8]) -> (Self, Vec<String>) {
        let loaded = DesiredState::from_file(saved);
        let mut host = Self { state: loaded.state, ..Self::default() };
        let services = configured("file", json!({ "port": 1 }));
        host.apply(Change::Configure { tags: BTreeMap::new(), services, checks: Vec::new() });
        host.state.start(CRASH_RETENTION);
        (host, loaded.lost)
    }

    fn commit(&mut self, next: DesiredState) {
        for transition in next.transitions(&self.state, self.now) {
            let (Transition::Expected(line) | Transition::Fault(line)) = transition;
            self.log += &format!("{line}\n");
        }
        self.state = next;
    }

    fn try_apply(&mut self, change: Change) -> Result<(), Refusal> {
        self.commit(self.state.apply(change, self.now)?.state);
        Ok(())
    }

    #[track_caller]
    fn apply(&mut self, change: Change) {
        self.try_apply(change).expect("the change is accepted");
    }

    fn register(&mut self, id: &str, holder: &str, body: Value) -> Result<(), Refusal> {
        self.try_apply(Change::Register { id: id.into(), spec: spec(body), holder: holder.into() })
    }

    fn set_status(&mut self, id: &str, status: ServiceStatus) {
        let lifetime = StatusLifetime::Permanent;
        self.apply(Change::SetStatus { id: id.to_owned(), status, lifetime, holder: None });
    }

    /// Reports `health` for every probe whose target is `target`.
    fn report(&mut self, target: &str, health: Health) {
        self.report_result(target, &CheckResult::new(health, "x".repeat(200)));
    }

    fn report_result(&mut self, target: &str, result: &CheckResult) {
        let mut next = self.state.clone();
        for probe in self.state.probes() {
            if probe.plan.target.to_string() == target {
                next.report(probe.id, Finding::Result(result.clone()), self.now);
            }
        }
        self.commit(next);
    }

    fn wait(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        let mut next = self.state.clone();
        next.expire(self.now);
        self.commit(next);
    }

    fn services(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for service in self.state.record().services.values() {
            let id = service.id();
            let version = service.version().unwrap_or_default();
            lines.push(format!("{id} {} {version}", service.status()).trim().to_owned());
        }
        lines
    }

    fn file(&self) -> Vec<u8> {
        self.state.to_file().expect("there is something to save")
    }
}

#[test]
fn service_of_a_leader_does_not_outlive_a_restarted_agent() {
    let mut host = Host::new();
    host.apply(Change::BeginCandidacy("job".to_owned()));
    for id in ["job", "web"] {
        host.register(id, "program", json!({ "port": 80, "ttl": "10s" })).expect("accepted");
    }
    host.apply(Change::EndCandidacy("job".to_owned()));
    let record = host.state.record();
    assert_eq!(
        ["job", "web"].map(|id| agent_details(&record.services[id]).outlives_node),
        [false, true]
    );
    let (mut restarted, _) = Host::restarted(&host.file());
    assert_eq!(restarted.state.end_terms(), ["job"]);
}

#[test]
fn end_of_maintenance_repeats_the_probes_of_the_node_but_keeps_its_heartbeats() {
    let mut host = Host::new();
    host.register("web", "", json!({ "port": 80 })).expect("accepted");
    let probe = CheckKind::Probe(CheckPlan::from(CheckTarget::Command("df".to_owned())));
    for (id, kind) in [("disk", probe), ("backup", CheckKind::Ttl(Duration::from_secs(86_400)))] {
        let definition = CheckDefinition::new(id.to_owned(), kind);
        host.apply(Change::PutCheck(Scope::Node, NewCheck { definition, health: Health::Passing }));
    }
    host.apply(Change::StartMaintenance { scope: Scope::Node, reason: String::new() });
    host.apply(Change::EndMaintenance(Scope::Node));
    assert_eq!(host.services(), ["web starting"]);
    host.report("exec:df", Health::Passing);
    assert_eq!(host.services(), ["web running"]);
}

fn configured(id: &str, body: Value) -> BTreeMap<String, ConfiguredService> {
    [(id.to_owned(), ConfiguredService::new(id, &spec(body)))].into()
}

fn spec(body: Value) -> ServiceSpec {
    serde_json::from_value(body).expect("valid")
}

fn ttl_check(id: &str, health: Health) -> NewCheck {
    let kind = CheckKind::Ttl(Duration::from_hours(1));
    NewCheck { definition: CheckDefinition::new(id.to_owned(), kind), health }
}

fn version(number: u8) -> Value {
    let check = json!({ "target": format!("exec:v{number}") });
    json!({ "port": 80, "ttl": "10s", "version": number.to_string(), "check": check })
}

#[test]
fn new_version_takes_over_when_its_check_passes() {
    let mut host = Host::new();
    host.register("web", "old", version(1)).expect("accepted");
    host.report("exec:v1", Health::Passing);
    host.register("web", "new", version(2)).expect("accepted");
    host.report("exec:v2", Health::Critical);
    assert_eq!(host.services(), ["web running 1"]);

    host.report("exec:v2", Health::Passing);
    host.register("web", "old", version(1)).expect("a renewal");
    assert_eq!(host.services(), ["web running 2"]);
    host.apply(Change::Deregister { id: "web".to_owned(), holder: Some("new".to_owned()) });
    assert_eq!(host.services(), ["web running 1"]);
}

#[test]
fn new_version_that_never_starts_does_not_hide_a_failure() {
    let mut host = Host::new();
    host.register("web", "old", version(1)).expect("accepted");
    host.report("exec:v1", Health::Passing);
    host.wait(5);
    host.register("web", "new", version(2)).expect("accepted");
    host.report("exec:v1", Health::Critical);
    assert_eq!(host.services(), ["web failing 1"]);
    host.wait(5);
    assert_eq!(host.services(), ["web starting 2"]);
}

#[test]
fn service_runs_only_while_none_of_its_checks_fails() {
    let mut host = Host::new();
    let checks = json!([{ "target": "exec:one" }, { "target": "exec:two" }]);
    host.register("web", "", json!({ "port": 80, "checks": checks })).expect("accepted");
    for (target, health, status) in [
        ("exec:one", Health::Passing, "web starting"),
        ("exec:two", Health::Warning, "web warning"),
        ("exec:one", Health::Critical, "web failing"),
        ("exec:two", Health::Passing, "web failing"),
        ("exec:one", Health::Passing, "web running"),
    ] {
        host.report(target, health);
        assert_eq!(host.services(), [status]);
    }
}

#[test]
fn changing_the_port_discards_check_results() {
    let mut host = Host::new();
    let at = |port: u16| json!({ "port": port, "check": { "target": "port" } });
    host.register("web", "", at(80)).expect("accepted");
    host.report("port", Health::Passing);
    let late = host.state.probes()[0].id;
    host.register("web", "", at(81)).expect("accepted");
    host.state.report(late, Finding::Result(CheckResult::new(Health::Passing, "")), host.now);
    assert_eq!(host.services(), ["web starting"]);
}

#[test]
fn service_that_stays_critical_is_deregistered_after_at_least_a_minute() {
    let mut host = Host::new();
    let mut check = ttl_check("beat", Health::Critical);
    check.definition.deregister_after = Some(Duration::from_secs(1));
    let register = with_check("web", 80, check);
    host.apply(register.clone());
    host.wait(59);
    host.apply(register);
    assert_eq!(host.services(), ["web failing"]);
    host.wait(1);
    assert_eq!(host.services(), [""; 0]);
}

#[test]
fn heartbeat_with_a_new_note_changes_nothing() {
    let mut host = Host::new();
    host.apply(Change::PutCheck(Scope::Node, ttl_check("beat", Health::Critical)));
    for health in [Health::Critical, Health::Warning, Health::Passing] {
        host.apply(Change::UpdateTtl { id: "beat".to_owned(), health, note: "12:00".to_owned() });
        let before = host.clone();
        host.apply(Change::UpdateTtl { id: "beat".to_owned(), health, note: "12:01".to_owned() });
        assert_eq!(host.state.checks()[0].1.output(), "12:01");
        assert_eq!((host.state.revision(), host.file()), (before.state.revision(), before.file()));
    }
}

fn with_check(id: &str, port: u16, check: NewCheck) -> Change {
    let (service, checks) = (Service::new(id, port), vec![check]);
    Change::RegisterWithChecks { service, checks, others: OtherChecks::Keep }
}

#[test]
fn service_fails_if_another_service_reuses_its_check_id() {
    let mut host = Host::new();
    host.apply(with_check("a", 80, ttl_check("health", Health::Passing)));
    host.apply(with_check("b", 81, ttl_check("health", Health::Passing)));
    assert_eq!(host.services(), ["a failing", "b running"]);
    host.apply(with_check("a", 80, ttl_check("its own", Health::Passing)));
    assert_eq!(host.services(), ["a running", "b running"]);
}

#[test]
fn consul_registration_keeps_configured_checks() {
    let mut host = Host::new();
    let services = configured("web", json!({ "port": 80, "check": { "target": "port" } }));
    host.apply(Change::Configure { tags: BTreeMap::new(), services, checks: Vec::new() });
    host.apply(with_check("web", 80, ttl_check("beat", Health::Passing)));
    assert_eq!(host.services(), ["web starting"]);
}

#[test]
fn changed_consul_check_keeps_service_running_unless_the_port_changes() {
    let mut host = Host::new();
    for (port, target, status) in
        [(80, 1, "web failing"), (80, 2, "web running"), (81, 3, "web failing")]
    {
        let target = format!("tcp://db:{target}");
        let plan = serde_json::from_value(json!({ "target": target })).expect("valid");
        let definition = CheckDefinition::new("health".to_owned(), CheckKind::Probe(plan));
        host.apply(with_check("web", port, NewCheck { definition, health: Health::Critical }));
        assert_eq!(host.services(), [status]);
        host.report(&target, Health::Passing);
    }
}

#[test]
fn each_status_change_is_logged_once_with_its_cause() {
    let mut host = Host::new();
    let maintenance = Change::StartMaintenance { scope: Scope::Node, reason: "kernel".to_owned() };
    host.apply(maintenance.clone());
    host.apply(Change::EndMaintenance(Scope::Node));
    host.register("web", "old", version(1)).expect("accepted");
    host.report("exec:v1", Health::Passing);
    host.register("web", "new", version(2)).expect("accepted");
    for (target, reason, output) in [
        ("exec:v2", "exit status: 1", "no database"),
        ("exec:v1", "exit status: 2", "lag 93 s"),
        ("exec:v1", "exit status: 2", "lag 94 s"),
        ("exec:v1", "no response", ""),
    ] {
        let result = CheckResult::new(Health::Critical, reason);
        host.report_result(target, &CheckResult { output: output.to_owned(), ..result });
    }
    host.report("exec:v1", Health::Passing);
    host.apply(maintenance.clone());
    host.apply(maintenance);
    host.apply(Change::EndMaintenance(Scope::Node));
    host.set_status("web", ServiceStatus::Draining);
    host.wait(10);
    host.apply(with_check("job", 80, ttl_check("beat", Health::Passing)));
    host.wait(3_600);
    host.apply(Change::Deregister { id: "job".to_owned(), holder: None });
    expect_test::expect![[r#"
        this node is paused: the node is in maintenance: kernel
        this node is running: maintenance has ended
        the service web is starting: the check exec:v1 has not passed yet
        the service web is running: no check fails
        a new version of web is starting: the check exec:v2 has not passed yet (exit status: 1): no database
        the service web is failing: the check exec:v1 is critical (exit status: 2): lag 93 s
        the service web is running: no check fails
        the service web is paused: the node is in maintenance: kernel
        the service web is starting: maintenance has ended, but the check exec:v1 has to pass again
        the service web is draining: a client or the configuration has set this status
        the service web is deregistered: its lease has expired
        the service job is running: it was registered or restored with this status
        the service job is failing: the check beat is critical (TTL expired)
        the service job is deregistered: a client has requested it
    "#]].assert_eq(&host.log);
}

#[test]
fn service_that_stays_out_is_logged_once_and_later_with_its_latest_output() {
    let mut host = Host::new();
    let checks = json!([{ "target": "exec:a" }, { "target": "exec:b" }]);
    host.register("web", "", json!({ "port": 80, "checks": checks })).expect("accepted");
    host.report("exec:a", Health::Passing);
    host.report("exec:b", Health::Passing);
    for output in ["first", "latest"] {
        let result = CheckResult::new(Health::Critical, "exit status: 2");
        host.report_result("exec:a", &CheckResult { output: output.to_owned(), ..result });
        host.report("exec:b", Health::Critical);
        host.report("exec:b", Health::Passing);
    }
    assert_eq!(host.log.matches("is failing").count(), 1, "{}", host.log);
    host.apply(Change::StartMaintenance { scope: Scope::Node, reason: String::new() });
    host.apply(Change::EndMaintenance(Scope::Node));
    assert!(host.log.ends_with("but the check exec:a is critical (exit status: 2): latest\n"));
}

#[test]
fn checks_and_leases_are_limited() {
    let mut host = Host::new();
    let checks = vec![json!({ "target": "port" }); MAX_CHECKS];
    host.register("web", "", json!({ "port": 80, "checks": checks })).expect("at the limit");
    let check = Change::PutCheck(Scope::Node, ttl_check("beat", Health::Passing));
    assert_eq!(host.try_apply(check), Err(Refusal::TooManyChecks));
    host.apply(Change::StartMaintenance { scope: Scope::Node, reason: String::new() });

    let leased = json!({ "port": 81, "ttl": "10s" });
    for holder in 0..MAX_LEASES {
        host.register("db", &holder.to_string(), leased.clone()).expect("within the limit");
    }
    assert_eq!(host.register("db", "last", leased), Err(Refusal::TooManyLeases("db".to_owned())));
}

#[test]
fn reasons_never_make_the_record_too_large() {
    let mut host = Host::new();
    for number in 0..400 {
        let body = json!({ "port": 80, "check": { "target": "port" } });
        host.register(&format!("s{number}"), "", body).expect("accepted");
    }
    host.report("port", Health::Critical);
    let record = host.state.record();
    assert!((MAX_RECORD_BYTES / 2..MAX_RECORD_BYTES).contains(&record.encoded_len()));
    assert!(record.services.values().all(|service| service.status() == ServiceStatus::Starting));
}

#[test]
fn full_record_still_shows_maintenance() {
    let mut host = Host::new();
    // The tag and service counts, the key and the two length prefixes take up 7 bytes.
    host.apply(Change::ReplaceTags([("a".to_owned(), "v".repeat(MAX_RECORD_BYTES - 7))].into()));
    host.apply(Change::StartMaintenance { scope: Scope::Node, reason: "🔧".repeat(500) });
    let record = host.state.record();
    assert_eq!(record.check(), Ok(()));
    assert_eq!(record.maintenance, Some("🔧".repeat(119) + "…"));
}

#[test]
fn longest_duration_survives_a_restart() {
    let (mut host, _) = Host::restarted(&Host::with_everything().file());
    let long = "9999999999y9999999999y";
    let check = json!({ "target": "port", "interval": long, "timeout": long });
    host.register("odd", "", json!({ "port": 1, "ttl": long, "check": check })).expect("accepted");
    let (restarted, lost) = Host::restarted(&host.file());
    assert_eq!((restarted.services(), lost), (host.services(), Vec::new()));
}

impl Host {
    /// Creates a host with a tag, a passing node check and three services: one draining, one
    /// running and one paused.
    fn with_everything() -> Self {
        let mut host = Self::new();
        let services = configured("file", json!({ "port": 1 }));
        host.apply(Change::Configure { tags: BTreeMap::new(), services, checks: Vec::new() });
        host.set_status("file", ServiceStatus::Draining);
        host.apply(Change::ReplaceTags([("zone".to_owned(), "a".to_owned())].into()));
        host.apply(Change::PutCheck(Scope::Node, ttl_check("disk", Health::Passing)));
        host.register("plain", "", json!({ "port": 2 })).expect("accepted");
        host.register("leased", "a", json!({ "port": 3, "ttl": "10s" })).expect("accepted");
        let scope = Scope::Service("leased".to_owned());
        host.apply(Change::StartMaintenance { scope, reason: String::new() });
        host
    }
}

/// Do not rewrite the recorded file: it stands for those on the disks of users.
#[test]
fn state_file_of_release_0_1_can_be_read() {
    let (host, lost) = Host::restarted(include_bytes!("../state_of_0_1.txt"));
    assert_eq!(lost, [""; 0]);
    let expected = ["checked failing", "file draining", "leased paused", "plain running"];
    assert_eq!(host.services(), expected);
    assert_eq!(host.state.tags()["zone"], "a");
}

/// Corrupts the first line that contains `text`.
fn damage(file: &[u8], text: &str) -> Vec<u8> {
    let file = str::from_utf8(file).expect("text");
    assert!(file.contains(text), "{file}");
    file.replacen(text, &text.to_uppercase(), 1).into_bytes()
}

#[test]
#[ignore = "slow: many damaged inputs"]
fn corrupt_byte_loses_at_most_one_entry_and_fails_closed() {
    let host = Host::with_everything();
    let file = host.file();
    for position in 0..file.len() {
        for byte in [file[position] ^ 1, b'\n', 0xff] {
            let mut damaged = file.clone();
            damaged[position] = byte;
            let (restarted, lost) = Host::restarted(&damaged);
            assert!(lost.len() <= 1, "{position}: {lost:?}");
            let services = restarted.services();
            if lost.is_empty() {
                assert_eq!(restarted.file(), file, "{position}");
            }
            if lost.iter().all(|lost| !lost.contains("plain") && !lost.contains("disk")) {
                assert!(services.contains(&"plain running".to_owned()), "{position}: {services:?}");
            }
            let mut running = services.iter().filter(|line| line.contains("running"));
            assert!(running.all(|line| line == "plain running"), "{position}: {services:?}");
        }
    }
}

#[test]
fn truncated_file_loses_only_its_tail_and_fails_closed() {
    let file = Host::with_everything().file();
    let first_line = file.iter().position(|byte| *byte == b'\n').expect("a line");
    for length in 0..file.len() {
        let (restarted, lost) = Host::restarted(&file[..length]);
        let services = restarted.services();
        assert!(services[0] == "file failing" || services[0] == "file draining", "{services:?}");
        assert_eq!(lost == ["an unknown number of entries"], length < first_line);
    }
}

#[test]
fn damaged_node_check_fails_all_services_until_it_is_replaced() {
    let (mut host, lost) =
        Host::restarted(&damage(&Host::with_everything().file(), "node_check\""));
    assert_eq!(lost, ["the node's check disk"]);
    assert_eq!(host.services(), ["file draining", "leased paused", "plain failing"]);

    (host, _) = Host::restarted(&host.file());
    assert_eq!(host.state.lost_checks().len(), 1, "a second restart does not forget it");
    host.apply(Change::PutCheck(Scope::Node, ttl_check("disk", Health::Passing)));
    assert_eq!(host.services(), ["file draining", "leased paused", "plain running"]);
}

#[test]
fn damaged_maintenance_outlasts_a_lease_renewal() {
    let (mut host, lost) = Host::restarted(&damage(&Host::with_everything().file(), "holder"));
    assert_eq!(lost, ["the service leased"]);
    host.register("leased", "a", json!({ "port": 3, "ttl": "10s" })).expect("accepted");
    assert_eq!(host.services(), ["file draining", "leased failing", "plain running"]);
    host.apply(Change::EndMaintenance(Scope::Service("leased".to_owned())));
    assert_eq!(host.services(), ["file draining", "leased running", "plain running"]);
}

#[test]
fn damaged_drain_is_not_undone_by_the_configuration_file() {
    let (mut host, lost) = Host::restarted(&damage(&Host::with_everything().file(), "draining"));
    assert_eq!(lost, ["the service file"]);
    assert_eq!(host.services()[0], "file failing");
    host.set_status("file", ServiceStatus::Running);
    assert_eq!(host.services()[0], "file running");
    assert_eq!(host.state.lost_checks(), [""; 0]);
}

#[test]
fn damaged_registration_is_a_problem_until_it_is_repeated() {
    let (mut host, lost) = Host::restarted(&damage(&Host::with_everything().file(), "request"));
    assert_eq!((lost, host.state.lost_checks().len()), (vec!["the service plain".to_owned()], 1));
    host.register("plain", "", json!({ "port": 2 })).expect("accepted");
    assert_eq!(host.state.lost_checks(), [""; 0]);
}

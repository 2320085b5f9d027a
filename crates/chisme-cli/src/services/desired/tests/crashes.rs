//! Tests how long a program that has crashed stays listed.

use chisme::{MAX_RECORD_BYTES, ServiceStatus};
use serde_json::{Value, json};

use super::{CRASH_RETENTION, Host};
use crate::services::desired::change::{Change, Refusal, StatusLifetime};
use crate::services::desired::findings::CheckOutput;

/// Returns what `chisme run` registers for an instance of `web`.
fn program() -> Value {
    let check = json!({ "target": "port" });
    json!({ "name": "web", "port": 80, "ttl": "10s", "check": check, "supervisor": { "job": "j" } })
}

fn crash(host: &mut Host, holder: &str, status: u8) {
    host.apply(Change::Crash { id: "web".to_owned(), holder: holder.to_owned(), status });
}

fn running() -> Host {
    let mut host = Host::new();
    host.register("web", "old", program()).expect("accepted");
    host.wait(1);
    host
}

fn crashed() -> Host {
    let mut host = running();
    crash(&mut host, "old", 139);
    host.wait(1);
    host
}

#[test]
fn crashed_program_is_failing_and_unchecked_until_the_retention_ends() {
    let mut host = crashed();
    let problem = "the service web is failing: the program has ended with status 139 (SIGSEGV)";
    assert_eq!(host.state.failures(CheckOutput::Hidden), [problem]);
    assert_eq!(host.log.matches(problem).count(), 1);
    assert!(host.state.probes().is_empty());

    let (mut rebooted, _) = Host::restarted(&host.file());
    rebooted.state.reboot();
    assert_eq!(rebooted.state.failures(CheckOutput::Hidden), [problem]);

    host.wait(CRASH_RETENTION.as_secs() - 2);
    assert_eq!(host.services(), ["web failing"]);
    host.wait(1);
    assert!(host.services().is_empty());
}

#[test]
fn expired_lease_is_a_crash_only_if_its_supervisor_was_not_stopping() {
    let mut killed = running();
    killed.wait(10);
    assert_eq!(killed.services(), ["web failing"]);

    let mut stopping = running();
    stopping.apply(Change::SetStatus {
        id: "web".to_owned(),
        status: ServiceStatus::Draining,
        lifetime: StatusLifetime::Permanent,
        holder: Some("old".to_owned()),
    });
    stopping.register("web", "old", program()).expect("a renewal");
    stopping.register("sidecar", "", json!({ "port": 81, "ttl": "10s" })).expect("accepted");
    stopping.wait(10);
    assert!(stopping.services().is_empty());
}

#[test]
fn any_registration_of_the_name_ends_the_entry() {
    let other_port = json!({ "name": "web", "port": 81, "ttl": "10s" });
    let permanent = json!({ "name": "WEB", "port": 80 });
    for (id, body) in [("web", &other_port), ("web-2", &other_port), ("web", &permanent)] {
        let mut host = crashed();
        host.register("db", "", json!({ "port": 82 })).expect("accepted");
        assert!(host.state.has_crashed("web"));
        host.register(id, "new", body.clone()).expect("accepted");
        assert_eq!(host.services(), ["db running".to_owned(), format!("{id} running")]);
    }
}

#[test]
fn deregistration_or_a_new_candidacy_ends_the_entry() {
    let deregister = Change::Deregister { id: "web".to_owned(), holder: None };
    for change in [deregister, Change::StandFor("j".to_owned())] {
        let mut host = crashed();
        host.apply(Change::StandFor("another job".to_owned()));
        assert!(host.state.has_crashed("web"));
        host.apply(change);
        assert!(host.services().is_empty());
    }
}

#[test]
fn killed_supervisor_leaves_no_entry_if_it_is_replaced_before_its_lease_expires() {
    let mut service = running();
    service.register("web-2", "", json!({ "name": "web", "port": 81 })).expect("accepted");
    let mut leader = running();
    leader.apply(Change::StandFor("j".to_owned()));
    let mut stopped = running();
    stopped.register("web", "new", program()).expect("accepted");
    stopped.apply(Change::Deregister { id: "web".to_owned(), holder: Some("new".to_owned()) });
    let mut outlived = stopped.clone();
    outlived.register("web", "old", program()).expect("a renewal");
    outlived.wait(10);
    assert!(outlived.state.has_crashed("web"), "this one was still running");

    for mut host in [service, leader, stopped] {
        host.wait(10);
        assert!(!host.state.has_crashed("web"));
    }
}

#[test]
fn crash_does_not_replace_another_program_and_outlasts_its_renewals() {
    let mut host = running();
    host.register("web", "new", program()).expect("accepted");
    crash(&mut host, "new", 1);
    assert_eq!(host.services(), ["web starting"]);

    host.register("web-2", "other", program()).expect("accepted");
    host.wait(1);
    crash(&mut host, "old", 1);
    host.wait(1);
    host.register("web-2", "other", program()).expect("a renewal");
    assert_eq!(host.services(), ["web failing", "web-2 starting"]);
}

#[test]
fn entry_gives_way_when_the_record_is_full() {
    let mut host = crashed();
    for number in 0..MAX_RECORD_BYTES {
        if host
            .register(&format!("service-with-a-long-name-{number:0100}"), "", json!({ "port": 80 }))
            .is_err()
        {
            break;
        }
    }
    // Fill the last bytes with services that are smaller than the entry.
    for id in 'a'..='z' {
        _ = host.register(&id.to_string(), "", json!({ "port": 80 }));
    }
    assert!(!host.state.has_crashed("web"));
}

#[test]
fn lease_of_a_killed_supervisor_prevents_a_drain_only_until_it_is_overdue() {
    let drain = || Change::SetStatus {
        id: "web".to_owned(),
        status: ServiceStatus::Draining,
        lifetime: StatusLifetime::Permanent,
        holder: Some("new".to_owned()),
    };
    let mut host = running();
    host.register("web", "new", program()).expect("accepted");
    host.wait(2);
    assert_eq!(host.try_apply(drain()).err(), Some(Refusal::OtherLeaseInDoubt("web".to_owned())));

    let mut upgrading = host.clone();
    upgrading.register("web", "old", program()).expect("accepted");
    upgrading.wait(1);
    assert_eq!(upgrading.try_apply(drain()).err(), Some(Refusal::NotOnlyHolder("web".to_owned())));

    host.wait(1);
    host.apply(drain());
    assert_eq!(host.services(), ["web draining"]);
}

#[test]
fn supervisor_that_was_killed_while_it_drained_does_not_prevent_the_next_drain() {
    let drain = |holder: &str| Change::SetStatus {
        id: "web".to_owned(),
        status: ServiceStatus::Draining,
        lifetime: StatusLifetime::Permanent,
        holder: Some(holder.to_owned()),
    };
    let mut host = running();
    host.apply(drain("old"));
    host.register("web", "new", program()).expect("accepted");
    host.wait(3);
    host.apply(drain("new"));
    assert_eq!(host.services(), ["web draining"]);
}

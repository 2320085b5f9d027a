//! Service registration through the HTTP API, including leases with several holders.

use std::time::Instant;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::harness::cli::start;
use crate::harness::http::{Api, SIDECAR, agent, sidecar};
use crate::harness::{Loopback, Spec, chisme, secs, temp_dir, until};

#[test]
fn service_is_deregistered_when_its_lease_expires() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &["--http-write", "true"]);
    let (n2, other) = agent(&loopback, 2, &[]);
    n1.expect("up", &n2.name);
    let count = |api: &Api| api.get("/v1/instances/job").json().as_array().map(Vec::len);
    let put = |offer: &str| api.send("PUT", "/v1/services/job", "", offer).status;
    assert_eq!(put(r#"{"port": 80, "ttl": "1h"}"#), 200);
    until("the service is found on the other node", || count(&other) == Some(1));
    assert_eq!(put(r#"{"port": 81, "ttl": "1h"}"#), 409);

    let short_lease = r#"{"port": 80, "ttl": "2s"}"#;
    assert_eq!(put(short_lease), 200);
    std::thread::sleep(secs(1));
    let renewed = Instant::now();
    assert_eq!(put(short_lease), 200);
    until("the service is gone", || count(&api) == Some(0));
    // Assert only a lower bound, because an upper bound could fail on a slow machine.
    assert!(renewed.elapsed() >= secs(2), "the lease counts from its renewal");
    until("the service is gone from the other node", || count(&other) == Some(0));
}

/// Two holders register the same service. Neither can drain or remove it while the other is
/// serving.
#[test]
fn service_stays_registered_until_its_last_holder_deregisters() {
    let loopback = Loopback::new();
    let (n1, _) = agent(&loopback, 1, &[]);
    let api = Api::of(n1.dir());
    let send = |method: &str, holder: &str, body: &str| {
        api.send(method, &format!("/v1/services/job?holder={holder}"), "", body).status
    };
    let status = || api.get("/v1/services").json()[0]["service"]["status"].clone();
    let (offer, drain) = (r#"{"port": 80, "ttl": "1h"}"#, r#"{"status": "draining"}"#);
    assert_eq!(send("PUT", "a", offer), 200);
    assert_eq!(send("PATCH", "a", drain), 200);
    assert_eq!(send("PUT", "b", offer), 200);
    assert_eq!(status(), "running", "a does not delay its successor");
    assert_eq!(send("PATCH", "b", drain), 409);
    assert_eq!(send("DELETE", "c", ""), 409);
    assert_eq!(send("DELETE", "a", ""), 200);
    assert_eq!(status(), "running");
    assert_eq!(send("PATCH", "b", drain), 200);
    assert_eq!(status(), "draining");
    assert_eq!(send("DELETE", "b", ""), 200);
    assert_eq!(status(), Value::Null);
}

#[test]
#[ignore = "needs python3"]
fn conflicting_program_does_not_disturb_the_registered_service() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &[]);
    let status = || api.get("/v1/services").json()[0]["service"]["status"].clone();
    let serve = ["python3", "-m", "http.server", "--bind", "127.0.0.1", "19044"];
    let serve = [&["run", "--service", "web:19044", "--"], &serve[..]].concat();
    let mut first = start(n1.dir(), &serve);
    until("the service runs", || status() == "running");

    let mut refused = start(
        n1.dir(),
        &["run", "--service", "web:19045", "--", "python3", "-m", "http.server", "0"],
    );
    refused.expect("web is not registered: web is already registered on this node, at port 19044");
    refused.signal(Signal::TERM);
    refused.expect_end();
    assert_eq!(status(), "running");

    let mut same_port = start(n1.dir(), &serve);
    same_port.expect("Address already in use");
    assert_eq!(same_port.expect_end(), Some(1));
    assert_eq!(status(), "running");

    first.signal(Signal::TERM);
    first.expect_end();
    assert_eq!(status(), Value::Null);
}

#[test]
fn held_service_is_registered_again_after_an_agent_restart() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let start_agent = |number: u8| {
        let spec = Spec::named(&format!("n{number}")).bind(&loopback.at(number)).no_seeds();
        spec.runtime_dir(dir.path()).start_ready()
    };
    let is_registered = || {
        let services = chisme(dir.path(), &["services", "--node", "n1"]).expect_success();
        services.contains("job")
    };
    let mut n1 = start_agent(1);
    let hold = start(dir.path(), &["services", "register", "job", "--port", "80", "--hold"]);
    until("the service is registered", is_registered);
    let _n2 = start_agent(2);
    n1.kill();
    hold.expect("job is not registered: no agent");
    let _n1 = start_agent(1);
    until("the service is registered again", is_registered);
}

#[test]
fn service_is_marked_failing_even_if_the_record_is_full() {
    let loopback = Loopback::new();
    let (n1, _) = agent(&loopback, 1, &[]);
    let api = Api::of(n1.dir());
    let status = || api.get("/v1/services").json()[0]["service"]["status"].clone();
    let works =
        tempfile::NamedTempFile::new_in("/tmp").expect("create a temp file").into_temp_path();
    let check = json!({ "target": format!("exec:test -e {}", works.display()) });
    let offer = json!({ "port": 80, "check": check }).to_string();
    assert_eq!(api.send("PUT", "/v1/services/job", "", &offer).status, 200);
    until("the service runs", || status() == "running");
    // Fill the record with tags, leaving no room for the check's failure reason.
    let (mut tags, mut size) = (0, 4096);
    while size > 0 {
        let tag = json!({ format!("t{tags}"): "x".repeat(size) }).to_string();
        match api.send("PATCH", "/v1/tags", "", &tag).status {
            200 => tags += 1,
            _ => size /= 2,
        }
    }
    works.close().expect("removed");
    until("the check fails the service", || status() == "failing");
}

#[test]
#[ignore = "needs python3"]
fn python_service_is_discovered_and_removed_when_killed() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &["--http-write", "true"]);
    let (n2, other) = agent(&loopback, 2, &["--http-write", "true"]);
    n1.expect("up", &n2.name);
    assert!(std::fs::read_to_string(SIDECAR).expect("the example").lines().count() < 40);
    let (first, second) = (sidecar(&api, 19041), sidecar(&other, 19042));
    first.expect("hello from 19042");
    second.expect("hello from 19041");
    let instances = |api: &Api| api.get("/v1/instances/hello").json().as_array().map(Vec::len);
    until("all nodes have both instances", || {
        (instances(&api), instances(&other)) == (Some(2), Some(2))
    });
    drop(first);
    let lines = second.lines().len();
    until("the service is gone from all nodes", || {
        (instances(&api), instances(&other)) == (Some(1), Some(1))
    });
    until("the other instance keeps running", || second.lines().len() > lines + 3);
}

/// This test reads `/proc`.
#[cfg(target_os = "linux")]
mod linux {
    use std::fs;

    use crate::discovery::fixtures::AgentFixture;
    use crate::harness::cpu_lock;
    use crate::harness::http::Api;

    /// Every change copies the whole service list. If stored events kept those copies alive, memory
    /// use would balloon.
    #[test]
    #[ignore = "slow: puts an agent under load"]
    fn many_registrations_take_little_memory() {
        cpu_lock::acquire();
        let fixture = AgentFixture::new();
        let agent = fixture.start(&[]);
        let api = Api::of(fixture.path());
        let private_kib = || {
            let status = fs::read_to_string(format!("/proc/{}/status", agent.pid().as_raw_pid()));
            let status = status.expect("the agent is running");
            let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
            let size = line.expect("Linux").trim().trim_end_matches(" kB");
            size.parse::<u64>().expect("a number")
        };
        let before = private_kib();
        for number in 0..600 {
            let path = format!("/v1/services/s{number}");
            assert_eq!(api.send("PUT", &path, "", r#"{"port": 80}"#).status, 200);
        }
        let more = private_kib() - before;
        assert!(more < 10_000, "{more} KiB");
    }
}

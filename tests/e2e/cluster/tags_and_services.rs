//! Changes to tags and services propagate to other agents.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::json;

use crate::harness::cli::{CHISME, chisme_json, start};
use crate::harness::http::Api;
use crate::harness::pair::Pair;
use crate::harness::run::clean;
use crate::harness::{Loopback, Spec, chisme, temp_dir, until};

#[test]
fn configured_service_outlives_chisme_run_with_the_same_name() {
    let file = tempfile::NamedTempFile::new_in("/tmp").expect("create a temp file");
    let pair = Pair::new(&["--config", file.path().to_str().expect("valid UTF-8")]);
    let run = ["run", "--service", "billing:80", "--check", "tcp://127.0.0.1:80", "--"];
    let work =
        tempfile::NamedTempFile::new_in("/tmp").expect("create a temp file").into_temp_path();
    let program = format!("while [ -e {} ]; do sleep 0.1; done", work.display());
    let mut run = start(pair.dir(0), &[&run[..], &["sh", "-c", &program]].concat());
    until("the service is registered", || pair.observed()["services"][0]["name"] == "billing");
    fs::write(file.path(), "[[service]]\nname = 'billing'\nport = 8080\n").expect("write the file");
    pair.agents[0].signal(Signal::HUP);
    until("the file has it", || pair.observed()["services"][0]["port"] == 8080);
    work.close().expect("removed");
    assert_eq!(run.expect_end(), Some(0));
    assert_eq!(pair.observed()["services"][0]["port"], 8080);
    assert_eq!(chisme_json(pair.dir(0), &["services", "--json"])[0]["service"]["port"], 8080);
}

#[test]
fn tags_reach_the_other_agent() {
    let pair = Pair::new(&[]);
    let mark = pair.agents[1].mark();
    chisme(pair.dir(0), &["tags", "set", "zone=eu-1", "rack=b7"]).expect_success();
    let listed = chisme(pair.dir(0), &["tags", "list"]).expect_success();
    assert_eq!(listed, "rack=b7\nzone=eu-1\n");
    until("the peer sees the changes", || {
        pair.observed()["tags"] == json!({ "zone": "eu-1", "rack": "b7" })
    });
    let updated = format!("updated {}", pair.agents[0].name);
    until("the peer reports the update", || pair.agents[1].since(mark).contains(&updated));
    until("the local agent reports the update", || pair.agents[0].since(0).contains(&updated));

    chisme(pair.dir(0), &["tags", "unset", "rack"]).expect_success();
    until("the tag is removed", || pair.observed()["tags"] == json!({ "zone": "eu-1" }));
    let tags = chisme_json(pair.dir(0), &["tags", "list", "--json"]);
    assert_eq!(tags, json!({ "zone": "eu-1" }));
    chisme(pair.dir(0), &["tags", "set", "--replace", "owner=me"]).expect_success();
    until("the tags are replaced", || pair.observed()["tags"] == json!({ "owner": "me" }));
}

#[test]
fn service_is_registered_drained_and_removed() {
    register_drain_and_remove(&Pair::new(&[]));
}

fn register_drain_and_remove(pair: &Pair) {
    let register = ["services", "register", "billing", "--port", "8080", "--version", "2.3"];
    let register = [&register[..], &["--meta", "proto=grpc", "--weight", "3"]].concat();
    chisme(pair.dir(0), &register).expect_success();
    let host = pair.loopback.ip(1);
    until("the peer finds the instance", || pair.instances(1) == [format!("{host}:8080")]);
    let rows = chisme_json(pair.dir(1), &["services", "--json"]);
    let service = json!({
        "name": "billing", "version": "2.3", "port": 8080, "status": "running", "weight": 3,
        "metadata": { "proto": "grpc" }, "id": "billing", "tags": [], "unchecked": true,
    });
    assert_eq!((&rows[0]["service"], &rows[0]["local"]), (&service, &json!(false)));
    assert_eq!(pair.observed()["services"], json!([service]));
    let table = chisme(pair.dir(1), &["services"]).expect_success();
    assert!(table.contains("billing") && table.contains("proto=grpc"), "{table}");

    // The local instance is listed first.
    chisme(pair.dir(1), &["services", "register", "billing", "--port", "9090"]).expect_success();
    let local = pair.loopback.ip(2);
    assert_eq!(pair.instances(1), [format!("{local}:9090"), format!("{host}:8080")]);
    chisme(pair.dir(1), &["services", "deregister", "billing"]).expect_success();

    chisme(pair.dir(0), &["services", "drain", "billing"]).expect_success();
    until("the instance is excluded", || pair.instances(1).is_empty());
    let rows = chisme_json(pair.dir(1), &["services", "--json"]);
    assert_eq!(rows[0]["service"]["status"], "draining");
    chisme(pair.dir(0), &["services", "status", "billing", "running"]).expect_success();
    until("the instance is included again", || pair.instances(1).len() == 1);
    chisme(pair.dir(0), &["services", "deregister", "billing"]).expect_success();
    until("the service is gone", || pair.observed()["services"] == json!([]));
}

#[test]
fn instances_watch_reports_registration_and_leave() {
    let mut pair = Pair::new(&[]);
    let mut watch = Command::new(CHISME);
    clean(&mut watch).env("CHISME_RUNTIME_DIR", pair.dir(1)).stdin(Stdio::null());
    let watch = watch.args(["instances", "billing", "--watch", "--json"]).stdout(Stdio::piped());
    let mut watch = watch.stderr(Stdio::null()).spawn().expect("spawn");
    let mut lines = BufReader::new(watch.stdout.take().expect("piped")).lines();
    let mut next = || lines.next().expect("the watch prints another line").expect("readable");
    assert_eq!(next(), "[]");
    chisme(pair.dir(0), &["services", "register", "billing", "--port", "80"]).expect_success();
    assert!(next().contains("\"port\":80"));
    chisme(pair.dir(0), &["leave"]).expect_success();
    assert_eq!(next(), "[]");
    pair.agents[1].leave();
    assert_eq!(watch.wait().expect("wait for the child").code(), Some(1));
}

#[test]
fn configuration_file_sets_tags_and_services() {
    let dir = temp_dir();
    let config = dir.path().join("chisme.toml");
    let text = "[tags]\nzone = 'eu-1'\n[[service]]\nname = 'billing'\nport = 8080\nweight = 2\n";
    fs::write(&config, text).expect("write the file");
    let pair = Pair::new(&["--config", config.to_str().expect("a path")]);
    until("the peer sees the changes", || {
        let seen = pair.observed();
        seen["tags"] == json!({ "zone": "eu-1" }) && seen["services"][0]["weight"] == 2
    });
    fs::write(&config, "[tags]\n'two words' = 'x'\n").expect("write the file");
    let spec = Spec::named("n3").no_seeds().args(&["--config", config.to_str().expect("a path")]);
    spec.run().expect_refused(&["`tags`", "\"two words\"", "chisme.toml"]);
}

#[test]
fn record_is_limited_to_64_kib() {
    let pair = Pair::new(&[]);
    let value = "x".repeat(16_000);
    for key in ["a", "b", "c", "d"] {
        chisme(pair.dir(0), &["tags", "set", &format!("{key}={value}")]).expect_success();
    }
    until("the peer sees all four tags", || {
        pair.observed()["tags"].as_object().is_some_and(|tags| tags.len() == 4)
    });
    let run = chisme(pair.dir(0), &["tags", "set", &format!("e={value}")]);
    assert_eq!((run.status, run.stdout.as_str()), (Some(2), ""), "{run}");
    assert!(run.stderr.contains("the record would have 800"), "{run}");
    assert!(run.stderr.contains("may have 65536"), "{run}");
}

#[test]
#[ignore = "slow: puts an agent under load"]
fn host_offers_200_services_with_tags_for_traefik() {
    let pair = Pair::new(&[]);
    let api = Api::of(pair.dir(0));
    for number in 1..=200 {
        let name = format!("shop{number}");
        let route = format!("traefik.http.routers.{name}");
        let service = json!({
            "ID": format!("_nomad-task-{number:036}-group-{name}-{name}-http"),
            "Name": name,
            "Address": "10.0.0.1",
            "Port": 20_000 + number,
            "Meta": { "external-source": "nomad" },
            "Tags": [
                "traefik.enable=true",
                format!("{route}.rule=Host(`{name}.example.com`)"),
                format!("{route}.entrypoints=websecure"),
                format!("{route}.tls.certresolver=letsencrypt"),
            ],
        });
        let answer = api.send("PUT", "/v1/agent/service/register", "", &service.to_string());
        assert_eq!(answer.status, 200, "service {number}: {answer:?}");
    }
    until("the other agent has them all", || {
        pair.observed()["services"].as_array().is_some_and(|services| services.len() == 200)
    });
}

#[test]
fn event_says_what_has_changed() {
    let pair = Pair::new(&[]);
    let events = start(pair.dir(1), &["events"]);
    events.expect(&pair.agents[0].name);
    chisme(pair.dir(0), &["services", "register", "billing", "--port", "80"]).expect_success();
    events.expect("service billing registered: running");
    chisme(pair.dir(0), &["services", "drain", "billing"]).expect_success();
    events.expect("service billing: running -> draining");
}

#[test]
#[ignore = "slow: puts an agent under load"]
fn records_beyond_the_memory_limit_are_reported() {
    let loopback = Loopback::new();
    let first = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let first = first.args(&["--max-record-memory", "1"]).start_ready();
    // A record with 3,000 services takes about 0.7 MiB, so three records exceed the 1 MiB limit.
    let config = tempfile::NamedTempFile::new_in("/tmp").expect("create a temp file");
    let services = (0..3_000).map(|number| format!("[[service]]\nname = 's{number}'\nport = 1\n"));
    fs::write(config.path(), services.collect::<String>()).expect("write the file");
    let mut others = Vec::new();
    for host in 2..=4 {
        let spec = Spec::named(&format!("n{host}")).seeds(&[&loopback.at(1)]);
        let spec = spec.bind(&loopback.at(host));
        let other =
            spec.args(&["--config", config.path().to_str().expect("valid UTF-8")]).start_ready();
        first.expect("up", &other.name);
        others.push(other);
    }
    let status = first.run(&["status"]).expect_success();
    assert!(status.contains("--max-record-memory"), "{status}");
    let members = first.run(&["members"]).expect_success();
    assert!(members.contains("services unknown"), "{members}");
    let api = Api::of(first.dir());
    assert_eq!(api.get("/v1/instances/s1").status, 200);
    assert_eq!(api.get("/v1/instances/other").status, 503);
}

#[test]
fn invalid_tag_or_service_is_rejected() {
    let pair = Pair::new(&[]);
    let register = |name, more: &[&'static str]| {
        [&["services", "register", name, "--port", "80"], more].concat()
    };
    for (arguments, quotes) in [
        (vec!["tags", "set", "zone"], &["\"zone\"", "KEY=VALUE"][..]),
        (vec!["tags", "set", "a=1", "a=2"], &["\"a\"", "twice"]),
        (vec!["tags", "set", "two words=x"], &["\"two words\"", "' '"]),
        (vec!["services", "register", "billing"], &["--port"]),
        (vec!["services", "register", "billing", "--port", "0"], &["0"]),
        (register("b!", &[]), &["\"b!\"", "'!'"]),
        (register("billing", &["--meta", "x"]), &["--meta", "\"x\""]),
        (register("billing", &["--status", "up"]), &["\"up\"", "draining"]),
        (vec!["services", "status", "billing", "up"], &["\"up\"", "draining"]),
        (vec!["instances", "b!"], &["\"b!\"", "'!'"]),
    ] {
        chisme(pair.dir(0), &arguments).expect_refused(quotes);
    }
    for (arguments, problem) in [
        (["tags", "unset", "zone"], "no tags"),
        (["services", "drain", "mail"], "not registered"),
        (["services", "deregister", "mail"], "not registered"),
    ] {
        let run = chisme(pair.dir(0), &arguments);
        assert!(run.status == Some(1) && run.stderr.contains(problem), "{run}");
    }
    assert_eq!(pair.observed()["tags"], json!({}));
}

/// This test needs a separate loopback address for each agent.
#[cfg(target_os = "linux")]
mod linux {
    use super::register_drain_and_remove;
    use crate::harness::Loopback;
    use crate::harness::pair::Pair;

    #[test]
    fn instance_has_the_address_of_its_member() {
        register_drain_and_remove(&Pair::on(Loopback::with_own_addresses(), &[]));
    }
}

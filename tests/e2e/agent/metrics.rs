//! Tests that the agent's metrics are valid for Prometheus and cover the Grafana dashboard's
//! queries.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;
use tempfile::NamedTempFile;

use crate::harness::files::read;
use crate::harness::http::Api;
use crate::harness::pair::Pair;
use crate::harness::{Loopback, Run, Spec, system, temp_dir, until, write_private};

/// Waits until an agent exports every metric that the dashboard queries, and returns its API.
fn wait_for_dashboard_metrics(pair: &Pair) -> Api {
    let dashboard: Value = serde_json::from_str(&read("grafana.json")).expect("JSON");
    let mut asked = BTreeSet::new();
    for panel in dashboard["panels"].as_array().expect("panels") {
        for target in panel["targets"].as_array().expect("targets") {
            let query = target["expr"].as_str().expect("a query");
            let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            asked.extend(words.filter(|word| word.starts_with("chisme_")).map(str::to_owned));
        }
    }
    assert!(asked.len() >= 7, "{asked:?}");
    let api = Api::of(pair.dir(1));
    until(&format!("/metrics has {asked:?}"), || {
        let metrics = api.get("/metrics").body;
        let has = |name| {
            metrics.contains(&format!("\n{name}{{")) || metrics.contains(&format!("\n{name} "))
        };
        asked.iter().all(has)
    });
    api
}

#[test]
fn metrics_cover_the_dashboard() {
    let pair = Pair::new(&[]);
    let api = wait_for_dashboard_metrics(&pair);
    // Every down counter must start at 0, or Prometheus would miss its first increment.
    let text = api.get("/metrics").body;
    for reason in ["no_response", "process_exited", "frozen", "restarted"] {
        for detected_by in ["self", "peer"] {
            let labels = format!(r#"event="down",reason="{reason}",detected_by="{detected_by}""#);
            assert!(
                text.contains(&format!("chisme_member_events_total{{{labels}}} 0\n")),
                "{text}"
            );
        }
    }
}

#[test]
fn gauges_follow_readiness_and_local_services() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let seeds = dir.path().join("seeds");
    let spec = Spec::named("n1").bind(&loopback.at(1));
    let agent = spec.seeds(&[&format!("file:{}", seeds.display())]).start_ready();
    let api = Api::of(agent.dir());
    assert!(api.get("/metrics").body.contains("\nchisme_ready 0\n"));
    write_private(&seeds, &loopback.at(1));
    agent.run(&["refresh"]).expect_success();
    until("the agent is ready", || api.get("/metrics").body.contains("\nchisme_ready 1\n"));

    for (command, expected) in [
        ("register db --port 1", &[r#""running"} 1"#][..]),
        ("register db --port 2 --id db-2", &[r#""running"} 2"#]),
        ("drain db", &[r#""draining"} 1"#, r#""running"} 1"#]),
        ("deregister db", &[r#""running"} 1"#]),
    ] {
        agent.run(&Vec::from_iter(format!("services {command}").split(' '))).expect_success();
        let text = api.get("/metrics").body;
        let prefix = r#"chisme_local_services{service_name="db",status="#;
        let mut series: Vec<_> =
            text.lines().filter_map(|line| line.strip_prefix(prefix)).collect();
        series.sort();
        assert_eq!(series, expected);
    }
}

#[test]
#[ignore = "needs promtool"]
fn metrics_pass_promtool() {
    let pair = Pair::new(&[]);
    let api = wait_for_dashboard_metrics(&pair);
    let promtool = system::find_program(&["promtool"]);
    let metrics = NamedTempFile::new_in("/tmp").expect("create a temp file");
    std::fs::write(metrics.path(), api.get("/metrics").body).expect("write the file");
    let mut check = Command::new("sh");
    check.args(["-c", r#""$0" check metrics <"$1""#]).arg(promtool).arg(metrics.path());
    Run::of(&mut check).expect_success();
}

#[test]
#[ignore = "needs promtool"]
fn alerts_fire_only_for_lasting_faults() {
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/e2e/agent/alerts.test.yaml");
    let promtool = system::find_program(&["promtool"]);
    Run::of(Command::new(promtool).args(["test", "rules", cases])).expect_success();
}

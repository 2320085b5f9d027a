//! Tests that the agent's metrics are valid for Prometheus and cover the Grafana dashboard's
//! queries.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;
use tempfile::NamedTempFile;

use crate::harness::files::read;
use crate::harness::http::Api;
use crate::harness::{Loopback, Run, Spec, needs, until};

#[test]
fn metrics_pass_promtool_and_cover_the_dashboard() {
    let loopback = Loopback::new();
    let n1 = Spec::named("n1").bind(&loopback.at(1)).no_seeds().start_ready();
    let n2 = Spec::named("n2").bind(&loopback.at(2)).seeds(&[&loopback.at(1)]).start_ready();
    n1.expect("up", "n2@chisme.test");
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
    let api = Api::of(n2.dir());
    until(&format!("/metrics has {asked:?}"), || {
        let metrics = api.get("/metrics").body;
        let has = |name| {
            metrics.contains(&format!("\n{name}{{")) || metrics.contains(&format!("\n{name} "))
        };
        asked.iter().all(has)
    });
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
    let Some(promtool) = needs::tool("promtool") else { return };
    let metrics = NamedTempFile::new().expect("create a temp file");
    std::fs::write(metrics.path(), api.get("/metrics").body).expect("write the file");
    let mut check = Command::new("sh");
    check.args(["-c", r#""$0" check metrics <"$1""#]).arg(promtool).arg(metrics.path());
    Run::of(&mut check).expect_success();
}

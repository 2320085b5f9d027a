//! An operator sees why an instance gets no traffic, on its own host and on any other.

use serde_json::json;

use super::fixtures::put;
use crate::harness::cli::CHISME;
use crate::harness::http::{Api, agent};
use crate::harness::pair::Pair;
use crate::harness::terminal::Terminal;
use crate::harness::{Loopback, until};

#[test]
fn other_hosts_show_the_reason_for_maintenance() {
    let pair = Pair::new(&[]);
    let [host, other] = &pair.agents;
    put(host, "/v1/services/web", &json!({ "port": 80 }));
    other.run(&["wait", "--service", "web"]).expect_success();
    let table = other.run(&["services"]).expect_success();
    assert!(table.contains("running  no check") && !table.contains("METADATA"), "{table}");

    let reason = format!("disk swap{}", "!".repeat(500));
    host.run(&["maintenance", "on", "--reason", &reason]).expect_success();
    until("the reason has arrived", || {
        pair.observed()["maintenance"] == format!("{}…", &reason[..119])
    });
    assert_eq!(pair.observed()["tags"], json!({}));
    for (command, row) in
        [("members", "alive  maintenance: disk"), ("services", "paused  maintenance: disk")]
    {
        let table = other.run(&[command]).expect_success();
        assert!(table.contains(row), "{table}");
    }
    let api = Api::of(other.dir());
    for path in ["service/web", "state/critical", "node/n1.chisme.test"] {
        let checks = api.get(&format!("/v1/health/{path}")).body;
        assert!(checks.contains("_node_maintenance") && checks.contains("disk swap"), "{checks}");
    }
    assert!(!api.get("/v1/prometheus").body.contains("disk swap"));
    assert!(Api::of(host.dir()).get("/metrics").body.contains("\nchisme_maintenance 1\n"));

    host.run(&["maintenance", "off"]).expect_success();
    until("the reason is gone", || pair.observed()["maintenance"].is_null());
}

#[test]
fn service_on_a_missing_ip_family_says_so() {
    let loopback = Loopback::new();
    let (agent, api) = agent(&loopback, 1, &[]);
    let service = json!({ "port": 80, "address": "::", "check": { "target": "port" } });
    put(&agent, "/v1/services/web", &service);
    until("the reason names the IP family", || {
        let reason = &api.get("/v1/services").json()[0]["service"]["reason"];
        reason == "this node has no address of the service's IP family"
    });
}

#[test]
fn status_begins_with_a_failing_service_and_keeps_its_output_local() {
    let loopback = Loopback::new();
    let (agent, public) = agent(&loopback, 1, &[]);
    let check = json!({ "target": "exec:echo hunter2; exit 2", "timeout": "1m" });
    put(&agent, "/v1/services/orders", &json!({ "port": 80, "check": check }));
    until("the status begins with the service and its output", || {
        let status = agent.run(&["status"]).expect_success();
        let first = status.lines().next().unwrap_or_default();
        first.contains("the service orders is starting") && first.ends_with("hunter2")
    });
    let status = public.get("/v1/status").body;
    assert!(status.contains("exit status: 2") && !status.contains("hunter2"), "{status}");

    let others = agent.status()["problems"].as_array().expect("a list").len() - 1;
    assert!(public.get("/metrics").body.contains(&format!("\nchisme_problems {others}\n")));
}

#[test]
#[ignore = "needs python3"]
fn service_table_fits_a_terminal_of_80_columns() {
    let loopback = Loopback::new();
    let (agent, _) = agent(&loopback, 1, &[]);
    let tags = ["traefik.http.routers.billing.rule=Host(`billing.example.com`)"];
    put(&agent, "/v1/services/billing", &json!({ "port": 80, "version": "2.3.1", "tags": tags }));
    let terminal = Terminal::run(&format!("stty cols 80; {CHISME} services; echo end"), &agent);
    terminal.expect("\nend");
    let shown = terminal.expect("");
    let plain = shown.replace("\x1b[32m", "").replace("\x1b[0m", "");
    assert!(plain.lines().all(|line| line.chars().count() <= 80), "{plain}");
    assert!(plain.contains(tags[0]) && plain.contains("2.3.1"), "{plain}");
}

//! Prometheus and VictoriaMetrics discover agents and services as scrape targets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::fixtures::{agents, put};
use crate::harness::http::Api;
use crate::harness::wait::until_some;
use crate::harness::{Loopback, Program, system, temp_dir, until};

/// Returns the labels of the scraper's healthy targets, keyed by address.
fn targets(program: &Api) -> BTreeMap<String, Value> {
    let answer = program.get("/api/v1/targets?state=active");
    let mut targets = BTreeMap::new();
    if answer.status != 200 {
        // Prometheus accepts requests before it is ready, so treat an error as no targets yet.
        return targets;
    }
    let answer = answer.json();
    for target in answer["data"]["activeTargets"].as_array().expect("a list") {
        if target["health"] == "up" {
            let addr = target["labels"]["instance"].as_str().expect("a string");
            targets.insert(addr.to_owned(), target["labels"].clone());
        }
    }
    targets
}

/// Runs a scraper and asserts that it discovers five agents and notices a crash. Returns the second
/// agent's labels.
///
/// The config is the first YAML snippet in the Prometheus guide that contains `sd_key`. In
/// `arguments`, `DIR` expands to a temporary directory and `ADDR` to the listen address.
#[track_caller]
fn follow_agents(program: &Path, sd_key: &str, arguments: &[&str]) -> Value {
    let loopback = Loopback::new();
    let mut agents = agents(&loopback, 5);
    put(&agents[1], "/v1/tags", &json!({ "zone": "eu-1" }));

    let guide = concat!(env!("CARGO_MANIFEST_DIR"), "/../chisme-book/src/how-to/prometheus.md");
    let guide = std::fs::read_to_string(guide).expect("the guide");
    let mut recipes = guide.split("```yaml\n").skip(1).filter_map(|text| text.split("```").next());
    let recipe = recipes.find(|text| text.contains(sd_key)).expect("a recipe");
    let recipe =
        recipe.replace("127.0.0.1:4780", &loopback.http(1).to_string()).replace("5s", "1s");
    let dir = temp_dir();
    let settings = format!("global: {{scrape_interval: 1s, scrape_timeout: 1s}}\n{recipe}");
    std::fs::write(dir.path().join("scrape.yml"), settings).expect("write the file");
    let addr = loopback.http(9).to_string();
    let mut command = Command::new(program);
    for argument in arguments {
        let argument = argument.replace("DIR", dir.path().to_str().expect("valid UTF-8"));
        command.arg(argument.replace("ADDR", &addr));
    }
    let _running = Program::start(&mut command);
    until("the program listens", || TcpStream::connect(&addr).is_ok());
    let program = Api::Tcp(addr);

    let expect = |last: u8| {
        let wanted: BTreeSet<_> =
            (1..=last).map(|number| loopback.http(number).to_string()).collect();
        until_some(&format!("{wanted:?} are scraped"), || {
            let targets = targets(&program);
            targets.keys().eq(&wanted).then_some(targets)
        })
    };
    let labels = expect(5).remove(&loopback.http(2).to_string());
    agents[4].kill();
    expect(4);
    let crashed = loopback.http(5).to_string();
    let all = program.get("/api/v1/targets?state=active").body;
    assert!(all.contains(&crashed), "the target is gone, so `up == 0` cannot fire: {all}");
    labels.expect("the target is scraped")
}

#[test]
#[ignore = "needs prometheus"]
fn prometheus_discovers_agents() {
    let program = system::find_program(&["prometheus"]);
    let arguments = [
        "--config.file=DIR/scrape.yml",
        "--storage.tsdb.path=DIR/data",
        "--web.listen-address=ADDR",
    ];
    let labels = follow_agents(&program, "http_sd_configs", &arguments);
    assert_eq!((&labels["job"], &labels["zone"]), (&json!("agent"), &json!("eu-1")));
}

/// Uses VictoriaMetrics because Debian's Prometheus is built without `consul_sd_configs`.
#[test]
#[ignore = "needs victoria-metrics"]
fn victoria_metrics_discovers_agents_through_the_consul_api() {
    let program = system::find_program(&["victoria-metrics"]);
    let arguments = [
        "-promscrape.config=DIR/scrape.yml",
        // Disable strict parsing, which would reject the snippet's `refresh_interval`.
        // VictoriaMetrics takes the interval as a flag instead.
        "-promscrape.config.strictParse=false",
        "-promscrape.consulSDCheckInterval=1s",
        "-storageDataPath=DIR/data",
        "-httpListenAddr=ADDR",
    ];
    let labels = follow_agents(&program, "consul_sd_configs", &arguments);
    assert_eq!(labels["job"], "agent");
}

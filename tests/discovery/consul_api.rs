//! Programs that know other systems find the services of the cluster: Prometheus, and the clients of Consul.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::http::{Answer, Api};
use crate::harness::wait::until_some;
use crate::harness::{Agent, Loopback, Program, Spec, needs, until};

/// Starts agents with the API at port 4780 of their addresses. Each registers its API as the service `agent`.
fn agents(loopback: &Loopback, count: u8) -> Vec<Agent> {
    let mut agents = Vec::new();
    for number in 1..=count {
        let http = format!("{}:4780", loopback.ip(number));
        let spec = Spec::named(&format!("n{number}")).bind(&loopback.at(number));
        agents.push(spec.seeds(&[&loopback.at(1)]).args(&["--http", &http]).start());
    }
    for agent in &mut agents {
        agent.expect_ready();
        put(agent, "/v1/services/agent", &json!({ "port": 4780 }));
    }
    agents
}

#[track_caller]
fn put(agent: &Agent, path: &str, body: &Value) {
    let answer = Api::of(agent.dir()).send("PUT", path, "", &body.to_string());
    assert_eq!(answer.status, 200, "{answer:?}");
}

fn api(loopback: &Loopback) -> Api {
    Api::Tcp(format!("{}:4780", loopback.ip(1)))
}

#[track_caller]
fn index(answer: &Answer) -> String {
    let index = answer.head.lines().find_map(|line| line.strip_prefix("x-consul-index: "));
    index.unwrap_or_else(|| panic!("no index in {answer:?}")).to_owned()
}

#[track_caller]
fn rows(answer: &Answer) -> usize {
    answer.json().as_array().unwrap_or_else(|| panic!("no list in {answer:?}")).len()
}

/// Returns the labels of the targets that a program scrapes, by their addresses.
fn targets(program: &Api) -> BTreeMap<String, Value> {
    let answer = program.get("/api/v1/targets?state=active");
    let mut targets = BTreeMap::new();
    if answer.status != 200 {
        // Prometheus listens before it is ready.
        return targets;
    }
    let answer = answer.json();
    for target in answer["data"]["activeTargets"].as_array().expect("a list") {
        if target["health"] == "up" {
            let addr = target["labels"]["instance"].as_str().expect("text");
            targets.insert(addr.to_owned(), target["labels"].clone());
        }
    }
    targets
}

/// Runs a program with the recipe of the guide that contains `way`. It has to find five agents, and to drop one that crashes.
/// In its arguments, DIR stands for a directory and ADDR for its address. Returns the labels of the second agent.
#[track_caller]
fn follow_agents(program: &Path, way: &str, arguments: &[&str]) -> Value {
    let loopback = Loopback::new();
    let mut agents = agents(&loopback, 5);
    put(&agents[1], "/v1/tags", &json!({ "zone": "eu-1" }));

    let guide = concat!(env!("CARGO_MANIFEST_DIR"), "/README.md");
    let guide = std::fs::read_to_string(guide).expect("the guide");
    let mut recipes = guide.split("```yaml\n").skip(1).filter_map(|text| text.split("```").next());
    let recipe = recipes.find(|text| text.contains(way)).expect("a recipe");
    let recipe = recipe.replace("127.0.0.1", &loopback.ip(1).to_string()).replace("5s", "1s");
    let dir = TempDir::new().expect("made");
    let settings = format!("global: {{scrape_interval: 1s, scrape_timeout: 1s}}\n{recipe}");
    std::fs::write(dir.path().join("scrape.yml"), settings).expect("written");
    let addr = format!("{}:9090", loopback.ip(9));
    let mut command = Command::new(program);
    for argument in arguments {
        let argument = argument.replace("DIR", dir.path().to_str().expect("text"));
        command.arg(argument.replace("ADDR", &addr));
    }
    let _running = Program::start(&mut command);
    until("the program listens", || TcpStream::connect(&addr).is_ok());
    let program = Api::Tcp(addr);

    let expect = |last: u8| {
        let wanted: BTreeSet<_> =
            (1..=last).map(|number| format!("{}:4780", loopback.ip(number))).collect();
        until_some(&format!("{wanted:?} are scraped"), || {
            let targets = targets(&program);
            targets.keys().eq(&wanted).then_some(targets)
        })
    };
    let labels = expect(5).remove(&format!("{}:4780", loopback.ip(2)));
    agents[4].crash();
    expect(4);
    labels.expect("it is scraped")
}

#[test]
fn prometheus_follows_agents() {
    let Some(program) = needs::tool("prometheus") else { return };
    let arguments = [
        "--config.file=DIR/scrape.yml",
        "--storage.tsdb.path=DIR/data",
        "--web.listen-address=ADDR",
    ];
    let labels = follow_agents(&program, "http_sd_configs", &arguments);
    assert_eq!((&labels["job"], &labels["zone"]), (&json!("agent"), &json!("eu-1")));
}

/// Debian's Prometheus is built without `consul_sd_configs`. VictoriaMetrics has the same setting.
#[test]
fn victoria_metrics_follows_agents_as_in_consul() {
    let Some(program) = needs::tool("victoria-metrics") else { return };
    let arguments = [
        "-promscrape.config=DIR/scrape.yml",
        // It takes the interval from the command line, and refuses `refresh_interval` otherwise.
        "-promscrape.config.strictParse=false",
        "-promscrape.consulSDCheckInterval=1s",
        "-storageDataPath=DIR/data",
        "-httpListenAddr=ADDR",
    ];
    let labels = follow_agents(&program, "consul_sd_configs", &arguments);
    assert_eq!(labels["job"], "agent");
}

#[test]
fn consul_client_finds_services() {
    let loopback = Loopback::new();
    let agents = agents(&loopback, 2);
    let api = api(&loopback);
    let offer = json!({
        "port": 80, "version": "2.3", "metadata": { "primary": "", "traefik.enable": "true" }
    });
    put(&agents[1], "/v1/services/web", &offer);
    put(&agents[1], "/v1/tags", &json!({ "zone": "eu-1" }));
    until("both agents and the service are found", || {
        let services = api.get("/v1/catalog/services").json();
        services == json!({ "agent": [], "web": ["primary", "traefik.enable=true", "version=2.3"] })
            && rows(&api.get("/v1/health/service/agent?passing")) == 2
            && rows(&api.get("/v1/catalog/service/web?node-meta=zone:eu-1")) == 1
    });
    assert_eq!(api.get("/v1/agent/self").json()["Config"]["Datacenter"], "default");
    let web = api.get("/v1/health/service/web?tag=Traefik.enable=true&dc=default").json();
    let ip = loopback.ip(2).to_string();
    assert_eq!(
        (&web[0]["Node"]["Address"], &web[0]["Service"]["Address"]),
        (&json!(ip), &json!(ip))
    );
    assert_eq!(
        (&web[0]["Service"]["Port"], &web[0]["Checks"][0]["Status"]),
        (&json!(80), &json!("passing"))
    );

    for nothing in [
        "/v1/health/service/billing",
        "/v1/catalog/service/billing",
        "/v1/prometheus/billing",
        "/v1/health/service/web?tag=other",
        "/v1/health/service/web?node-meta=zone:eu-2",
    ] {
        let answer = api.get(nothing);
        assert_eq!((answer.status, answer.body.as_str()), (200, "[]"), "{nothing}");
    }
    for wrong in ["index=x", "wait=10", "passing=maybe", "dc=dc1", "filter=a"] {
        let answer = api.get(&format!("/v1/health/service/web?{wrong}"));
        assert_eq!(answer.status, 400, "{answer:?}");
        assert!(
            answer.json()["error"].as_str().is_some_and(|error| error.len() > 20),
            "{answer:?}"
        );
    }
}

#[test]
fn consul_client_waits_for_changes() {
    let loopback = Loopback::new();
    let agents = agents(&loopback, 1);
    let api = api(&loopback);
    put(&agents[0], "/v1/services/web", &json!({ "port": 80 }));
    let path = "/v1/health/service/web?passing";
    let first = api.get(path);
    assert_eq!(rows(&first), 1);
    let wait = |time: &str| format!("{path}&index={}&wait={time}", index(&first));

    // A change of another service does not matter.
    let started = Instant::now();
    let same = thread::spawn({
        let (api, path) = (api.clone(), wait("500ms"));
        move || api.get(&path)
    });
    put(&agents[0], "/v1/services/mail", &json!({ "port": 25 }));
    let same = same.join().expect("no panic");
    assert!(started.elapsed() >= Duration::from_millis(500));
    assert_eq!((index(&same), &same.body), (index(&first), &first.body));

    let changed = thread::spawn({
        let path = wait("20s");
        move || api.get(&path)
    });
    agents[0].run(&["services", "drain", "web"]).expect_success();
    let changed = changed.join().expect("no panic");
    assert_eq!(rows(&changed), 0, "{changed:?}");
    assert_ne!(index(&changed), index(&first));
}

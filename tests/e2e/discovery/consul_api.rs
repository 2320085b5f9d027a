//! Service discovery through the Consul-compatible API.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use super::fixtures::{agents, put};
use crate::harness::http::{Api, Response, agent};
use crate::harness::{Loopback, until};

fn api(loopback: &Loopback) -> Api {
    Api::Tcp(loopback.http(1).to_string())
}

#[track_caller]
fn index(response: &Response) -> String {
    let index = response.head.lines().find_map(|line| line.strip_prefix("x-consul-index: "));
    index.unwrap_or_else(|| panic!("no index in {response:?}")).to_owned()
}

#[track_caller]
fn rows(response: &Response) -> usize {
    response.json().as_array().unwrap_or_else(|| panic!("no list in {response:?}")).len()
}

#[test]
fn consul_client_finds_services() {
    expect_to_find_services(&Loopback::new());
}

fn expect_to_find_services(loopback: &Loopback) {
    let agents = agents(loopback, 2);
    let api = api(loopback);
    let offer = json!({
        "port": 80, "version": "2.3", "tags": ["primary"], "metadata": { "traefik.enable": "true" }
    });
    put(&agents[1], "/v1/services/web", &offer);
    put(&agents[1], "/v1/tags", &json!({ "zone": "eu-1" }));
    until("both agents and the service are found", || {
        let services = api.get("/v1/catalog/services").json();
        services == json!({ "agent": [], "web": ["primary", "traefik.enable=true"] })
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
        let response = api.get(nothing);
        assert_eq!((response.status, response.body.as_str()), (200, "[]"), "{nothing}");
    }
    for wrong in ["index=x", "wait=10", "passing=maybe", "dc=dc1", "filter=a"] {
        let response = api.get(&format!("/v1/health/service/web?{wrong}"));
        assert_eq!(response.status, 400, "{response:?}");
        assert!(
            response.json()["error"].as_str().is_some_and(|error| error.len() > 20),
            "{response:?}"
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

    // A change to a different service must not wake the blocking query.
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
    let [before, after] =
        [&first, &changed].map(|response| index(response).parse::<u64>().expect("a number"));
    assert!(after > before, "the index must grow");
}

#[test]
#[ignore = "slow: waits for longer than other requests may take"]
fn blocking_query_waits_as_long_as_it_asks() {
    let loopback = Loopback::new();
    let (_agent, api) = agent(&loopback, 1, &[]);
    let first = api.get("/v1/health/service/web");
    let started = Instant::now();
    let same = api.get(&format!("/v1/health/service/web?index={}&wait=28s", index(&first)));
    assert_eq!(same.status, 200);
    assert!(started.elapsed() >= Duration::from_secs(28));
}

#[test]
fn node_is_found_by_its_host_and_has_indexes() {
    let loopback = Loopback::new();
    let (agent, api) = agent(&loopback, 1, &[]);
    put(&agent, "/v1/agent/check/register", &json!({ "Name": "disk", "TTL": "1h" }));
    for name in ["n1@chisme.test", "n1.chisme.test", "n1", "chisme.test"] {
        assert!(api.get(&format!("/v1/health/node/{name}")).body.contains("critical"), "{name}");
    }
    assert_eq!(rows(&api.get("/v1/health/node/other")), 0);
    let node = &api.get("/v1/catalog/nodes").json()[0];
    assert!(node["CreateIndex"].is_u64() && node["ModifyIndex"].is_u64(), "{node}");
}

#[test]
fn blocking_query_returns_when_only_a_check_changes() {
    let loopback = Loopback::new();
    let (agent, _) = agent(&loopback, 1, &[]);
    let api = Api::of(agent.dir());
    let write = |path: &str, body: &str| assert_eq!(api.send("PUT", path, "", body).status, 200);
    let web = json!({ "Name": "web", "Port": 80, "Check": { "TTL": "10m", "Status": "passing" } });
    write("/v1/agent/service/register", &web.to_string());

    for (number, path) in ["service/web", "checks/web", "state/any"].into_iter().enumerate() {
        let path = format!("/v1/health/{path}");
        let first = api.get(&path);
        let started = Instant::now();
        let changed = thread::spawn({
            let (api, path) = (api.clone(), format!("{path}?index={}&wait=20s", index(&first)));
            move || api.get(&path)
        });
        // Give the query time to block. The test also passes if the query arrives later.
        thread::sleep(Duration::from_millis(300));
        let note = format!("heartbeat-{number}");
        write(&format!("/v1/agent/check/pass/service:web?note={note}"), "");

        let changed = changed.join().expect("no panic");
        assert!(started.elapsed() < Duration::from_secs(20), "{path} waited for its timeout");
        assert!(changed.body.contains(&note), "{changed:?}");
        assert_ne!(index(&changed), index(&first), "{path}");
    }
}

/// This test needs a separate loopback address for each agent.
#[cfg(target_os = "linux")]
mod linux {
    use super::expect_to_find_services;
    use crate::harness::Loopback;

    #[test]
    fn consul_client_gets_the_owning_node_address() {
        expect_to_find_services(&Loopback::with_own_addresses());
    }
}

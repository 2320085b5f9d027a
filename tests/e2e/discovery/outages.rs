//! Discovery results while the agent is joining or cut off, and after a member crashes.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use serde_json::json;

use super::fixtures::{health, put, resolve};
use crate::harness::http::{Api, agent};
use crate::harness::{Agent, Loopback, Spec, until};

/// Starts three agents. n1 serves DNS and takes the extra flags in `more`. n2 and n3 each register
/// a `web` instance, with the node's name as its id.
fn cluster(loopback: &Loopback, more: &[&str]) -> (Vec<Agent>, Api) {
    let dns = loopback.dns(1).to_string();
    let (first, api) = agent(loopback, 1, &[&["--dns", &dns], more].concat());
    let mut agents = vec![first];
    for number in [2, 3] {
        let (other, _) = agent(loopback, number, &[]);
        put(&other, &format!("/v1/services/n{number}"), &json!({ "name": "web", "port": 80 }));
        agents.push(other);
    }
    until("both instances pass", || health(&api, "web") == instances(true, true));
    (agents, api)
}

fn instances(n2_passes: bool, n3_passes: bool) -> [(String, bool); 2] {
    [("n2".to_owned(), n2_passes), ("n3".to_owned(), n3_passes)]
}

#[test]
#[ignore = "needs dig"]
fn joining_agent_answers_with_errors() {
    let loopback = Loopback::new();
    let (dns, http) = (loopback.dns(2).to_string(), loopback.http(2).to_string());
    let spec = Spec::named("n2").bind(&loopback.at(2)).seeds(&[&loopback.at(1)]);
    let _joining =
        spec.args(&["--require-seeds", "true", "--dns", &dns, "--http", &http]).start_ready();
    let api = Api::Tcp(http);

    assert_eq!(resolve(loopback.dns(2), "web.service", "A").0, "SERVFAIL");
    for path in [
        "/v1/health/service/web",
        "/v1/health/state/any",
        "/v1/catalog/services",
        "/v1/catalog/service/web",
        "/v1/instances/web",
        "/v1/prometheus",
    ] {
        let answer = api.get(path);
        assert_eq!(answer.status, 503, "{path}: {answer:?}");
    }
    assert_eq!(api.get("/v1/status/leader").json(), "");

    let _seed = agent(&loopback, 1, &[]);
    until("the agent knows that there is no such service", || {
        api.get("/v1/health/service/web").body == "[]"
            && resolve(loopback.dns(2), "web.service", "A").0 == "NXDOMAIN"
    });
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn agent_whose_seeds_have_closed_ports_answers_with_empty_lists_and_says_why() {
    let loopback = Loopback::new();
    let http = loopback.http(2).to_string();
    let spec = Spec::named("n2").bind(&loopback.at(2)).seeds(&[&loopback.at(1)]);
    let begun = Instant::now();
    let agent = spec.args(&["--http", &http]).start_ready();
    let api = Api::Tcp(http);

    until("the agent answers without an error", || api.get("/v1/health/service/web").status != 503);
    assert!(begun.elapsed() >= Duration::from_secs(8), "{:?}", begun.elapsed());
    assert_eq!(api.get("/v1/health/service/web").body, "[]");
    let status = agent.status();
    assert!(status["problems"].to_string().contains(&loopback.at(1)), "{status}");
    agent.expect_log(&["WARN", "no seed answers", &loopback.at(1)]);
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn agent_with_a_silent_seed_offers_only_its_own_instances_until_the_stale_timeout() {
    let loopback = Loopback::new();
    let _sends_no_greeting = TcpListener::bind(loopback.at(1)).expect("the port is free");
    let start = |number: u8, stale_timeout: &str| {
        let spec = Spec::named(&format!("n{number}")).bind(&loopback.at(number));
        spec.seeds(&[&loopback.at(1)]).args(&["--stale-timeout", stale_timeout]).start_ready()
    };
    let (patient, hasty) = (start(2, "1h"), start(3, "10s"));
    let api = Api::of(patient.dir());
    put(&patient, "/v1/services/own", &json!({ "port": 80 }));
    until("the agent offers its instance", || api.get("/v1/health/service/own").status == 200);
    assert_eq!(health(&api, "own"), [("own".to_owned(), true)]);
    for path in ["/v1/health/service/web", "/v1/instances/web", "/v1/catalog/services"] {
        assert_eq!(api.get(path).status, 503, "{path}");
    }
    let status = patient.status();
    assert!(status["problems"].to_string().contains("--stale-timeout"), "{status}");

    until("the time has passed", || Api::of(hasty.dir()).get("/v1/instances/web").body == "[]");
    hasty.run(&["connect", &loopback.at(2)]).expect_success();
    until("a peer has joined", || api.get("/v1/instances/web").body == "[]");
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn last_view_expires_after_the_stale_timeout() {
    let loopback = Loopback::new();
    let (agents, api) = cluster(&loopback, &["--stale-timeout", "1s"]);
    agents[1].freeze();
    agents[2].freeze();
    until("both instances are critical", || health(&api, "web") == instances(false, false));
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn survivor_of_a_pair_offers_only_its_own_instance() {
    let loopback = Loopback::new();
    let (survivor, api) = agent(&loopback, 1, &[]);
    let (peer, _) = agent(&loopback, 2, &[]);
    for (agent, id) in [(&survivor, "own"), (&peer, "other")] {
        let service = json!({ "name": "web", "port": 80, "tags": [id] });
        put(agent, &format!("/v1/services/{id}"), &service);
    }
    until("both instances pass", || health(&api, "web?passing").len() == 2);

    peer.freeze();
    survivor.expect("down", &peer.name);
    assert_eq!(health(&api, "web?passing"), [("own".to_owned(), true)]);
    assert!(health(&api, "web").contains(&("other".to_owned(), false)));
    assert_eq!(health(&api, "web?passing&tag=other"), [("other".to_owned(), true)]);
}

#[test]
fn instances_of_a_crashed_member_stay_listed_as_critical() {
    expect_critical_instance_after_crash(&Loopback::new());
}

fn expect_critical_instance_after_crash(loopback: &Loopback) {
    let (mut agents, api) = cluster(loopback, &[]);
    agents[2].kill();
    agents[0].expect("down", &agents[2].name);
    until("the service is critical", || health(&api, "web") == instances(true, false));
    assert_eq!(health(&api, "web?passing"), [("n2".to_owned(), true)]);
    let targets = api.get("/v1/prometheus/web").body;
    assert!(targets.contains(&format!("{}:80", loopback.ip(3))), "{targets}");

    agents[0].run(&["forget", &agents[2].name]).expect_success();
    until("the service is gone", || health(&api, "web").len() == 1);
}

#[test]
fn critical_instances_are_removed_after_the_down_retention() {
    let loopback = Loopback::new();
    let (mut agents, api) = cluster(&loopback, &["--down-retention", "1s"]);
    agents[2].kill();
    until("the service is gone", || health(&api, "web") == [("n2".to_owned(), true)]);
}

/// These tests need a separate loopback address for each agent.
#[cfg(target_os = "linux")]
mod linux {
    use super::{cluster, expect_critical_instance_after_crash, instances};
    use crate::discovery::fixtures::{health, resolve};
    use crate::harness::{Loopback, until};

    #[test]
    #[ignore = "needs dig"]
    fn cut_off_agent_serves_its_last_view() {
        let loopback = Loopback::with_own_addresses();
        let (agents, api) = cluster(&loopback, &[]);
        agents[0].expect_view(&[&agents[1].name, &agents[2].name]);
        agents[1].freeze();
        agents[2].freeze();
        until("both members are down", || {
            // While only one member is suspect, its instance may be omitted. The list must never be
            // empty, though.
            assert_ne!(health(&api, "web?passing"), [], "all instances were dropped");
            agents[0].view().is_empty()
        });
        assert_eq!(agents[0].status()["health"]["state"], "cut_off");
        assert_eq!(health(&api, "web?passing"), instances(true, true));
        let both = [2, 3].map(|number| loopback.ip(number).to_string());
        assert_eq!(resolve(loopback.dns(1), "web.service", "A").1, both);
    }

    #[test]
    fn address_of_a_crashed_member_stays_a_scrape_target() {
        expect_critical_instance_after_crash(&Loopback::with_own_addresses());
    }
}

//! Services stay available while their agent restarts. The chaos test counts failed requests.

use std::time::Instant;

use serde_json::json;

use super::fixtures::{health, put};
use crate::harness::candidate::Candidate;
use crate::harness::cli::start;
use crate::harness::http::Api;
use crate::harness::pair::Pair;
use crate::harness::{Agent, secs, until};

fn passing(agent: &Agent, service: &str) -> usize {
    health(&Api::of(agent.dir()), &format!("{service}?passing")).len()
}

#[track_caller]
fn expect_no_instance(agent: &Agent, service: &str) {
    let answer = Api::of(agent.dir()).get(&format!("/v1/instances/{service}"));
    assert_eq!((answer.status, answer.body.as_str()), (200, "[]"));
}

/// Returns a pair whose first agent has the only instance of `web`.
fn pair_with_web() -> Pair {
    let pair = Pair::new(&[]);
    put(&pair.agents[0], "/v1/services/web", &json!({ "port": 80 }));
    until("the other agent offers the instance", || passing(&pair.agents[1], "web") == 1);
    pair
}

/// The test retries if the machine is so slow that the instance may have gone rightly.
#[test]
fn only_instance_is_still_offered_after_its_agent_has_left_or_crashed() {
    for (stop, event) in [(Agent::leave as fn(&mut Agent), "left"), (Agent::kill, "down")] {
        until(&format!("the instance is seen after {event}"), || {
            let mut pair = pair_with_web();
            let [host, caller] = &mut pair.agents;
            let stopped = Instant::now();
            stop(host);
            caller.expect(event, &host.name);
            if passing(caller, "web") == 1 {
                return true;
            }
            assert!(stopped.elapsed() > secs(5), "gone too soon after {event}");
            false
        });
    }
}

#[test]
fn instance_goes_at_once_if_its_agent_leaves_for_good() {
    let pair = pair_with_web();
    let [host, caller] = &pair.agents;
    host.run(&["leave"]).expect_success();
    caller.expect("left", &host.name);
    expect_no_instance(caller, "web");
}

#[test]
fn instance_of_a_leader_goes_with_its_agent() {
    let mut pair = pair_with_web();
    let [host, caller] = &mut pair.agents;
    let request = json!({ "max_candidates": 3, "service": "job" });
    let _candidate = Candidate::connect(host, &request).expect("the agent accepts the candidate");
    put(host, "/v1/services/job", &json!({ "port": 81, "ttl": "1h" }));
    until("the other agent offers the instance", || passing(caller, "job") == 1);
    host.kill();
    caller.expect("down", &host.name);
    expect_no_instance(caller, "job");

    let host = host.spec().start_ready();
    host.run(&["wait", "--service", "web", "--local"]).expect_success();
    expect_no_instance(&host, "job");
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn watch_sees_the_instance_go_if_its_agent_does_not_return() {
    let mut pair = pair_with_web();
    let watch = start(pair.dir(1), &["instances", "web", "--watch", "--json"]);
    watch.expect(r#""port":80"#);
    pair.agents[0].leave();
    until("the list is empty", || watch.lines().last().is_some_and(|line| line == "[]"));
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn restarted_survivor_offers_its_own_instances_before_it_is_ready() {
    let mut pair = pair_with_web();
    let [survivor, peer] = &mut pair.agents;
    peer.kill();
    survivor.expect("down", &peer.name);
    survivor.leave();
    let restarted = Instant::now();
    let survivor = survivor.spec().start_ready();

    until("the survivor offers its instance", || passing(&survivor, "web") == 1);
    assert!(restarted.elapsed() >= secs(8), "its former peers had no time to find it");
    let api = Api::of(survivor.dir());
    for path in ["/v1/health/service/db", "/v1/catalog/services", "/v1/leaders", "/ready"] {
        assert_eq!(api.get(path).status, 503, "{path}");
    }
}

//! A candidacy is one open connection, and monitoring shows its election.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::harness::candidate::Candidate;
use crate::harness::http::{Api, agent};
use crate::harness::wait::{holds_for, secs};
use crate::harness::{Agent, Loopback, until};

const READY: &str = "/ready?candidate=job";

#[test]
#[ignore = "slow: waits for two leases"]
fn silent_candidate_votes_until_its_connection_closes() {
    let loopback = Loopback::new();
    let (first, api) = agent(&loopback, 1, &[]);
    let (second, _) = agent(&loopback, 2, &[]);
    let request = json!({ "max_candidates": 3 });
    let silent = Candidate::connect(&first, &request).expect("valid");
    let mut other = Candidate::connect(&second, &request).expect("valid");
    until("the candidate can vote", || api.get(READY).status == 200);
    holds_for("it keeps its vote", secs(3), || api.get(READY).status == 200);
    other.elected();
    until("the gauges show it", || {
        let metrics = Api::of(second.dir()).get("/metrics").body;
        other.elected();
        metrics.contains("chisme_job_leading{election=\"job\"} 1\n")
            && metrics.contains("chisme_job_spare_votes{election=\"job\"} 0\n")
    });

    drop(silent);
    until("the leader is deposed", || {
        other.send(&json!({ "action": "campaign" }))["role"] == "deposed"
    });
    assert!(api.get(READY).body.contains("has no candidate"));
}

#[test]
fn candidacy_needs_exactly_one_valid_mode() {
    let loopback = Loopback::new();
    let (agent, _) = agent(&loopback, 1, &[]);
    for request in [
        json!({}),
        json!({ "max_candidates": 1 }),
        json!({ "max_candidates": 3, "allow_split_brain": true }),
    ] {
        let refusal = Candidate::connect(&agent, &request).err().expect("refused");
        assert!(refusal.contains("allow_split_brain"), "{refusal}");
    }
}

#[test]
#[ignore = "slow: waits for a long lease"]
fn neither_a_closed_connection_nor_a_leaving_agent_shortens_a_term() {
    for closes in [true, false] {
        let loopback = Loopback::new();
        let mut agents: Vec<Agent> = (1..=3).map(|n| agent(&loopback, n, &[]).0).collect();
        let request = json!({ "max_candidates": 3, "lease": "6s" });
        let [mut old, mut new, _witness] =
            [0, 1, 2].map(|n| Candidate::connect(&agents[n], &request).expect("valid"));
        old.elected();
        let asked = Instant::now();
        let role = old.elected();
        let times = ["time_left_ms", "stop_time_ms"].map(|key| role[key].as_u64().expect("a time"));
        if closes {
            drop(old);
        }
        agents[0].leave();
        new.elected();
        assert!(asked.elapsed() >= Duration::from_millis(times.iter().sum()));
    }
}

#[test]
fn job_without_a_majority_is_reported() {
    let loopback = Loopback::new();
    let (agent, api) = agent(&loopback, 1, &[]);
    let candidate =
        Candidate::connect(&agent, &json!({ "max_candidates": 10, "lease": "1s" })).expect("valid");
    assert!(agent.run(&["status"]).stdout.contains("the job job: a majority needs 6"));
    agent.expect_log(&["a majority needs 6"]);
    until("a gauge shows it", || {
        api.get("/metrics").body.contains("chisme_job_spare_votes{election=\"job\"} -5\n")
    });
    drop(candidate);
    until("the gauges are gone", || !api.get("/metrics").body.contains("chisme_job_"));
}

#[test]
fn candidacy_needs_the_unix_socket_and_a_free_job() {
    let loopback = Loopback::new();
    let (agent, api) = agent(&loopback, 1, &["--http-write", "true"]);
    let request = json!({ "max_candidates": 3, "lease": "60s" });
    let body = request.to_string();
    assert_eq!(
        api.send("POST", "/v1/leaders/job", "Upgrade: chisme-candidacy\r\n", &body).status,
        403
    );
    assert_eq!(Api::of(agent.dir()).send("POST", "/v1/leaders/job", "", &body).status, 426);

    let mut first = Candidate::connect(&agent, &request).expect("valid");
    assert_eq!(api.get(READY).status, 503, "a new candidate cannot vote");
    assert!(Candidate::connect(&agent, &request).is_err_and(|why| why.contains("already")));
    assert_eq!(first.send(&json!({ "action": "dance" }))["role"], "refused");
    Candidate::connect(&agent, &request).expect("the job is free again");
}

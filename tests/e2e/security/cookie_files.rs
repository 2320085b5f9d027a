//! Cookie files with temporarily wrong content, and replacing a leaked cookie.

use std::fs;

use rustix::process::Signal;

use super::fixtures::RotatingAgents;
use crate::harness::{Agent, Spec, until, write_private as write};

/// Returns whether the first agent responds to a new node that uses `cookie`.
fn authenticates(cluster: &RotatingAgents, cookie: &str) -> bool {
    let stranger = Spec::named("stranger").cookie(cookie).bind(&cluster.loopback.at(9));
    let mut stranger = stranger.no_seeds().start_ready();
    stranger.run(&["connect", &cluster.loopback.at(1)]);
    let is_answered = stranger.counter("datagrams_received") > 0;
    stranger.kill();
    is_answered
}

fn roles(agent: &Agent) -> Vec<String> {
    let status = agent.status();
    let keys = status["keys"].as_array().expect("a list");
    keys.iter().map(|key| key["role"].as_str().expect("a string").to_owned()).collect()
}

fn has_problem(agent: &Agent, text: &str) -> bool {
    agent.status()["problems"].to_string().contains(text)
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn placeholder_never_replaces_a_generated_cookie() {
    let cluster = RotatingAgents::start();
    let first = &cluster.agents[0];
    for placeholder in ["null", "changeme", &"0d".repeat(16)] {
        write(&cluster.file(1), placeholder);
        until("the agent reports the problem", || has_problem(first, "not 64 hexadecimal digits"));
        // Also send SIGHUP, as a templating tool would after rewriting the file.
        let failed = first.log().matches("reload failed").count();
        first.signal(Signal::HUP);
        until("the reload fails", || first.log().matches("reload failed").count() > failed);
        assert!(!authenticates(&cluster, placeholder), "{placeholder}");

        write(&cluster.file(1), &"0d".repeat(32));
        until("only the failed reload remains", || {
            first.status()["problems"].to_string().matches("cookie file").count() == 1
        });
        first.run(&["reload"]).expect_success();
        assert!(!has_problem(first, "cookie file"));
    }
    assert_eq!(roles(first), ["primary"]);
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn cookie_that_never_became_primary_is_withdrawn_with_its_file() {
    let cluster = RotatingAgents::start();
    let first = &cluster.agents[0];
    let foreign = "e3".repeat(32);
    for next_content in ["0d".repeat(32), "null".to_owned(), String::new()] {
        write(&cluster.file(1), &foreign);
        until("the agent accepts the new cookie", || roles(first) == ["primary", "configured"]);
        write(&cluster.file(1), &next_content);
        until("the agent withdraws the cookie", || roles(first) == ["primary"]);
    }
    assert!(!authenticates(&cluster, &foreign));
    write(&cluster.file(1), &foreign);
    until("the agent accepts the cookie again", || roles(first).len() == 2);
    until("the cookie authenticates", || authenticates(&cluster, &foreign));
}

#[test]
fn initial_placeholder_cookie_is_withdrawn_unless_a_peer_has_used_it() {
    let mut cluster = RotatingAgents::start();
    cluster.agents[0].leave();
    for is_used in [false, true] {
        write(&cluster.file(1), "null");
        // Make the agent dial itself, which must not count as a use of the placeholder cookie.
        let mut restarted = cluster.spec(1).start_ready();
        restarted.run(&["connect", &cluster.loopback.at(1)]);
        if is_used {
            until("a stranger gets an answer", || authenticates(&cluster, "null"));
        }
        write(&cluster.file(1), &"0d".repeat(32));
        restarted.signal(Signal::HUP);
        restarted.expect_log(&["reloaded the cookies"]);
        assert_eq!(roles(&restarted).len(), 1 + usize::from(is_used));
        restarted.kill();
    }
}

#[test]
fn accepted_cookie_follows_its_file() {
    let mut cluster = RotatingAgents::start();
    let file = cluster.dir.path().join("accepted");
    write(&file, &"e3".repeat(32));
    cluster.agents[0].leave();
    let accept = ["--accept-cookie-file", file.to_str().expect("valid UTF-8")];
    cluster.agents[0] = cluster.spec(1).args(&accept).start_ready();
    let first = &cluster.agents[0];

    write(&file, "null");
    until("the agent reports the problem", || has_problem(first, "not accepting a cookie"));
    assert_eq!(roles(first), ["primary"]);
    write(&file, &"e4".repeat(32));
    until("the agent accepts the repaired file", || roles(first) == ["primary", "configured"]);
    fs::remove_file(&file).expect("remove the file");
    until("the agent withdraws the cookie", || roles(first) == ["primary"]);
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn status_names_the_members_that_still_send_with_a_replaced_cookie() {
    let mut cluster = RotatingAgents::start();
    let new = cluster.dir.path().join("new");
    write(&new, &"e3".repeat(32));
    cluster.agents[2].leave();
    let accept = ["--accept-cookie-file", new.to_str().expect("valid UTF-8")];
    cluster.agents[2] = cluster.spec(3).args(&accept).start_ready();
    until("n3 is back", || cluster.agents.iter().all(|agent| agent.view().len() == 2));

    write(&cluster.file(1), &"e3".repeat(32));
    let first = &cluster.agents[0];
    until("n1 names n2", || has_problem(first, "only the old cookie: n2@chisme.test ("));
    write(&cluster.file(2), &"e3".repeat(32));
    until("n1 names n3", || has_problem(first, "still send with it: n3@chisme.test ("));
    write(&cluster.file(3), &"e3".repeat(32));
    until("the problem has ended", || !has_problem(first, "cookie"));
}

#[test]
fn leaked_cookie_is_replaced_as_the_guide_says() {
    let cluster = RotatingAgents::start();
    let new = cluster.dir.path().join("new");
    write(&new, &"e3".repeat(32));
    for host in 1..=3 {
        write(&cluster.file(host), &"e3".repeat(32));
    }
    let has_switched = |agent: &Agent| roles(agent) == ["primary", "retired"];
    until("all agents have switched cookies", || cluster.agents.iter().all(has_switched));
    let first = &cluster.agents[0];
    first.run(&["keys", "revoke", "--others"]).expect_refused(&["--cookie-file"]);
    let keep = new.to_str().expect("valid UTF-8");
    first.run(&["keys", "revoke", "--others", "--cookie-file", keep]).expect_success();
    assert!(cluster.agents.iter().all(|agent| roles(agent) == ["primary"]));
}

/// The third agent plays an attacker, who rotates the key before the operator's new cookie is in
/// use.
#[test]
#[ignore = "slow: waits for real timeouts"]
fn revocation_fails_if_an_attacker_rotated_the_key_first() {
    let cluster = RotatingAgents::start();
    let [first, second, thief] = cluster.agents.as_slice() else { panic!("three agents") };
    let (new, stolen) = (cluster.dir.path().join("new"), cluster.dir.path().join("stolen"));
    let operators = "e3".repeat(32);
    write(&new, &operators);
    write(&stolen, &"ee".repeat(32));
    for (host, agent) in [(1, first), (2, second)] {
        write(&cluster.file(host), &operators);
        until("the agent accepts the new cookie", || roles(agent).len() == 2);
    }
    thief
        .run(&["keys", "rotate", "--cookie-file", stolen.to_str().expect("valid UTF-8")])
        .expect_success();

    let keep = new.to_str().expect("valid UTF-8");
    let failed = first.run(&["keys", "revoke", "--others", "--cookie-file", keep]);
    assert!(failed.status == Some(1) && failed.stderr.contains("a different key"), "{failed}");
    until("the agent reports the revocation", || has_problem(first, "revoked the new cookie"));
    first.signal(Signal::HUP);
    first.expect_log(&["reload failed"]);
    write(&stolen, &"ef".repeat(32));
    thief
        .run(&["keys", "rotate", "--cookie-file", stolen.to_str().expect("valid UTF-8")])
        .expect_success();
    // The files must still hold the operator's cookie so that a restart locks the attacker out.
    for host in [1, 2] {
        assert_eq!(fs::read_to_string(cluster.file(host)).expect("read the file"), operators);
    }
}

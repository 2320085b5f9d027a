//! An agent is ready when it has joined, or when it has evidence that it is the first node.

use crate::harness::http::Api;
use crate::harness::{Agent, Loopback, Spec, secs, until, whenever_until};

/// Returns whether the agent is ready, and why.
fn readiness(agent: &Agent) -> (bool, String) {
    let answer = Api::of(agent.dir()).get("/ready");
    (answer.status == 200, answer.json()["reason"].as_str().expect("a reason").to_owned())
}

#[test]
fn agent_with_silent_seeds_is_first_unless_it_requires_them() {
    let loopback = Loopback::new();
    let spec = |host| Spec::named(&format!("n{host}")).bind(&loopback.at(host));
    let seed = loopback.at(9);
    let strict = spec(1).seeds(&[&seed]).args(&["--require-seeds", "true"]).start_ready();
    let lenient = spec(2).seeds(&[&seed]).start_ready();
    until("the lenient agent is ready", || readiness(&lenient).0);
    whenever_until("the strict agent is not ready", secs(3), || !readiness(&strict).0);
    assert!(readiness(&strict).1.contains("none of them has answered"));

    let _seed = spec(9).seeds(&[&loopback.at(1)]).start_ready();
    until("the strict agent has joined", || readiness(&strict).0);
}

#[test]
fn agent_with_another_cookie_is_not_ready_and_says_why() {
    let loopback = Loopback::new();
    let _seed = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let spec = Spec::named("n2").cookie("another cookie").seeds(&[&loopback.at(1)]);
    let stranger = spec.bind(&loopback.at(2)).start_ready();
    until("it names the cookie", || {
        let (is_ready, reason) = readiness(&stranger);
        assert!(!is_ready, "{reason}");
        reason.contains("check the cookie")
    });
    assert!(stranger.run(&["status"]).expect_success().contains("accepts TCP but does not answer"));
}

/// Otherwise one broken pod of a rollout would take the only working pod out of service.
#[test]
fn founder_stays_ready_when_a_stranger_appears_among_its_seeds() {
    let loopback = Loopback::new();
    let dir = tempfile::tempdir().expect("made");
    let config = dir.path().join("agent.toml");
    let own = loopback.at(1);
    std::fs::write(&config, format!("connect = ['{own}']\n")).expect("written");
    let arguments = ["--require-seeds", "true", "--config", config.to_str().expect("text")];
    let founder = Spec::named("n1").bind(&own).args(&arguments).start_ready();
    until("it is ready", || readiness(&founder).0);

    std::fs::write(&config, format!("connect = ['{own}', '{}']\n", loopback.at(2)))
        .expect("written");
    founder.signal(rustix::process::Signal::HUP);
    until("it knows both seeds", || founder.status()["seeds"][1]["last"] == "found");
    whenever_until("it stays ready", secs(1), || readiness(&founder).0);
}

/// This test needs network namespaces.
#[cfg(target_os = "linux")]
mod linux {
    use crate::harness::{Net, Spec};

    #[test]
    fn newcomer_finds_a_seed_that_has_moved_to_the_next_port() {
        let Some(net) = Net::build(2) else { return };
        let spec = |name, host| Spec::named(name).on(net.host(host)).seeds(&["10.77.0.1"]);
        let mut old = spec("old", 1).start_ready();
        let new = spec("new", 1).start_ready();
        new.expect_log(&["port 4747 is taken, so this node listens on 4748"]);
        old.leave();
        spec("newcomer", 2).start_ready().expect_view(&[&new.name]);
    }
}

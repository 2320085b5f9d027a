//! Membership tolerates wall-clock skew.

use std::path::Path;

use crate::harness::{Agent, Loopback, Spec, holds_for, secs, until};

/// Shifts the agent's wall clock by the offset `by`.
fn with_clock_offset(spec: Spec, by: &str) -> Spec {
    let spec = spec.env("LD_PRELOAD", &find_libfaketime());
    spec.env("FAKETIME", by).env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
}

fn find_libfaketime() -> String {
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    for folder in [&multiarch, "/usr/lib", "/usr/lib64", "/usr/local/lib"] {
        let library = format!("{folder}/faketime/libfaketime.so.1");
        if Path::new(&library).exists() {
            return library;
        }
    }
    panic!("this test needs libfaketime, which is not installed");
}

#[test]
#[ignore = "needs libfaketime"]
fn node_rejoins_after_clock_was_set_back() {
    let loopback = Loopback::new();
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
    let back = with_clock_offset(two.clone(), "-1d");

    let mut before = two.start_ready();
    one.expect_view(&[&before.name]);
    before.kill();
    let after = back.start_ready();
    after.expect_view(&[&one.name]);
    expect_clock_in(&after, "a day ago");
    one.expect_view(&[&after.name]);
    holds_for("the new process stays up", secs(12), || {
        one.view().contains(&after.name) && after.view().contains(&one.name)
    });
}

/// A peer that has not seen the old process cannot correct the session. If another peer did so
/// later, the first would report a second restart.
#[test]
#[ignore = "needs libfaketime"]
fn agent_starts_above_its_previous_session_after_clock_was_set_back() {
    let loopback = Loopback::new();
    let dir = tempfile::tempdir().expect("create a temp dir");
    let runtime_dir = dir.path().join("run");
    let spec = Spec::named("n1").no_seeds().bind(&loopback.at(1)).runtime_dir(&runtime_dir);
    let mut before = spec.start_ready();
    let mut peer = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
    let old_session = session(&before);
    until("the session is saved", || {
        let files = std::fs::read_dir(&runtime_dir).expect("list the directory").flatten();
        let mut texts = files.filter_map(|file| std::fs::read_to_string(file.path()).ok());
        texts.any(|text| text == old_session.to_string())
    });
    before.kill();
    peer.kill();
    let after = with_clock_offset(spec, "-1d").start_ready();
    expect_clock_in(&after, "yesterday");
    assert!(session(&after) > old_session);
}

fn session(agent: &Agent) -> u64 {
    let status = agent.status();
    u64::from_str_radix(status["session"].as_str().expect("a session"), 16).expect("hexadecimal")
}

#[test]
#[ignore = "needs libfaketime"]
fn clock_off_by_year_has_no_effect() {
    let loopback = Loopback::new();
    let now = Spec::named("now").no_seeds().bind(&loopback.at(1)).start_ready();
    let spec = |name, host| Spec::named(name).seeds(&[&loopback.at(1)]).bind(&loopback.at(host));
    let past = with_clock_offset(spec("past", 2), "-365d");
    let future = with_clock_offset(spec("future", 3), "+365d");
    let (past, future) = (past.start_ready(), future.start_ready());
    now.expect_view(&[&past.name, &future.name]);
    past.expect_view(&[&now.name, &future.name]);
    future.expect_view(&[&now.name, &past.name]);
    holds_for("nobody is ever down", secs(10), || {
        [&now, &past, &future].iter().all(|agent| agent.view().len() == 2)
    });
    expect_clock_in(&past, "last year");
    let mut future = future;
    future.leave();
    now.expect("left", &future.name);
    past.expect("left", &future.name);
}

/// The agent's clock is a day behind the CLI's, as if it had been stepped after the agent started.
#[test]
#[ignore = "needs libfaketime"]
fn key_change_expects_restarting_member_after_clock_step() {
    let loopback = Loopback::new();
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let one = with_clock_offset(one, "-1d");
    let one = one.start_ready();
    expect_clock_in(&one, "yesterday");
    let mut two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
    one.expect_view(&[&two.name]);
    two.expect_view(&[&one.name]);
    two.leave();
    one.expect("left", &two.name);

    let key = one.status()["keys"][0]["key"].as_str().expect("an id").to_owned();
    let run = one.run(&["keys", "revoke", &key]);
    assert_eq!(run.status, Some(1), "{run}");
    assert!(run.stderr.contains(&two.name), "{run}");
}

/// Asserts that the agent's clock is in the past, which proves that libfaketime took effect.
#[track_caller]
fn expect_clock_in(agent: &Agent, when: &str) {
    let now =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
    let line = agent.changes().into_iter().next().expect("the agent is ready");
    assert!(u128::from(line.t) + 3_600_000_000_000 < now.as_nanos(), "{agent:?} is not in {when}");
}

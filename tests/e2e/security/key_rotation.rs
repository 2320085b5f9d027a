//! Key rotation, both node by node through cookie files and cluster-wide with `chisme keys`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::fixtures::RotatingAgents;
use crate::harness::cli::CHISME;
use crate::harness::http::Api;
use crate::harness::pause::run_with_pause;
use crate::harness::run::clean;
use crate::harness::{Agent, Loopback, Run, Spec, chisme, temp_dir, until, write_private as write};

/// Three agents initially send with the old cookie and accept both the old and the new one. They
/// then switch to the new cookie one at a time.
#[test]
#[ignore = "slow: waits for real timeouts"]
fn old_cookie_is_accepted_until_it_is_revoked() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let file = |name: &str| dir.path().join(name).to_str().expect("valid UTF-8").to_owned();
    write(Path::new(&file("old")), &"0d".repeat(32));
    write(Path::new(&file("new")), &"e3".repeat(32));
    let configure = |host: u8, cookie: &str, accepted: &str| {
        let (cookie, bind) = (file(cookie), loopback.at(host));
        let text = format!("cookie_file = '{cookie}'\n{accepted}bind = ['{bind}']\n");
        write(Path::new(&file(&format!("n{host}.toml"))), &text);
    };
    let accept_new = format!("accept_cookie_file = '{}'\n", file("new"));
    let agents = [1, 2, 3].map(|host| {
        configure(host, "old", &accept_new);
        let name = format!("n{host}@chisme.test");
        let config = file(&format!("n{host}.toml"));
        let spec = Spec::plain(&name).args(&["--name", &name, "--config", &config]);
        if host == 1 { spec.no_seeds() } else { spec.seeds(&[&loopback.at(1)]) }.start_ready()
    });
    until("the agents see each other", || agents.iter().all(|agent| agent.view().len() == 2));
    let keys = |agent: &Agent| agent.status()["keys"].as_array().expect("a list").clone();
    let first = &agents[0];
    let old = keys(first)[0]["key"].as_str().expect("an id").to_owned();

    configure(1, "new", &accept_new);
    first.signal(Signal::HUP);
    until("the new cookie seals", || keys(first)[0]["key"] != old.as_str());
    // Remove `accept_cookie_file` because the new cookie is now primary. The old cookie must still
    // be accepted.
    configure(1, "new", "");
    let reloads = || first.log().matches("reload: reloaded the cookies").count();
    first.signal(Signal::HUP);
    until("the configuration is read again", || reloads() == 2);
    let listed = first.run(&["keys"]).expect_success();
    let known = format!("{old}  2 of 3 members send with it, 3 accept it (an earlier cookie file");
    assert!(listed.contains(&known), "{listed}");
    agents[1].run(&["ping", &first.name]).expect_success();
    first.run(&["ping", &agents[1].name]).expect_success();

    let still_used = format!("n2@chisme.test still sends with key {old}");
    for (wrong, why) in [
        (old.as_str(), still_used.as_str()),
        ("00000000", "no member accepts key 00000000"),
        ("secret", "8 hexadecimal digits"),
    ] {
        first.run(&["keys", "revoke", wrong]).expect_refused(&[why]);
    }
    let new = file("new");
    let others = ["keys", "revoke", "--others", "--cookie-file", &new, "--without-missing"];
    let refused = first.run(&others);
    let why = "still send with a different key: n2@chisme.test n3@chisme.test";
    assert!(refused.status == Some(1) && refused.stderr.contains(why), "{refused}");
    for host in [2, 3] {
        configure(host, "new", "");
        agents[usize::from(host) - 1].signal(Signal::HUP);
    }
    until("all seal with the new cookie", || {
        agents.iter().all(|agent| keys(agent)[0]["key"] != old.as_str())
    });
    first.run(&["keys", "revoke", &old]).expect_success();
    assert!(agents.iter().all(|agent| keys(agent).len() == 1));
    let again = ["keys", "rotate", "--cookie-file", &file("old")];
    first.run(&again).expect_refused(&[&old, "was revoked"]);

    let [first, second, mut third] = agents;
    third.kill();
    until("the crash is seen", || first.view().len() == 1);
    write(Path::new(&file("last")), &"77".repeat(32));
    let refused = first.run(&others[..5]);
    assert!(
        refused.stderr.contains("may only be partitioned or restarting: n3@chisme.test"),
        "{refused}"
    );
    first.run(&others).expect_success();
    let rotate = ["keys", "rotate", "--cookie-file", &file("last"), "--without-missing"];
    let printed = first.run(&rotate).expect_success();
    assert!(printed.contains("need the new cookie to rejoin: n3@chisme.test"), "{printed}");
    let (last, _) = printed.split_once(':').expect("a key");
    assert!([&first, &second].iter().all(|agent| keys(agent).len() == 1));
    // The agent must keep accepting the old key for a while after switching to the new one.
    // Otherwise, it would reject peers that have not switched yet.
    second.expect_log(&[&format!("seals={last} keys=1")]);
    let log = second.log();
    let step = |keys: usize| log.rfind(&format!("seals={last} keys={keys}"));
    assert!(step(2).is_some() && step(2) < step(1), "{log}");
}

fn revoke_others(keep: &Path) -> [&str; 5] {
    ["keys", "revoke", "--others", "--cookie-file", keep.to_str().expect("valid UTF-8")]
}

/// Mimics Kubernetes updating a mounted Secret one pod at a time.
#[test]
fn changed_cookie_files_are_used_once_all_agents_have_them() {
    let rotating = RotatingAgents::start();
    let keys = |agent: &Agent| agent.status()["keys"].as_array().expect("a list").clone();
    let old = keys(&rotating.agents[0])[0]["key"].clone();
    for (host, agent) in (1..).zip(&rotating.agents) {
        assert!(rotating.agents.iter().all(|agent| keys(agent)[0]["key"] == old));
        write(&rotating.file(host), &"e3".repeat(32));
        until("the agent accepts the new cookie", || keys(agent).len() == 2);
    }
    for agent in &rotating.agents {
        until("the agent seals with the new cookie", || keys(agent)[0]["key"] != old);
        assert!(!agent.log().contains("failed authentication"), "{}", agent.log());
    }
}

#[test]
fn one_command_changes_the_cookie_of_all_agents() {
    let mut rotating = RotatingAgents::start();
    rotating.agents[2].leave();
    let printed = rotating.agents[0].run(&["keys", "rotate", "--without-missing"]).expect_success();
    for step in ["accept the new key", "send with the new key", "reject all other keys"] {
        assert!(printed.contains(&format!("all 2 members {step}")), "{printed}");
    }
    assert!(printed.contains("need the new cookie to rejoin: n3@chisme.test"), "{printed}");
    let saved = |host| fs::read_to_string(rotating.file(host)).expect("read the file");
    assert!(saved(1) != "0d".repeat(32) && saved(1) == saved(2));

    write(&rotating.file(1), &"0d".repeat(32));
    rotating.agents[0].signal(Signal::HUP);
    rotating.agents[0].expect_log(&["the cookie was revoked"]);
    fs::copy(rotating.file(2), rotating.file(1)).expect("copy the file");
    // A restarted agent rejoins with the cookie that it saved.
    rotating.agents[1].kill();
    let restarted = rotating.spec(2).start_ready();
    restarted.expect_view(&["n1@chisme.test"]);

    let late = rotating.spec(3).start_ready();
    let peer = rotating.loopback.at(1);
    until("the agent with the old cookie is told why it cannot join", || {
        let refused = late.run(&["connect", &peer]);
        refused.status == Some(1) && refused.stderr.contains("this cookie was revoked")
    });
    drop(late);
    fs::copy(rotating.file(1), rotating.file(3)).expect("copy the file");
    rotating.spec(3).start_ready().expect_view(&["n1@chisme.test", "n2@chisme.test"]);
}

/// Rotation updates `~/.chisme.cookie` without any flags, but never overwrites `~/.erlang.cookie`.
#[test]
fn default_cookie_file_gets_the_new_cookie() {
    let (loopback, home) = (Loopback::new(), temp_dir());
    let start = |host: u8, flags: &[&str]| {
        let name = format!("n{host}@chisme.test");
        let spec = Spec::plain(&name).args(&["--name", &name]).no_seeds().bind(&loopback.at(host));
        let spec = spec.args(flags);
        spec.env("HOME", home.path().to_str().expect("valid UTF-8")).start_ready()
    };
    let old = "0d".repeat(32);
    let erlang = home.path().join(".erlang.cookie");
    write(&erlang, &old);
    let named = ["--cookie-file", erlang.to_str().expect("valid UTF-8")];
    let refused = start(1, &named).run(&["keys", "rotate"]);
    assert!(refused.stderr.contains("keys rotate --cookie-file new-cookie"), "{refused}");
    assert_eq!(fs::read_to_string(&erlang).expect("read the file"), old);

    let file = home.path().join(".chisme.cookie");
    write(&file, &old);
    start(2, &[]).run(&["keys", "rotate"]).expect_success();
    assert_ne!(fs::read_to_string(&file).expect("read the file"), old);
}

#[test]
fn key_changes_wait_for_a_member_that_is_restarting() {
    let mut rotating = RotatingAgents::start();
    rotating.agents[2].leave();
    rotating.agents[0].expect_view(&["n2@chisme.test"]);
    let failed = rotating.agents[0].run(&["keys", "rotate", "--timeout", "1s"]);
    assert!(failed.status == Some(1) && failed.stderr.contains("missing: n3"), "{failed}");
    assert!(failed.stderr.contains("the old key stays in use"), "{failed}");
    let failed = rotating.agents[0].run(&revoke_others(&rotating.file(1)));
    assert!(failed.status == Some(1) && failed.stderr.contains("restarting: n3"), "{failed}");
    rotating.spec(3).start_ready().expect_view(&["n1@chisme.test", "n2@chisme.test"]);
}

/// The unit test `member_that_left_long_ago_is_not_expected` checks the exact end of the minute.
#[test]
#[ignore = "slow: waits for real timeouts"]
fn member_that_has_left_blocks_key_changes_for_one_minute() {
    let mut rotating = RotatingAgents::start();
    rotating.agents[2].leave();
    let first = &rotating.agents[0];
    first.expect_view(&["n2@chisme.test"]);
    let after_the_leave = Instant::now();
    let keep = rotating.file(1);

    let early = first.run(&revoke_others(&keep));
    assert!(early.status == Some(1) && early.stderr.contains("restarting: n3"), "{early}");
    // The command reads the agent's clock in whole seconds.
    thread::sleep(Duration::from_secs(61).saturating_sub(after_the_leave.elapsed()));
    first.run(&revoke_others(&keep)).expect_success();
}

#[test]
fn member_that_returns_during_a_rotation_gets_the_new_cookie() {
    let mut rotating = RotatingAgents::start();
    rotating.agents[2].leave();
    let mut restarted = None;
    let rotated = run_with_pause(&rotating.agents[0], &["keys", "rotate"], "\"accept\"", || {
        restarted = Some(rotating.spec(3).start_ready());
    });
    assert!(rotated.expect_success().contains("all 3 members reject all other keys"));
    let saved = |host| fs::read_to_string(rotating.file(host)).expect("read the file");
    assert_eq!(saved(3), saved(1));
}

/// A member does not save the new key until it switches to it, so the key is lost if the member
/// restarts before the switch.
#[test]
fn rotation_fails_if_a_restart_locks_a_member_out() {
    let mut rotating = RotatingAgents::start();
    let mut third = rotating.agents.remove(2);
    let first = &rotating.agents[0];
    let failed = run_with_pause(first, &["keys", "rotate", "--timeout", "1s"], "\"seal\"", || {
        third.leave();
    });
    assert_eq!(failed.status, Some(1), "{failed}");
    for part in ["send with the new key; missing: n3", "locked out", "chisme keys revoke --others"]
    {
        assert!(failed.stderr.contains(part), "{failed}");
    }

    // Follow the advice in the error message and check that the member can then rejoin.
    fs::copy(rotating.file(1), rotating.file(3)).expect("copy the file");
    let _restarted = rotating.spec(3).start_ready();
    first.expect_view(&["n2@chisme.test", "n3@chisme.test"]);
    first.run(&revoke_others(&rotating.file(1))).expect_success();
}

/// n3 misses the switch to the new key. It then starts another rotation while still sending with
/// the old key, which its peers have retired.
#[test]
#[ignore = "slow: waits for real timeouts"]
fn member_that_missed_the_switch_can_complete_the_rotation() {
    let rotating = RotatingAgents::start();
    let [first, _, third] = rotating.agents.as_slice() else { panic!("three agents") };
    let block = |addrs: &[String]| {
        let body = serde_json::json!({ "addrs": addrs }).to_string();
        assert_eq!(Api::of(third.dir()).send("POST", "/v1/block", "", &body).status, 200);
    };
    let failed = run_with_pause(first, &["keys", "rotate", "--timeout", "1s"], "\"seal\"", || {
        block(&[rotating.loopback.at(1), rotating.loopback.at(2)]);
    });
    assert!(failed.stderr.contains("send with the new key; missing: n3"), "{failed}");
    block(&[]);
    until("the agent is back", || rotating.agents.iter().all(|agent| agent.status()["up"] == 3));

    let rotated = third.run(&["keys", "rotate"]);
    assert!(rotated.stderr.contains("interrupted rotation"), "{rotated}");
    assert!(rotated.expect_success().contains("all 3 members reject all other keys"));
}

#[test]
fn rotation_fails_if_a_member_crashes_before_the_last_step() {
    let mut rotating = RotatingAgents::start();
    let mut third = rotating.agents.remove(2);
    let first = &rotating.agents[0];
    let failed = run_with_pause(first, &["keys", "rotate", "--timeout", "1s"], "\"only\"", || {
        third.kill();
        first.expect_view(&["n2@chisme.test"]);
    });
    assert!(failed.status == Some(1) && failed.stderr.contains("missing: n3"), "{failed}");
}

#[test]
fn rotation_fails_if_a_member_joins_and_leaves_between_two_steps() {
    let rotating = RotatingAgents::start();
    let first = &rotating.agents[0];
    write(&rotating.file(4), &"0d".repeat(32));
    let failed = run_with_pause(first, &["keys", "rotate", "--timeout", "1s"], "\"seal\"", || {
        let mut fourth = rotating.spec(4).start_ready();
        first.expect("up", &fourth.name);
        fourth.leave();
    });
    assert!(failed.status == Some(1) && failed.stderr.contains("missing: n4"), "{failed}");
}

#[test]
fn revocation_fails_if_a_member_leaves_meanwhile() {
    let mut rotating = RotatingAgents::start();
    let mut third = rotating.agents.remove(2);
    let keep = rotating.file(1);
    let revoke = revoke_others(&keep);
    let failed = run_with_pause(&rotating.agents[0], &revoke, "\"only\"", || third.leave());
    assert!(failed.status == Some(1) && failed.stderr.contains("revocation: n3"), "{failed}");
}

#[test]
fn agent_that_has_not_joined_refuses_a_rotation() {
    let (loopback, dir) = (Loopback::new(), temp_dir());
    let rotating = RotatingAgents { loopback, dir, agents: Vec::new() };
    write(&rotating.file(2), &"0d".repeat(32));
    let alone = rotating.spec(2).start_ready();
    until("the agent has resolved its seed", || {
        alone.status()["seeds"][0]["findings"][0].is_object()
    });
    let failed = alone.run(&["keys", "rotate"]);
    assert!(failed.status == Some(1) && failed.stderr.contains("no seed answers"), "{failed}");
    alone.run(&["keys", "rotate", "--without-missing"]).expect_success();
}

#[test]
fn error_about_a_new_cookie_does_not_quote_it() {
    let agent = Spec::named("n1").no_seeds().bind("127.0.0.1:0").start_ready();
    for body in [r#""hunter2""#, r#"{"hunter2": 1}"#, r#"{"cookie": ["hunter2"]}"#, "hunter2"] {
        let answer = Api::of(agent.dir()).send("POST", "/v1/keys", "", body);
        assert!(answer.status == 400 && !answer.body.contains("hunter2"), "{answer:?}");
    }
    assert!(!agent.log().contains("hunter2"));
}

/// Starts a fourth member, which has its cookie from the environment.
fn start_without_cookie_file(rotating: &RotatingAgents) -> Agent {
    let extra = Spec::plain("n4@chisme.test")
        .cookie(&"0d".repeat(32))
        .args(&["--name", "n4@chisme.test"])
        .bind(&rotating.loopback.at(4))
        .seeds(&[&rotating.loopback.at(1)])
        .start_ready();
    until("the agent has joined", || extra.view().len() == 3);
    extra
}

#[test]
fn generated_cookie_is_refused_if_a_member_cannot_save_it() {
    let rotating = RotatingAgents::start();
    let extra = start_without_cookie_file(&rotating);
    for agent in [&rotating.agents[0], &extra] {
        let refused = agent.run(&["keys", "rotate"]);
        let is_explained = refused.stderr.contains("restart: n4@chisme.test (run `chisme cookie");
        assert!(refused.status == Some(1) && is_explained, "{refused}");
    }
    for agent in rotating.agents.iter().chain([&extra]) {
        assert_eq!(agent.status()["keys"].as_array().map(Vec::len), Some(1));
    }
}

#[test]
fn rotation_stops_if_a_member_that_cannot_save_joins_meanwhile() {
    let rotating = RotatingAgents::start();
    start_without_cookie_file(&rotating).leave();
    let first = &rotating.agents[0];
    first.expect_view(&["n2@chisme.test", "n3@chisme.test"]);
    let dir = first.dir().to_owned();
    let rotation = thread::spawn(move || chisme(&dir, &["keys", "rotate"]));
    until("the rotation waits for n4", || first.status()["keys"][1]["role"] == "next");
    let _extra = start_without_cookie_file(&rotating);
    let failed = rotation.join().expect("the command has run");
    assert!(failed.stderr.contains("stays in use: these members cannot save"), "{failed}");
    assert_eq!(fs::read_to_string(rotating.file(1)).expect("read the file"), "0d".repeat(32));
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn rotation_is_undone_if_a_member_fails_to_save_a_generated_cookie() {
    let rotating = RotatingAgents::start();
    let saved = |host| fs::read_to_string(rotating.file(host)).expect("read the file");
    fs::remove_dir_all(rotating.file(3).parent().expect("a folder")).expect("remove the directory");
    let failed = rotating.agents[0].run(&["keys", "rotate"]);
    assert!(failed.status == Some(1) && failed.stderr.contains("the log of n3@"), "{failed}");
    assert!((1..=2).all(|host| saved(host).trim_end() == "0d".repeat(32)));
    assert!(rotating.agents.iter().all(|agent| agent.status()["keys"][1].is_null()));

    write(&rotating.file(3), &"0d".repeat(32));
    rotating.agents[2].run(&["reload"]).expect_success();
    rotating.agents[0].run(&["keys", "rotate"]).expect_success();
    assert!(saved(3) == saved(1) && !saved(3).contains("0d0d0d0d"));
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn agent_that_cannot_save_a_cookie_is_named() {
    let rotating = RotatingAgents::start();
    let cookie = "e3".repeat(32);
    let extra = start_without_cookie_file(&rotating);

    let new = rotating.dir.path().join("new");
    let new = new.to_str().expect("valid UTF-8");
    write(Path::new(new), "abc");
    let weak = extra.run(&["keys", "rotate", "--cookie-file", new]);
    assert!(weak.succeeded() && weak.stderr.contains("can be guessed"), "{weak}");
    write(Path::new(new), &cookie);
    // Delete n3's cookie directory so that n3 only discovers the problem when it tries to save.
    fs::remove_dir_all(rotating.file(3).parent().expect("a folder")).expect("remove the directory");
    let rotated = extra.run(&["keys", "rotate", "--cookie-file", new]);
    let unsaved = "cannot save the new cookie, and need it before they restart: n3@chisme.test n4@chisme.test\n";
    assert!(rotated.succeeded() && rotated.stderr.contains(unsaved), "{rotated}");
    let saved = |host| fs::read_to_string(rotating.file(host)).expect("read the file");
    assert!((1..=2).all(|host| saved(host).trim_end() == cookie));
}

#[test]
fn cookie_file_shared_by_two_clusters_is_not_replaced() {
    let (loopback, dir) = (Loopback::new(), temp_dir());
    let file = dir.path().join("cookie");
    write(&file, &"0d".repeat(32));
    let start = |number: u8, cluster: &str| {
        let name = format!("n{number}@chisme.test");
        let file = file.to_str().expect("valid UTF-8");
        let spec = Spec::plain(&name).no_seeds().bind(&loopback.at(number));
        let spec = spec.args(&["--name", &name, "--cookie-file", file, "--cluster", cluster]);
        spec.runtime_dir(dir.path()).start_ready()
    };
    let (_one, other) = (start(1, "one"), start(2, "other"));
    let refused = chisme(dir.path(), &["keys", "rotate", "--node", "n1"]);
    let why = "is also the cookie file of n2@chisme.test in cluster other";
    refused.expect_refused(&[why]);
    assert_eq!(fs::read_to_string(&file).expect("read the file"), "0d".repeat(32));
    drop(other);
    chisme(dir.path(), &["keys", "rotate", "--node", "n1"]).expect_success();
    assert_ne!(fs::read_to_string(&file).expect("read the file"), "0d".repeat(32));
}

#[test]
fn members_that_have_been_down_for_long_are_forgotten_together() {
    let mut rotating = RotatingAgents::start();
    rotating.agents[1].kill();
    rotating.agents[2].kill();
    let first = &rotating.agents[0];
    until("both agents are down", || first.view().is_empty());
    assert_eq!(first.run(&["forget", "--down-for", "1h"]).expect_success(), "");
    let stopped = first.run(&["keys", "rotate", "--timeout", "1s"]);
    assert!(stopped.stderr.contains("chisme forget --down-for"), "{stopped}");
    let forgotten = first.run(&["forget", "--down-for", "0s"]).expect_success();
    assert_eq!(forgotten, "n2@chisme.test\nn3@chisme.test\n");
    first.run(&["keys", "rotate"]).expect_success();
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn forgotten_member_does_not_block_a_rotation() {
    let mut rotating = RotatingAgents::start();
    rotating.agents[2].kill();
    let first = &rotating.agents[0];
    until("the agent is down", || first.view().len() == 1);
    let alive = first.run(&["forget", "n2@chisme.test"]);
    assert!(alive.status == Some(1) && alive.stderr.contains("is not down"), "{alive}");
    let stopped = first.run(&["keys", "rotate", "--timeout", "1s"]);
    assert!(stopped.stderr.contains("chisme forget"), "{stopped}");
    first.run(&["forget", "n3@chisme.test"]).expect_success();
    first.expect("left", "n3@chisme.test");
    until("the second agent sees the failure", || {
        let members = rotating.agents[1].run(&["members"]).expect_success();
        members.lines().any(|line| line.starts_with("n3") && line.contains("left"))
    });
    first.run(&["keys", "rotate"]).expect_success();
}

/// On Kubernetes, an operator has to use stdin because they cannot write a file into the agent's
/// container.
#[test]
fn new_cookie_can_be_read_from_stdin() {
    let agent = Spec::named("n1").no_seeds().bind("127.0.0.1:0").start_ready();
    let file = agent.dir().join("new");
    write(&file, &"e3".repeat(32));
    let before = agent.status()["keys"][0]["key"].clone();
    let mut shell = Command::new("sh");
    clean(&mut shell).env("CHISME_RUNTIME_DIR", agent.dir());
    shell.args(["-c", "\"$0\" keys rotate --cookie-file - <\"$1\"", CHISME]).arg(&file);
    Run::of(&mut shell).expect_success();
    assert_ne!(agent.status()["keys"][0]["key"], before);
    let refused = agent.run(&["keys", "rotate", "--cookie-file", "-"]);
    assert!(refused.stderr.contains("cookie on standard input"), "{refused}");
}

#[test]
fn cookie_reaches_neither_health_checks_nor_errors() {
    let agent = Spec::named("n1").no_seeds().bind("127.0.0.1:0").start_ready();
    let seen = agent.dir().join("seen");
    let check = format!("exec:env >{}", seen.display());
    let job = ["services", "register", "job", "--port", "80", "--check", &check];
    agent.run(&job).expect_success();
    let read = || fs::read_to_string(&seen).unwrap_or_default();
    until("the check has run", || read().contains("PATH="));
    assert!(!read().contains("only the tests know"), "{}", read());
    let refused = agent.run(&["keys", "rotate", "--cookie-file", "hunter2"]);
    assert!(!refused.succeeded() && !refused.stderr.contains("hunter2"), "{}", refused.stderr);
}

/// This test simulates a dead host, so each agent needs its own loopback address.
#[cfg(target_os = "linux")]
mod linux {
    use std::fs;

    use super::RotatingAgents;
    use crate::harness::{Loopback, until};

    #[test]
    #[ignore = "slow: waits for real timeouts"]
    fn old_cookie_stays_if_a_member_is_lost() {
        let rotating = RotatingAgents::on(Loopback::with_own_addresses());
        let [first, _, lost] = rotating.agents.as_slice() else { panic!("three agents") };
        lost.freeze();
        // The timeout is normally long enough for n3 to be declared down during the rotation.
        let stopped = first.run(&["keys", "rotate", "--timeout", "16s"]);
        assert!(stopped.status == Some(1) && stopped.stdout.is_empty(), "{stopped}");
        assert!(
            stopped.stderr.contains("2 of 3 members accept the new key; missing: n3"),
            "{stopped}"
        );
        first.expect("down", &lost.name);
        let stopped = first.run(&["keys", "rotate", "--timeout", "1s"]);
        assert!(stopped.stderr.contains("missing: n3"), "it was down from the start: {stopped}");
        let saved = || fs::read_to_string(rotating.file(1)).expect("read the file");
        assert_eq!(saved(), "0d".repeat(32));

        lost.thaw();
        until("the agent is back", || rotating.agents.iter().all(|agent| agent.view().len() == 2));
        let printed = first.run(&["keys", "rotate"]).expect_success();
        assert!(printed.contains("all 3 members reject all other keys"), "{printed}");

        let before = saved();
        lost.freeze();
        let done = first.run(&["keys", "rotate", "--timeout", "1s", "--without-missing"]);
        assert!(done.succeeded() && done.stderr.contains("continuing without them"), "{done}");
        assert_ne!(saved(), before);
        lost.thaw();
    }
}

//! Commands that inspect a cluster: `members`, `ping`, `events`, `status`, `wait` and `watch`.

use crate::harness::cli::{CHISME, Follower, chisme_json};
use crate::harness::http::agent;
use crate::harness::terminal::Terminal;
use crate::harness::{Loopback, Spec, chisme, temp_dir, until};

#[test]
fn members_and_ping_show_peer() {
    let loopback = Loopback::new();
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
    one.expect_view(&[&two.name]);
    let table = one.run(&["members"]).expect_success();
    for text in [&one.name, &two.name, &loopback.at(1), &loopback.at(2)] {
        assert!(table.contains(text.as_str()), "{text} is missing in\n{table}");
    }
    let members = one.run(&["members", "--json"]).expect_success();
    let members: serde_json::Value = serde_json::from_str(&members).expect("JSON");
    assert_eq!(members.as_array().map(Vec::len), Some(2), "{members}");
    let pong = one.run(&["ping", &two.name]).expect_success();
    assert!(pong.contains("ms") || pong.contains("µs"), "{pong}");
    let run = one.run(&["ping", "nobody@chisme.test"]);
    assert_eq!(run.status, Some(1), "{run}");
}

#[test]
fn events_command_follows_agent() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).runtime_dir(dir.path());
    let one = one.start_ready();
    assert_eq!(chisme_json(dir.path(), &["status", "--json"])["name"], one.name.as_str());
    let mut follower = Follower::start(dir.path(), &["events", "--json"]);
    follower.expect(&["\"snapshot\""]);
    let mut two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
    follower.expect(&["\"up\"", &two.name]);
    two.leave();
    follower.expect(&["\"left\"", &two.name]);
}

#[test]
fn status_shows_whether_a_seed_has_answered() {
    let loopback = Loopback::new();
    let one = Spec::named("n1").seeds(&[&loopback.at(2)]).bind(&loopback.at(1)).start_ready();
    let seed = || one.status()["seeds"][0].clone();
    until("the seed is looked up", || seed()["last"] == "found");
    assert!(seed()["answered"].is_null());
    until("the dial has ended", || seed()["findings"][0]["result"] == "port_closed");
    let status = one.run(&["status"]).expect_success();
    assert!(status.contains("no seed answers"), "{status}");
    let two = Spec::named("n2").no_seeds().bind(&loopback.at(2)).start_ready();
    one.expect_view(&[&two.name]);
    assert!(seed()["answered"].is_string());
    assert_eq!(seed()["findings"][0]["result"], "joined");
}

#[test]
fn wait_blocks_until_members_and_services_are_up() {
    let loopback = Loopback::new();
    let (n1, _) = agent(&loopback, 1, &[]);
    let args = ["wait", "--members", "2", "--service", "billing", "--timeout"];
    // Retry because on a busy machine the command may time out before the agent responds.
    until("the command reports what is missing", || {
        let early = chisme(n1.dir(), &[&args[..], &["300ms"]].concat());
        assert_eq!(early.status, Some(1), "{early}");
        early.stderr.contains("1 of 2 members are up; no instance of billing")
    });
    let dir = n1.dir().to_owned();
    let waiting = std::thread::spawn(move || chisme(&dir, &[&args[..], &["1h"]].concat()));
    let (n2, _) = agent(&loopback, 2, &[]);
    assert!(!waiting.is_finished());
    n2.run(&["services", "register", "billing", "--port", "80"]).expect_success();
    waiting.join().expect("no panic").expect_success();
}

#[test]
fn huge_wait_timeout_does_not_overflow() {
    let agent = Spec::named("n1").no_seeds().bind("127.0.0.1:0").start_ready();
    agent.run(&["wait", "--members", "1", "--timeout", "9999999999y"]).expect_success();
}

#[test]
#[ignore = "needs python3"]
fn terminal_shows_members_services_and_events() {
    let loopback = Loopback::new();
    let n1 = Spec::named("n1").bind(&loopback.at(1)).no_seeds().start_ready();
    let command = format!("exec {CHISME} watch");
    let mut terminal = Terminal::run(&command, &n1);
    terminal.expect("n1@chisme.test (this node)");
    terminal.expect("ready");
    let n2 = Spec::named("n2").bind(&loopback.at(2)).seeds(&[&loopback.at(1)]).start_ready();
    terminal.expect("2 up");
    n2.run(&["services", "register", "billing", "--port", "80"]).expect_success();
    terminal.expect("billing");
    terminal.press(b"\x03");
    assert_eq!(terminal.expect_end(), Some(130));
    let mut terminal = Terminal::run(&command, &n1);
    terminal.expect("q to quit");
    terminal.press(b"q");
    assert_eq!(terminal.expect_end(), Some(0));
}

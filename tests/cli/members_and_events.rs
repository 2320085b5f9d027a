//! `chisme members`, `chisme ping` and `chisme events`.

use tempfile::TempDir;

use crate::harness::cli::chisme_json;
use crate::harness::{Loopback, Spec};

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
    let dir = TempDir::new().expect("a runtime directory");
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).runtime_dir(dir.path());
    let one = one.start_ready();
    assert_eq!(chisme_json(dir.path(), &["status", "--json"])["name"], one.name.as_str());
    let mut follower = crate::harness::cli::Follower::start(dir.path(), &["events", "--json"]);
    follower.expect(&["\"snapshot\""]);
    let mut two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
    follower.expect(&["\"up\"", &two.name]);
    two.leave();
    follower.expect(&["\"left\"", &two.name]);
}

//! `chisme publish` and `chisme subscribe`.

use crate::harness::cli::Follower;
use crate::harness::{Loopback, Spec, chisme, temp_dir, until};

#[test]
fn message_reaches_subscribers_of_other_agent() {
    let loopback = Loopback::new();
    let dirs = [0, 1].map(|_| temp_dir());
    let [here, there] = dirs.each_ref().map(|dir| dir.path());
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).runtime_dir(here).start_ready();
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
    let again = two.runtime_dir(there);
    let mut two = again.start_ready();
    one.expect("up", "n2@chisme.test");

    let mut lines = Follower::start(there, &["subscribe", "my settings/50 %", "--json"]);
    let file = there.join("copy");
    let command = format!("cat > {}; echo $CHISME_EVENT $CHISME_FROM", file.display());
    let mut copies = Follower::start(there, &["subscribe", "my settings/50 %", "--exec", &command]);
    copies.expect(&["missed"]);
    // Publish repeatedly because there is no way to tell when the JSON subscriber has connected.
    until("both subscribers have the message", || {
        chisme(here, &["publish", "my settings/50 %", "new"]).expect_success();
        lines.find(&["\"message\"", &one.name, "\"data\":\"new\""]).is_some()
    });
    copies.expect(&["message", &one.name]);
    until("the file has the message", || {
        std::fs::read_to_string(&file).is_ok_and(|text| text == "new")
    });

    // Both subscribers must survive an agent restart and report `missed`.
    two.kill();
    let _two = again.start_ready();
    lines.expect(&["\"missed\""]);
    copies.expect(&["missed"]);
    until("the agent has joined again", || one.count("up", "n2@chisme.test") == 2);
    chisme(here, &["publish", "my settings/50 %", "newer"]).expect_success();
    lines.expect(&["\"data\":\"newer\""]);

    let run = chisme(here, &["publish", "cache", &"x".repeat(16 * 1024)]);
    assert_eq!(run.status, Some(2), "{run}");
}

/// A URL parser would take these topics for relative paths.
#[test]
fn topic_may_consist_of_dots() {
    let loopback = Loopback::new();
    let agent = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    for topic in [".", "..", "a/../b"] {
        let mut lines = Follower::start(agent.dir(), &["subscribe", topic, "--json"]);
        until("the subscriber has the message", || {
            agent.run(&["publish", topic, "new"]).expect_success();
            lines.find(&[&format!("\"topic\":\"{topic}\"")]).is_some()
        });
    }
}

#[test]
fn restarted_agent_without_seeds_does_not_publish_alone() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let seedless = Spec::named("n1").no_seeds().bind(&loopback.at(1)).runtime_dir(dir.path());
    let mut one = seedless.start_ready();
    one.run(&["publish", "cache", "alone"]).expect_success();
    let mut two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
    one.expect("up", &two.name);
    until("the agent remembers its peer", || dir.path().join("n1@chisme.test.peers").exists());

    one.kill();
    two.kill();
    let one = seedless.start_ready();
    let run = one.run(&["publish", "cache", "user:42"]);
    assert_eq!(run.status, Some(1), "{run}");
    assert!(run.to_string().contains("was not sent"), "{run}");
}

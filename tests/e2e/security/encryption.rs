//! What an eavesdropper sees of the gossip.

use super::fixtures::Recorded;
use crate::harness::{cli, until};

#[test]
fn datagrams_hide_names_tags_services_and_messages() {
    let Recorded { relay, one, two, loopback: _loopback, .. } = Recorded::start();
    one.run(&["tags", "set", "customer=secret-tag"]).expect_success();
    one.run(&["services", "register", "secret-service", "--port", "80"]).expect_success();
    let subscriber = cli::start(two.dir(), &["subscribe", "news"]);
    until("the message has arrived", || {
        one.run(&["publish", "news", "secret-message"]).expect_success();
        subscriber.lines().concat().contains("secret-message")
    });
    until("the tag and the service have arrived", || {
        let members = two.run(&["members", "--json"]).expect_success();
        members.contains("secret-tag") && members.contains("secret-service")
    });

    let recording = String::from_utf8_lossy_owned(relay.seen().concat());
    assert!(recording.len() > 1_000, "the relay carries the gossip");
    for text in ["@chisme.test", "secret-"] {
        assert!(!recording.contains(text), "{text} is readable");
    }
}

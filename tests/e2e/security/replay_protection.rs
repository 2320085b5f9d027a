//! Authentic datagrams are rejected if they are replayed, or come from another cluster.

use super::fixtures::Recorded;
use crate::harness::{Loopback, Spec, holds_for, secs, until};

/// Captured datagrams are rejected when they are replayed, truncated, or have one bit flipped.
#[test]
fn recorded_datagrams_are_rejected() {
    let recorded = Recorded::start();
    let (two, at) = (&recorded.two, recorded.loopback.at(2));
    let replayed = two.counter("rejected_replayed");
    recorded.expect_rejected("each repetition is rejected", two, &at, &recorded.datagrams);
    assert!(two.counter("rejected_replayed") > replayed, "{}", two.status());

    let sample = recorded.datagrams.iter().max_by_key(|bytes| bytes.len()).expect("more than five");
    let cut: Vec<_> = (0..sample.len()).map(|len| sample[..len].to_vec()).collect();
    recorded.expect_rejected("each truncation is rejected", two, &at, &cut);
    let flip = |bit: usize| {
        let mut flipped = sample.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        flipped
    };
    let flipped: Vec<_> = (0..sample.len() * 8).map(flip).collect();
    recorded.expect_rejected("each flipped bit is rejected", two, &at, &flipped);
    for agent in [&recorded.one, two] {
        assert_eq!(agent.since_without_suspicions(0).len(), 2, "ready and up: {agent:?}");
    }
}

/// Every datagram kind except `Hello` is bound to its receiver's session, so other nodes reject it.
#[test]
fn recorded_datagrams_are_rejected_by_other_nodes() {
    let mut recorded = Recorded::start();
    let (first, second) = (recorded.loopback.at(1), recorded.loopback.at(2));
    let names_a_receiver = |bytes: &&Vec<u8>| bytes[14..22].iter().any(|&byte| byte != 0);
    let addressed: Vec<_> = recorded.datagrams.iter().filter(names_a_receiver).cloned().collect();
    assert!(addressed.len() > 3);
    recorded.expect_rejected("n1 rejects the datagrams for n2", &recorded.one, &first, &addressed);

    recorded.two.kill();
    let spec = recorded.two.spec().clone();
    recorded.two = spec.start_ready();
    recorded.two.expect_view(&[&recorded.one.name]);
    until("n1 has admitted the new process", || recorded.one.count("up", &recorded.two.name) == 2);
    let (mark, other_mark) = (recorded.one.mark(), recorded.two.mark());
    recorded.expect_rejected(
        "the next process with that name rejects them",
        &recorded.two,
        &second,
        &addressed,
    );
    for datagram in &recorded.datagrams {
        recorded.relay.send(datagram, &second);
        recorded.relay.send(datagram, &first);
    }
    holds_for("no view changes", secs(3), || {
        recorded.one.since_without_suspicions(mark).is_empty()
            && recorded.two.since_without_suspicions(other_mark).is_empty()
    });
}

#[test]
fn other_cluster_with_the_same_cookie_gets_no_response() {
    let loopback = Loopback::new();
    let red = Spec::named("red").no_seeds().args(&["--cluster", "red"]).bind(&loopback.at(1));
    let red = red.start_ready();
    let blue = Spec::named("blue").args(&["--cluster", "blue"]).seeds(&[&loopback.at(1)]);
    let blue = blue.bind(&loopback.at(2)).start_ready();
    until("red has received blue's datagrams", || red.counter("rejected_unknown_key") > 1);
    assert!(red.view().is_empty() && blue.view().is_empty());
    assert_eq!(blue.counter("datagrams_received"), 0, "nothing was answered");
    red.expect_log(&["cookie", "cluster"]);
}

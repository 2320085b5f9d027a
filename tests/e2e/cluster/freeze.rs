//! A frozen process becomes suspect, and eventually down. A short freeze causes no down event.

use std::time::Instant;

use crate::harness::{Cluster, Dns, Net, holds_for, secs};

/// The frozen node's kernel still answers host probes, which extends the suspicion timeout.
#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn frozen_node_stays_suspect_for_8_seconds() {
    let net = Net::build(5);
    let dns = Dns::start(&net);
    let cluster = Cluster::complete_from_dns(&net, &dns, 5);
    let sleeper = cluster[4].name.clone();

    let marks = cluster.marks();
    // Check that the cluster is stable before the freeze.
    holds_for("no member is down", secs(12), || cluster.is_unchanged_since(&marks));
    // Take new marks so that earlier suspicions, which can occur on a busy machine, are ignored.
    let before_pause = cluster.marks();
    cluster[4].freeze();
    cluster.expect_all("suspect", &sleeper, &before_pause);
    let members = cluster[1].run(&["members"]).expect_success();
    let is_suspect = |line: &str| line.starts_with(&sleeper) && line.contains("suspect");
    assert!(members.lines().any(is_suspect), "{members}");
    cluster[4].thaw();
    cluster.expect_all("recovered", &sleeper, &before_pause);
    holds_for("no member is down", secs(3), || cluster.is_unchanged_since(&marks));

    // Assert only a lower bound on the detection time, because an upper bound could fail on a slow
    // machine.
    let frozen = Instant::now();
    cluster[4].freeze();
    cluster.expect_all("down", &sleeper, &marks);
    for number in [1, 2, 3, 5] {
        let down = cluster[number].when("down", &sleeper, 0).expect("the down event was printed");
        assert!(down > frozen + secs(8), "n{number} waited for only {:?}", down - frozen);
    }
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn frozen_node_without_tcp_is_down_until_it_resumes() {
    let net = Net::build(5);
    net.host(4).nft(
        "add table inet f; add chain inet f in { type filter hook input priority 0; }; \
         add rule inet f in tcp dport 4747 drop",
    );
    let dns = Dns::start(&net);
    let cluster = Cluster::complete_from_dns(&net, &dns, 5);
    let sleeper = cluster[4].name.clone();

    let marks = cluster.marks();
    cluster[4].freeze();
    cluster.expect_dead_host(&sleeper, &marks);
    cluster[4].thaw();
    let names = cluster.names();
    cluster.expect_views(&names);
    for (name, changes) in cluster.changes_since(&marks) {
        if name == sleeper {
            assert_eq!(changes, [""; 0], "the view of the frozen node did not change");
        } else {
            assert_eq!(changes, [format!("down {sleeper}"), format!("up {sleeper}")], "{name}");
        }
    }
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn short_freeze_changes_nothing() {
    let net = Net::build(4);
    let dns = Dns::start(&net);
    let cluster = Cluster::complete_from_dns(&net, &dns, 4);
    let marks = cluster.marks();
    for _ in 0..3 {
        cluster[2].freeze();
        holds_for("no member is down", secs(1), || cluster.is_unchanged_since(&marks));
        cluster[2].thaw();
        holds_for("no member is down", secs(2), || cluster.is_unchanged_since(&marks));
    }
}

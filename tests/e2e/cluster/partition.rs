//! Detection of and recovery from partitions, broken links and packet loss.

use crate::harness::cluster::Marks;
use crate::harness::{Cluster, Dns, Net, holds_for, secs, until};

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn partition_heals_without_disturbing_larger_side() {
    let net = Net::build(8);
    let dns = Dns::start(&net);
    let cluster = Cluster::complete_from_dns(&net, &dns, 8);
    let (left, right) = (names(&cluster, 1..=5), names(&cluster, 6..=8));

    let marks = cluster.marks();
    net.partition(&[1, 2, 3, 4, 5], &[6, 7, 8]);
    cluster.expect_views(&left.iter().cloned().collect());
    cluster.expect_views(&right.iter().cloned().collect());
    net.heal();
    cluster.expect_views(&cluster.names());
    for (name, mut changes) in cluster.changes_since(&marks) {
        if !left.contains(&name) {
            continue;
        }
        let mut expected: Vec<_> =
            right.iter().flat_map(|peer| [format!("down {peer}"), format!("up {peer}")]).collect();
        expected.sort();
        changes.sort();
        assert_eq!(changes, expected, "{name}, on the larger side");
    }
    expect_stable(&cluster);
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn isolated_node_returns_without_disturbing_others() {
    let net = Net::build(6);
    let dns = Dns::start(&net);
    let cluster = Cluster::complete_from_dns(&net, &dns, 6);
    let lost = cluster[2].name.clone();

    let marks = cluster.marks();
    net.link_down(2);
    cluster.expect_all("down", &lost, &marks);
    cluster[2].expect_view(&[]);
    net.link_up(2);
    cluster.expect_views(&cluster.names());
    expect_only_down_and_up(&cluster, &marks, &lost);
    expect_stable(&cluster);
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn indirect_probes_bridge_broken_link() {
    let net = Net::build(5);
    let dns = Dns::start(&net);
    let cluster = Cluster::complete_from_dns(&net, &dns, 5);
    let marks = cluster.marks();
    net.partition_oneway(&[1], &[2]);
    holds_for("indirect probes keep all members up", secs(20), || {
        cluster.is_unchanged_since(&marks)
    });
    net.heal();
    expect_stable(&cluster);
}

/// The node still receives datagrams, but everything it sends is dropped.
#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn node_that_cannot_send_is_down() {
    let net = Net::build(5);
    let dns = Dns::start(&net);
    let cluster = Cluster::complete_from_dns(&net, &dns, 5);
    let mute = cluster[1].name.clone();

    let marks = cluster.marks();
    net.partition_oneway(&[1], &[2, 3, 4, 5]);
    cluster.expect_all("down", &mute, &marks);
    let others = cluster.names_without(&mute);
    cluster.expect_views(&others);
    net.heal();
    cluster.expect_views(&cluster.names());
    expect_only_down_and_up(&cluster, &marks, &mute);
    expect_stable(&cluster);
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn cluster_recovers_from_20_percent_loss() {
    let net = Net::build(7);
    let dns = Dns::start(&net);
    net.lose(20);
    let mut cluster = Cluster::from_dns(&net, &dns, 7);
    cluster.expect_complete();
    holds_for("all processes keep running", secs(20), || {
        cluster.agents_mut().iter_mut().all(|agent| agent.is_running())
    });
    until("the network has lost 100 packets", || net.lost() > 100);
    net.heal();
    cluster.expect_views(&cluster.names());
    expect_stable(&cluster);
}

fn names(cluster: &Cluster, numbers: std::ops::RangeInclusive<usize>) -> Vec<String> {
    numbers.map(|number| cluster[number].name.clone()).collect()
}

/// Asserts that every agent except `peer` reported exactly two changes: that `peer` went down, and
/// that it came back up.
#[track_caller]
fn expect_only_down_and_up(cluster: &Cluster, marks: &Marks, peer: &str) {
    for (name, changes) in cluster.changes_since(marks) {
        if name != peer {
            assert_eq!(changes, [format!("down {peer}"), format!("up {peer}")], "{name}");
        }
    }
}

/// Asserts that membership stays stable for 5 s. Allows `updated` events, because a member may
/// switch back to its preferred address.
#[track_caller]
fn expect_stable(cluster: &Cluster) {
    let marks = cluster.marks();
    holds_for("membership is stable", secs(5), || {
        let changes = cluster.changes_since(&marks);
        let mut lines = changes.iter().flat_map(|(_, lines)| lines);
        lines.all(|line| line.starts_with("updated"))
    });
}

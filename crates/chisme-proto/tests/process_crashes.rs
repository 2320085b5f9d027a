//! Tests crash detection when the host stays up, so that lifelines close and probes are refused.
//! Also covers cases where these signals are missing, misleading or forged.

use std::net::SocketAddr;

use chisme_proto::{Command, Detector, Event, MemberState};

use crate::network::setup::{millis, secs};
use crate::network::{Firewall, Network};

#[derive(Clone, Copy, PartialEq)]
enum Lifelines {
    On,
    Off,
}

/// Returns a cluster of nodes `0..count` on a single host that sends ICMP errors.
fn cluster(count: u8, lifelines: Lifelines) -> Network {
    let mut net = Network::default();
    net.latency = millis(1);
    net.carries_tcp = true;
    net.sends_icmp = true;
    for n in 0..count {
        net.start_with(n, |setup| {
            setup.bind(SocketAddr::from(([10, 0, 0, 1], 4700 + u16::from(n))));
            setup.config.lifelines = lifelines == Lifelines::On;
        });
    }
    for n in 1..count {
        net.connect(n, 0);
    }
    net.run_for(secs(15));
    let count = usize::from(count);
    assert!(net.nodes().all(|(_, node)| node.members().len() == count - 1));
    let open = if lifelines == Lifelines::On { count * (count - 1).min(3) } else { 0 };
    assert_eq!(net.lifelines.len(), open, "lifelines");
    net
}

/// Runs until every surviving node sees `member` as down. Returns the elapsed milliseconds.
fn run_until_down(net: &mut Network, member: u8) -> u128 {
    let took = net.run_until(secs(60), |net| {
        net.nodes().all(|(n, _)| net.state(n, member) == MemberState::Down)
    });
    took.as_millis()
}

/// Returns the node that emitted each `Down` event.
fn accusers(net: &Network) -> Vec<u8> {
    let downs = net.events.iter().filter(|(_, _, event)| matches!(event, Event::Down(_)));
    downs.map(|(_, n, _)| *n).collect()
}

#[track_caller]
fn assert_no_suspicion(net: &Network) {
    for (n, _) in net.nodes() {
        for (member, _) in net.nodes().filter(|(member, _)| *member != n) {
            assert_eq!(net.state(n, member), MemberState::Alive, "n{n} about n{member}");
        }
    }
    assert_eq!((net.counter("suspicions"), net.counter("crashes_found")), (0, 0));
}

#[test]
fn all_members_detect_crash_immediately() {
    for count in [3, 5, 20, 60] {
        let mut net = cluster(count, Lifelines::On);
        net.kill(1);
        let took = run_until_down(&mut net, 1);
        assert!(took <= 15, "{count} nodes: {took} ms");
        assert_eq!(net.counter("suspicions"), 0, "no suspicion precedes the Down");
    }
}

/// No other member can confirm the crash, so the node waits until several probes have been refused.
#[test]
fn last_member_detects_crash_alone() {
    let mut net = cluster(2, Lifelines::On);
    net.kill(1);
    let took = run_until_down(&mut net, 1);
    assert!((50..500).contains(&took), "{took} ms");
}

#[test]
fn refused_pings_detect_crash_without_lifelines() {
    for count in [2, 5] {
        let mut net = cluster(count, Lifelines::Off);
        net.kill(1);
        let probes = Detector::default().probe_period.as_millis() * 2 * (count as u128 - 1);
        let took = run_until_down(&mut net, 1);
        assert!(took < probes + 500, "{count} nodes: {took} ms");
    }
}

#[test]
fn crash_without_icmp_is_confirmed_by_a_reset() {
    let mut net = cluster(5, Lifelines::On);
    net.sends_icmp = false;
    net.kill(1);
    let took = run_until_down(&mut net, 1);
    assert!((500..1_000).contains(&took), "{took} ms");
    assert_eq!(net.counter("suspicions"), 0);
}

#[test]
fn closed_lifelines_cause_no_suspicion() {
    let mut net = cluster(12, Lifelines::On);
    for _ in 0..20 {
        net.close_lifelines(|_| true);
        net.run_for(millis(700));
    }
    assert_no_suspicion(&net);
    net.run_for(secs(400));
    assert_eq!(net.lifelines.len(), 36, "all are open again");
}

#[test]
fn forged_refusals_cause_no_suspicion() {
    let mut net = cluster(5, Lifelines::On);
    net.forges_icmp_to = Some(0);
    for _ in 0..60 {
        net.close_lifelines(|_| true);
        net.run_for(secs(2));
    }
    assert!(net.counter("pings_refused") > 10, "forged errors arrived");
    assert_no_suspicion(&net);
}

/// A firewall starts rejecting all TCP traffic between the nodes.
#[test]
fn rejected_tcp_causes_no_suspicion() {
    let mut net = cluster(12, Lifelines::On);
    for (from, to) in (0..12).flat_map(|from| (0..12).map(move |to| (from, to))) {
        net.block(from, to, Firewall::RejectsTcpOnly);
    }
    let opened = net.counter("lifelines_opened");
    net.close_lifelines(|_| true);
    net.run_for(secs(60));
    assert_no_suspicion(&net);
    // Each of the 36 lifelines is retried after 1, 3 and 7 s, then every 8 s: 9 times in a minute.
    assert_eq!(net.counter("lifelines_opened") - opened, 36 * 9, "retries back off");
    net.kill(1);
    assert!(run_until_down(&mut net, 1) < 10_000, "the hosts still refuse Pings");
}

/// A firewall rejects everything on one link. Other nodes still reach the member.
#[test]
fn rejected_link_causes_no_suspicion() {
    for firewall in [Firewall::Rejects, Firewall::Drops] {
        let mut net = cluster(5, Lifelines::On);
        net.block(0, 1, firewall);
        net.close_lifelines(|to| to == 1);
        net.run_for(secs(60));
        assert_eq!(net.counter("pings_refused") > 5, firewall == Firewall::Rejects);
        assert_no_suspicion(&net);
    }
}

/// One host's firewall briefly rejects all datagrams, as can happen while its rules are reloaded.
#[test]
fn brief_refusals_cause_no_down() {
    for firewall in [Firewall::Rejects, Firewall::Drops] {
        let mut net = cluster(8, Lifelines::On);
        (0..8).filter(|&n| n != 1).for_each(|n| net.block(n, 1, firewall));
        net.run_for(millis(1_500));
        net.heal();
        net.run_for(secs(20));
        assert!(accusers(&net).is_empty(), "{:?}", accusers(&net));
    }
}

/// A firewall rejects everything that node 0 sends, including relay requests. Node 0 wrongly
/// declares other members down, and they refute those reports.
#[test]
fn false_downs_from_firewalled_node_do_not_spread() {
    let mut net = cluster(8, Lifelines::On);
    (1..8).for_each(|to| net.block(0, to, Firewall::Rejects));
    net.run_until(secs(60), |net| !accusers(net).is_empty());
    net.heal();
    net.run_for(secs(30));
    assert!(accusers(&net).iter().all(|&by| by == 0), "accusers: {:?}", accusers(&net));
    let has_refuted = |n: &u8| net.node(*n).status().counters.refutations > 0;
    let accused = (1..8).find(has_refuted).expect("a member has refuted that");
    net.kill(accused);
    let took = run_until_down(&mut net, accused);
    assert!(took <= 15, "{took} ms after a refutation");
}

/// A leaving node's lifelines close while its leave announcement is still spreading.
#[test]
fn leaving_member_is_never_down() {
    for count in [3, 12] {
        let mut net = cluster(count, Lifelines::On);
        net.command(1, Command::Leave);
        net.close_lifelines(|to| to == 1);
        net.run_for(secs(5));
        for by in (0..count).filter(|&by| by != 1) {
            assert_eq!(net.state(by, 1), MemberState::Left, "n{by} of {count}");
        }
        assert_eq!(net.counter("crashes_found"), 0);
    }
}

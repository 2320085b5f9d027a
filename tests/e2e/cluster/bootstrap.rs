//! A cluster forms with a DNS name as the only configuration.

use std::net::{IpAddr, Ipv4Addr};

use crate::harness::cluster::NAME;
use crate::harness::{Cluster, Dns, Net, Spec, cpu_lock, holds_for, secs, until};

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn three_nodes_join_through_a_records() {
    let net = Net::build(3);
    let dns = Dns::start(&net);
    let mut cluster = Cluster::from_dns(&net, &dns, 3);
    cluster.expect_complete();
    for agent in cluster.agents() {
        let nodes = agent.run(&["nodes"]).expect_success();
        for name in cluster.names_without(&agent.name) {
            assert!(nodes.lines().any(|line| line == name), "{name} is missing in:\n{nodes}");
        }
    }
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn seven_nodes_join_through_aaaa_records() {
    let net = Net::build(7);
    let dns = Dns::start(&net);
    let addresses: Vec<_> = (1..=7).map(|number| net.host(number).ip6()).collect();
    dns.publish(&[(NAME, &addresses)]);
    let agents = (1..=7).map(|number| Cluster::spec(&net, &dns, number).start());
    let mut cluster = Cluster::of(agents.collect());
    cluster.expect_complete();
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn nodes_with_one_address_family_join() {
    let net = Net::build(4);
    let dns = Dns::start(&net);
    let six: Vec<_> = (1..=4).map(|number| net.host(number).ip6()).collect();
    dns.publish(&[(NAME, &six)]);
    let only_six = |number| Cluster::spec(&net, &dns, number).bind("[::]:4747");
    let only_four = |number| {
        Cluster::spec(&net, &dns, number).bind("0.0.0.0:4747").cookie("another one, for IPv4")
    };
    let mut sixes = Cluster::of(vec![only_six(1).start(), only_six(2).start()]);
    sixes.expect_complete();
    Cluster::publish(&net, &dns, &[3, 4]);
    let mut fours = Cluster::of(vec![only_four(3).start(), only_four(4).start()]);
    fours.expect_complete();
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn srv_records_set_ports() {
    let net = Net::build(3);
    let mut dns = Dns::start(&net);
    let hosts: Vec<_> = (1..=3).map(|number| [net.host(number).ip()]).collect();
    dns.publish(&[("a.test", &hosts[0]), ("b.test", &hosts[1]), ("c.test", &hosts[2])]);
    dns.publish_srv("_chisme._udp.cluster.test", "a.test", 5001);
    dns.publish_srv("_chisme._udp.cluster.test", "b.test", 5002);
    dns.publish_srv("_chisme._udp.cluster.test", "c.test", 5003);
    let agents = (1..=3).map(|number| {
        let host = net.host(number);
        let spec = Spec::named(&format!("n{number}")).on(host).dns(&dns);
        let at = format!("{}:{}", host.ip(), 5000 + u16::from(number));
        spec.bind(&at).seeds(&["_chisme._udp.cluster.test"]).start()
    });
    let mut cluster = Cluster::of(agents.collect());
    cluster.expect_complete();
}

/// 32 records do not fit into a DNS answer over UDP, so this also tests DNS over TCP.
#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn large_cluster_forms_and_detects_crash() {
    let net = Net::build(8);
    cpu_lock::acquire();
    let dns = Dns::start(&net);
    let homes: Vec<_> = (0..32_u8).map(|i| (net.host(i % 8 + 1), i / 8)).collect();
    let addresses: Vec<_> =
        homes.iter().map(|(host, shelf)| Ipv4Addr::new(10, 77, *shelf, host.number)).collect();
    for ((host, _), &address) in homes.iter().zip(&addresses).skip(8) {
        host.add_address(IpAddr::V4(address));
    }
    dns.publish(&[(NAME, &addresses)]);
    let agents = homes.iter().zip(&addresses).enumerate().map(|(i, ((host, _), address))| {
        let spec = Spec::named(&format!("n{}", i + 1)).on(host).dns(&dns).seeds(&[NAME]);
        spec.bind(&format!("{address}:4747")).start()
    });
    let mut cluster = Cluster::of(agents.collect());
    cluster.expect_complete();

    let marks = cluster.marks();
    cluster[17].kill();
    let gone = cluster[17].name.clone();
    cluster.expect_all("down", &gone, &marks);
    for (name, changes) in cluster.changes_since(&marks) {
        let expected = if name == gone { vec![] } else { vec![format!("down {gone}")] };
        assert_eq!(changes, expected, "the event lines of {name} after the crash");
    }

    cluster[5].leave();
    let leaver = cluster[5].name.clone();
    cluster.agents_mut().retain(|agent| agent.name != leaver && agent.name != gone);
    for agent in cluster.agents() {
        agent.expect("left", &leaver);
    }
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn clusters_on_same_network_stay_separate() {
    let net = Net::build(4);
    let dns = Dns::start(&net);
    Cluster::publish(&net, &dns, &[1, 2, 3, 4]);
    let start = |number: u8, cluster| {
        Cluster::spec(&net, &dns, number).args(&["--cluster", cluster]).start()
    };
    let mut red = Cluster::of(vec![start(1, "red"), start(2, "red")]);
    let mut blue = Cluster::of(vec![start(3, "blue"), start(4, "blue")]);
    red.expect_complete();
    blue.expect_complete();
    holds_for("red and blue stay apart", secs(3), || {
        red.agents().iter().chain(blue.agents()).all(|agent| agent.view().len() == 1)
    });
    until("red has rejected blue", || red[1].counter("rejected_unknown_key") > 0);
}

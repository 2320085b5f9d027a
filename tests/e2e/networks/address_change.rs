//! A member is identified by its name. It can change its address, and another member can reuse the
//! old address.

use std::net::Ipv4Addr;

use crate::harness::cluster::NAME;
use crate::harness::{Cluster, Dns, Net, Run, Spec, holds_for, secs, until};

/// An address in the test network that no host has.
const UNUSED_IP: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 33);

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn node_keeps_name_at_new_address() {
    let net = Net::build(5);
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 4);
    let moved = cluster[2].name.clone();

    cluster[2].kill();
    Cluster::publish(&net, &dns, &[1, 3, 4, 5]);
    cluster.replace(2, &Spec::named("n2").on(net.host(5)).dns(&dns).seeds(&[NAME]));
    cluster.expect_complete();
    for number in [1, 3, 4] {
        expect_address(&cluster, number, &moved, &net.host(5).ip().to_string());
    }
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn running_node_follows_a_host_address_change() {
    let net = Net::build(4);
    let dns = Dns::start(&net);
    Cluster::publish(&net, &dns, &[1, 2, 3]);
    let spec = |number| Cluster::spec(&net, &dns, number).bind("0.0.0.0:4747");
    let mut cluster = Cluster::of((1..=3).map(|number| spec(number).start()).collect());
    cluster.expect_complete();
    let moved = cluster[3].name.clone();

    net.host(3).move_to(UNUSED_IP);
    let address = UNUSED_IP.to_string();
    for number in [1, 2] {
        expect_address(&cluster, number, &moved, &address);
    }
    cluster.expect_complete();
    let quiet = cluster[1].mark();
    holds_for("the members stay up", secs(8), || {
        cluster[1].since_without_suspicions(quiet).is_empty()
    });
}

/// The nodes of one host send their new addresses to each other's old addresses. Their seed is the
/// old address too.
#[test]
#[ignore = "needs root, ip and nft"]
fn nodes_on_one_host_follow_it_to_another_network_and_offline() {
    let net = Net::build(1);
    let host = net.host(1);
    let seed = host.ip().to_string();
    let mut agents = Vec::new();
    for number in 1..=5 {
        let spec = Spec::named(&format!("n{number}")).on(host).seeds(&[&seed]);
        let agent = spec.start_ready();
        agent.run(&["services", "register", "web", "--port", "80"]).expect_success();
        agents.push(agent);
    }
    let mut cluster = Cluster::of(agents);
    cluster.expect_complete();
    let expect_all_at = |ip: Ipv4Addr| {
        until(&format!("each node offers five instances at {ip}"), || {
            cluster.agents().iter().all(|agent| {
                agent.run(&["instances", "web"]).stdout.matches(&format!("{ip}:80")).count() == 5
            })
        });
    };
    expect_all_at(host.ip());

    host.move_to(UNUSED_IP);
    expect_all_at(UNUSED_IP);
    host.ip_command("addr flush dev eth0");
    expect_all_at(Ipv4Addr::LOCALHOST);
    host.add_address(host.ip().into());
    expect_all_at(host.ip());
}

/// A lifeline that still used the old address would no longer detect a process exit.
#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn lifelines_follow_an_address_change_in_both_directions() {
    let net = Net::build(4);
    let dns = Dns::start(&net);
    Cluster::publish(&net, &dns, &[1, 2, 3]);
    let spec = |number| Cluster::spec(&net, &dns, number).bind("0.0.0.0:4747");
    let mut cluster = Cluster::of((1..=3).map(|number| spec(number).start()).collect());
    cluster.expect_complete();
    let connections = |filter: &str| {
        let mut ss = net.host(3).command("ss");
        ss.args(["-Htn", "state", "established", filter]);
        Run::of(&mut ss).expect_success().lines().count()
    };
    let has_all_lifelines = |ip: Ipv4Addr| {
        connections(&format!("src {ip}:4747")) == 2
            && connections(&format!("src {ip} and dport 4747")) == 2
    };
    until("all lifelines are open", || has_all_lifelines(net.host(3).ip()));

    net.host(3).move_to(UNUSED_IP);
    until("the lifelines use the new address", || has_all_lifelines(UNUSED_IP));
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn reused_address_belongs_to_new_member() {
    let net = Net::build(4);
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 4);
    let old = cluster[3].name.clone();

    cluster[3].kill();
    let heir = Spec::named("heir").on(net.host(3)).dns(&dns).seeds(&[NAME]);
    cluster.replace(3, &heir);
    let heir = heir.name;
    for number in [1, 2, 4] {
        cluster[number].expect("up", &heir);
        cluster[number].expect("down", &old);
    }
    cluster.expect_complete();
    for number in [1, 2, 4] {
        expect_address(&cluster, number, &heir, &net.host(3).ip().to_string());
        assert_eq!(cluster[number].count("down", &heir), 0, "the heir is healthy");
    }
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn dual_stack_node_reaches_ipv4_node() {
    let net = Net::build(3);
    let dns = Dns::start(&net);
    let four = net.host(1).ip().to_string();
    let both = Cluster::spec(&net, &dns, 1);
    let only_four = Cluster::spec(&net, &dns, 2).bind("0.0.0.0:4747").seeds(&[&four]);
    let mut cluster = Cluster::of(vec![both.start(), only_four.start()]);
    cluster.expect_complete();
    until("the table names the address family", || {
        let members = cluster[1].run(&["members"]).expect_success();
        members.contains(&net.host(2).ip().to_string())
    });
}

#[track_caller]
fn expect_address(cluster: &Cluster, number: usize, peer: &str, address: &str) {
    until(&format!("{} has {peer} at {address}", cluster[number].name), || {
        let members = cluster[number].run(&["members"]).expect_success();
        members.lines().any(|line| line.contains(peer) && line.contains(address))
    });
}

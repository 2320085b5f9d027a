//! Address selection on hosts with multiple interfaces or a VPN.

use super::fixtures::{agent, expect_no_down, members};
use crate::harness::{Cluster, Net, Spec, until};

#[test]
#[ignore = "needs root, ip and nft"]
fn default_route_to_another_network_does_not_matter() {
    let net = Net::build(3);
    for number in 1..=3 {
        let host = net.host(number);
        host.ip_command("route del default");
        // Give every host the same NAT address, as Vagrant does.
        host.add_dead_interface("nat0", "10.0.2.15/24");
        host.ip_command("route add default via 10.0.2.2");
    }
    expect_no_down(&members(&net, &[1, 2, 3]));
}

#[test]
#[ignore = "needs root, ip and nft"]
fn vpn_that_takes_the_default_route_changes_nothing() {
    let net = Net::build(3);
    let cluster = members(&net, &[1, 2, 3]);
    let host = net.host(3);
    host.add_dead_interface("tun0", "10.8.0.6/24");
    host.ip_command("route add 0.0.0.0/1 dev tun0");
    host.ip_command("route add 128.0.0.0/1 dev tun0");
    expect_no_down(&cluster);
}

/// Checks failover to another address. The simulator's `subnet-path-breaks` scenario additionally
/// checks that the failover causes no suspicion.
#[test]
#[ignore = "needs root, ip and nft"]
fn broken_path_is_replaced() {
    let net = Net::build(4);
    net.add_second_network();
    let cluster = members(&net, &[1, 2, 3, 4]);
    net.host(3).nft(
        "add table inet f; add chain inet f in { type filter hook input priority 0; }; \
         add chain inet f out { type filter hook output priority 0; }; \
         add rule inet f in iifname eth0 drop; add rule inet f out oifname eth0 drop",
    );
    expect_no_down(&cluster);
    for number in [1, 2, 4] {
        until(&format!("n{number} has the second address of n3"), || {
            cluster[number].run(&["members"]).expect_success().contains("10.78.0.3:4747")
        });
    }
}

#[test]
#[ignore = "needs root, ip and nft"]
fn wrong_advertised_address_is_reported_and_harmless() {
    let net = Net::build(2);
    let seed = net.host(1).ip().to_string();
    let spec = Spec::named("n2").on(net.host(2)).seeds(&[&seed]);
    let wrong = spec.args(&["--advertise", "10.77.0.99:4747"]).start();
    let mut cluster = Cluster::of(vec![agent(&net, 1), wrong]);
    cluster.expect_complete();
    cluster[2].expect_log(&["no member reaches this node at 10.77.0.99:4747"]);
    expect_no_down(&cluster);
}

#[test]
#[ignore = "needs root, ip and nft"]
fn interface_or_network_selects_the_address() {
    let net = Net::build(2);
    net.add_second_network();
    let first = Spec::named("n1").on(net.host(1)).no_seeds().args(&["--advertise", "eth1"]);
    let second = Spec::named("n2").on(net.host(2)).bind("10.78.0.0/16").seeds(&["10.78.0.1"]);
    let mut cluster = Cluster::of(vec![first.start(), second.start()]);
    cluster.expect_complete();
    until("both are at their second address", || {
        let members = cluster[2].run(&["members"]).expect_success();
        members.contains("10.78.0.1:4747") && members.contains("10.78.0.2:4747")
    });
    // Renumber the interface. The advertised address must follow.
    net.host(1).ip_command("addr del 10.78.0.1/16 dev eth1");
    net.host(1).ip_command("addr add 10.78.0.71/16 dev eth1");
    until("the new address is known", || {
        cluster[2].run(&["members"]).expect_success().contains("10.78.0.71:4747")
    });
    let wrong = Spec::named("n3").on(net.host(1)).no_seeds().bind("eth7").run();
    wrong.expect_refused(&["--bind: \"eth7\"", "eth1 (10.78.0.71)"]);
}

/// Mimics a Docker network with `internal: true`.
#[test]
#[ignore = "needs root, ip and nft"]
fn services_have_addresses_without_a_default_route() {
    let net = Net::build(2);
    for number in [1, 2] {
        net.host(number).ip_command("route del default");
    }
    let cluster = members(&net, &[1, 2]);
    cluster[2].run(&["services", "register", "web", "--port", "8080"]).expect_success();
    until("the service is known with its address", || {
        cluster[1].run(&["instances", "web"]).stdout.contains("10.77.0.2:8080")
    });
}

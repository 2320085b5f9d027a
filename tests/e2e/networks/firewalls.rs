//! Firewalls, routers and links that drop packets, reject them, or respond on a host's behalf.

use super::fixtures::{expect_no_down, members};
use crate::harness::{Cluster, Net, Run, Spec, until};

#[test]
#[ignore = "needs root, ip and nft"]
fn blocked_address_family_causes_no_false_down() {
    let net = Net::build(3);
    net.host(3).nft(
        "add table ip f; add chain ip f in { type filter hook input priority 0; }; \
         add rule ip f in udp dport 4747 drop",
    );
    let seed = format!("[{}]:4747", net.host(1).ip6());
    let spec = |number: u8| Spec::named(&format!("n{number}")).on(net.host(number)).seeds(&[&seed]);
    let mut cluster = Cluster::of((1..=3).map(|number| spec(number).start()).collect());
    cluster.expect_complete();
    expect_no_down(&cluster);
}

/// A router rejects everything but gossip, on behalf of a dead host too. That must not make the
/// host look alive.
#[test]
#[ignore = "needs root, ip and nft"]
fn dead_host_is_detected_despite_middlebox_responses() {
    let net = Net::build(5);
    let router = net.host(5);
    let mut forward = router.command("sysctl");
    let no_redirects = ["all", "eth0"].map(|name| format!("net.ipv4.conf.{name}.send_redirects=0"));
    Run::of(forward.args(["-qw", "net.ipv4.ip_forward=1"]).args(no_redirects)).expect_success();
    router.nft(
        "add table ip f; add chain ip f pass { type filter hook forward priority 0; }; \
         add rule ip f pass udp dport != 4747 reject with icmp port-unreachable; \
         add rule ip f pass meta l4proto tcp reject with tcp reset",
    );
    for number in 1..=3 {
        net.host(number).ip_command("route add 10.77.0.4 via 10.77.0.5");
    }
    let spec = |number: u8| {
        let spec = Spec::named(&format!("n{number}")).on(net.host(number));
        spec.bind("0.0.0.0:4747").seeds(&["10.77.0.1"])
    };
    let mut cluster = Cluster::of((1..=4).map(|number| spec(number).start()).collect());
    cluster.expect_complete();
    let marks = cluster.marks();
    net.link_down(4);
    let name = cluster[4].name.clone();
    cluster.expect_dead_host(&name, &marks);
}

/// The lifelines stay open, which shows that the process is alive despite the ICMP errors.
#[test]
#[ignore = "needs root, ip and nft"]
fn brief_firewall_reject_causes_no_false_down() {
    let net = Net::build(5);
    let cluster = members(&net, &[1, 2, 3, 4, 5]);
    // Put the port in an nftables set with a timeout, so that the kernel ends the outage on time
    // even if the test runs slowly.
    net.host(3).nft(
        "add table inet f; add chain inet f in { type filter hook input priority 0; }; \
         add set inet f ports { type inet_service; flags timeout; }; \
         add rule inet f in udp dport @ports reject with icmpx type port-unreachable",
    );
    // Pings can be 2 s apart, so a 1.5 s outage may miss them. Repeat it until a ping is refused.
    until("a ping was refused", || {
        net.host(3).nft("add element inet f ports { 4747 timeout 1500ms }");
        expect_no_down(&cluster);
        cluster.agents().iter().any(|agent| agent.counter("pings_refused") > 0)
    });
}

/// The router fragments large datagrams, or silently drops them if Don't Fragment is set.
#[test]
#[ignore = "needs root, ip and nft"]
fn records_cross_a_link_with_a_small_mtu() {
    let mut net = Net::build(2);
    net.add_behind(2, 9);
    let router = net.host(2);
    router.ip_command("route replace 172.17.0.9 dev inner mtu lock 576");
    router.ip_command("route replace 10.77.0.1 dev eth0 mtu lock 576");
    router.nft(
        "add table ip f; add chain ip f out { type filter hook output priority 0; }; \
         add rule ip f out icmp type destination-unreachable drop",
    );
    let cluster = members(&net, &[1, 9]);
    for agent in cluster.agents() {
        let tags = [1, 2, 3].map(|number| format!("t{number}={}", "x".repeat(800)));
        agent.run(&["tags", "set", &tags[0], &tags[1], &tags[2]]).expect_success();
    }
    until("each has the tags of the other", || {
        cluster.agents().iter().all(|agent| {
            let members = agent.run(&["members", "--json"]).expect_success();
            members.matches("\"t3\":\"xxx").count() == 2
        })
    });
}

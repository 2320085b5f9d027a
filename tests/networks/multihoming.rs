//! Networks as people have them: several interfaces, address families, VPNs, NAT, published ports and virtual addresses.
//! No agent has a flag for its network, unless the name of the test says so.

use std::time::Duration;

use crate::harness::{Agent, Cluster, Host, Net, Run, Spec, secs, until, whenever_until};

/// Longer than a node without answers would be held up.
const LONG: Duration = secs(12);

/// Starts an agent on each of these hosts, and waits until all are members. The first one is the seed of the others.
#[track_caller]
fn members(net: &Net, numbers: &[u8]) -> Cluster {
    let mut cluster = Cluster::of(numbers.iter().map(|number| agent(net, *number)).collect());
    cluster.expect_complete();
    cluster
}

/// Host 1 is the seed.
fn agent(net: &Net, number: u8) -> Agent {
    let seed = net.host(1).ip().to_string();
    Spec::named(&format!("n{number}")).on(net.host(number)).seeds(&[&seed]).start()
}

/// Checks that nobody is reported down for [`LONG`], and that all see each other then.
#[track_caller]
fn expect_no_down(cluster: &Cluster) {
    let names = cluster.names();
    whenever_until("nobody is down", LONG, || {
        cluster.agents().iter().all(|agent| names.iter().all(|peer| agent.count("down", peer) == 0))
    });
    cluster.expect_views(&names);
}

#[test]
fn default_route_to_another_network_does_not_matter() {
    let Some(net) = Net::build(3) else { return };
    for number in 1..=3 {
        let host = net.host(number);
        host.ip_command("route del default");
        // As with Vagrant, this address is the same on all hosts.
        host.add_dead_interface("nat0", "10.0.2.15/24");
        host.ip_command("route add default via 10.0.2.2");
    }
    expect_no_down(&members(&net, &[1, 2, 3]));
}

#[test]
fn vpn_that_takes_the_default_route_changes_nothing() {
    let Some(net) = Net::build(3) else { return };
    let cluster = members(&net, &[1, 2, 3]);
    let host = net.host(3);
    host.add_dead_interface("tun0", "10.8.0.6/24");
    host.ip_command("route add 0.0.0.0/1 dev tun0");
    host.ip_command("route add 128.0.0.0/1 dev tun0");
    expect_no_down(&cluster);
}

#[test]
fn closed_address_family_causes_no_down() {
    let Some(net) = Net::build(3) else { return };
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

/// The scenario `subnet-path-breaks` checks that this happens before a suspicion.
#[test]
fn broken_path_is_replaced() {
    let Some(net) = Net::build(4) else { return };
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

/// The router lets only datagrams to agents pass. It rejects others, also those to a dead host. On each host, a service mesh
/// takes all connections.
#[test]
fn host_is_down_although_others_answer_for_it() {
    let Some(net) = Net::build(5) else { return };
    let router = net.host(5);
    let mut forward = router.command("sysctl");
    let no_redirects = ["all", "eth0"].map(|name| format!("net.ipv4.conf.{name}.send_redirects=0"));
    Run::of(forward.args(["-qw", "net.ipv4.ip_forward=1"]).args(no_redirects)).expect_success();
    router.nft(
        "add table ip f; add chain ip f pass { type filter hook forward priority 0; }; \
         add rule ip f pass udp dport != 4747 reject with icmp port-unreachable",
    );
    for number in 1..=3 {
        let host = net.host(number);
        host.ip_command("route add 10.77.0.4 via 10.77.0.5");
        // The agent itself stands for the proxy of the mesh.
        host.nft(
            "add table ip mesh; add chain ip mesh out { type nat hook output priority -100; }; \
             add rule ip mesh out meta l4proto tcp redirect to :4747",
        );
    }
    let spec = |number: u8| {
        let spec = Spec::named(&format!("n{number}")).on(net.host(number));
        spec.bind("0.0.0.0:4747").seeds(&["10.77.0.1"])
    };
    let mut cluster = Cluster::of((1..=4).map(|number| spec(number).start()).collect());
    cluster.expect_complete();
    let marks = cluster.marks();
    net.unplug(4);
    let name = cluster[4].name.clone();
    cluster.expect_dead_host(&name, &marks);
}

#[test]
fn member_behind_nat_stays_up() {
    let Some(mut net) = Net::build(4) else { return };
    net.add_behind(4, 9);
    expect_no_down(&members(&net, &[1, 2, 3, 9]));
}

/// The others hold it down meanwhile, and none of the addresses that it names leads to it.
#[test]
fn paused_member_behind_nat_returns() {
    let Some(mut net) = Net::build(3) else { return };
    net.add_behind(3, 9);
    let cluster = members(&net, &[1, 2, 9]);
    cluster[3].freeze();
    cluster[1].expect_view(&[&cluster[2].name]);
    cluster[3].thaw();
    cluster.expect_views(&cluster.names());
}

/// Publishes the port of a container on its host, which is a router to it.
fn publish(router: &Host, inner: &str, protocols: &[&str]) {
    router.nft("add chain ip nat in { type nat hook prerouting priority -100; }");
    router.nft("flush chain ip nat in");
    for protocol in protocols {
        router
            .nft(&format!("add rule ip nat in iifname eth0 {protocol} dport 4747 dnat to {inner}"));
    }
}

fn set_inner_address(container: &Host, inner: &str) {
    container.ip_command("addr flush dev eth0");
    container.ip_command(&format!("addr add {inner}/16 dev eth0"));
    container.ip_command("route add default via 172.17.0.1");
}

/// Each host gives its container the same address, and nobody was told to advertise the published port.
#[test]
fn containers_on_three_hosts_do_not_depend_on_the_seed() {
    let Some(mut net) = Net::build(3) else { return };
    for number in 1..=3 {
        net.add_behind(number, 10 + number);
        set_inner_address(net.host(10 + number), "172.17.0.2");
        publish(net.host(number), "172.17.0.2", &["udp", "tcp"]);
    }
    let mut cluster = Cluster::of((11..=13).map(|number| agent(&net, number)).collect());
    cluster.expect_complete();
    let rest = [cluster[2].name.clone(), cluster[3].name.clone()];
    until("the others answer each other", || {
        let pings = [cluster[2].run(&["ping", &rest[1]]), cluster[3].run(&["ping", &rest[0]])];
        pings.iter().all(Run::succeeded)
    });
    cluster[1].crash();
    cluster[2].expect_view(&[&rest[1]]);
    cluster[3].expect_view(&[&rest[0]]);
    whenever_until("the others keep each other", LONG, || {
        cluster[2].count("down", &rest[1]) == 0 && cluster[3].count("down", &rest[0]) == 0
    });
}

#[test]
fn seed_that_is_published_for_tcp_only_is_explained() {
    let Some(mut net) = Net::build(2) else { return };
    net.add_behind(1, 9);
    publish(net.host(1), "172.17.0.9", &["tcp"]);
    let _seed = Spec::named("n9").on(net.host(9)).no_seeds().start();
    let other = agent(&net, 2);
    other.expect_log(&["no seed answers", "open for TCP only"]);
}

/// The router still sends the old flows to the old address of the container.
#[test]
fn restarted_container_with_published_port_returns() {
    let Some(mut net) = Net::build(2) else { return };
    net.add_behind(2, 9);
    let (router, container) = (net.host(2), net.host(9));
    let advertised = format!("{}:4747", router.ip());
    let seed = net.host(1).ip().to_string();
    let spec = Spec::named("n9").on(container).args(&["--advertise", &advertised]).seeds(&[&seed]);
    publish(router, "172.17.0.9", &["udp", "tcp"]);
    let mut cluster = Cluster::of(vec![agent(&net, 1), spec.start()]);
    cluster.expect_complete();

    cluster[2].crash();
    set_inner_address(container, "172.17.0.10");
    publish(router, "172.17.0.10", &["udp", "tcp"]);
    cluster.replace(2, &spec);
    let name = cluster[2].name.clone();
    until("the new process is a member", || cluster[1].count("up", &name) == 2);
    cluster.expect_complete();
    let marks = cluster.marks();
    whenever_until("both stay up", LONG, || cluster.is_unchanged_since(&marks));
}

/// Each new flow to the address leads to any of the three, the caller included.
#[test]
fn virtual_address_as_seed_leaves_nobody_alone() {
    let Some(net) = Net::build(3) else { return };
    for number in 1..=3 {
        net.host(number).nft(
            "add table ip v; add chain ip v out { type nat hook output priority -100; }; \
             add rule ip v out ip daddr 10.96.0.1 udp dport 4747 dnat to \
             numgen random mod 3 map { 0 : 10.77.0.1, 1 : 10.77.0.2, 2 : 10.77.0.3 }",
        );
    }
    for _ in 0..4 {
        let spec = |number: u8| {
            Spec::named(&format!("n{number}")).on(net.host(number)).seeds(&["10.96.0.1"])
        };
        let mut cluster = Cluster::of((1..=3).map(|number| spec(number).start()).collect());
        cluster.expect_complete();
    }
}

#[test]
fn wrong_advertised_address_is_reported_and_harmless() {
    let Some(net) = Net::build(2) else { return };
    let seed = net.host(1).ip().to_string();
    let spec = Spec::named("n2").on(net.host(2)).seeds(&[&seed]);
    let wrong = spec.args(&["--advertise", "10.77.0.99:4747"]).start();
    let mut cluster = Cluster::of(vec![agent(&net, 1), wrong]);
    cluster.expect_complete();
    cluster[2].expect_log(&["no member reaches this node at 10.77.0.99:4747"]);
    expect_no_down(&cluster);
}

#[test]
fn interface_or_network_selects_the_address() {
    let Some(net) = Net::build(2) else { return };
    net.add_second_network();
    let first = Spec::named("n1").on(net.host(1)).no_seeds().args(&["--advertise", "eth1"]);
    let second = Spec::named("n2").on(net.host(2)).bind("10.78.0.0/16").seeds(&["10.78.0.1"]);
    let mut cluster = Cluster::of(vec![first.start(), second.start()]);
    cluster.expect_complete();
    until("both are at their second address", || {
        let members = cluster[2].run(&["members"]).expect_success();
        members.contains("10.78.0.1:4747") && members.contains("10.78.0.2:4747")
    });
    // Its network gives the host another address.
    net.host(1).ip_command("addr del 10.78.0.1/16 dev eth1");
    net.host(1).ip_command("addr add 10.78.0.71/16 dev eth1");
    until("the new address is known", || {
        cluster[2].run(&["members"]).expect_success().contains("10.78.0.71:4747")
    });
    let wrong = Spec::named("n3").on(net.host(1)).no_seeds().bind("eth7").run();
    wrong.expect_refused(&["--bind: \"eth7\"", "eth1 (10.78.0.71)"]);
}

/// As in a network of Docker with `internal: true`.
#[test]
fn services_of_hosts_without_default_route_have_their_addresses() {
    let Some(net) = Net::build(2) else { return };
    for number in [1, 2] {
        net.host(number).ip_command("route del default");
    }
    let cluster = members(&net, &[1, 2]);
    cluster[2].run(&["services", "register", "web", "--port", "8080"]).expect_success();
    until("the service is known with its address", || {
        cluster[1].run(&["instances", "web"]).stdout.contains("10.77.0.2:8080")
    });
}

/// Routers divide long datagrams, or drop them without a word if these may not be divided.
#[test]
fn records_pass_a_link_with_short_packets() {
    let Some(mut net) = Net::build(2) else { return };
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

/// As with keepalived. The router of the newcomer drops answers from another address than the one that was asked.
#[test]
fn node_behind_nat_joins_at_second_address_of_seed() {
    let Some(mut net) = Net::build(2) else { return };
    net.add_behind(2, 9);
    net.host(1).add_address([10, 77, 0, 201].into());
    let first = agent(&net, 1);
    let newcomer = Spec::named("n9").on(net.host(9)).seeds(&["10.77.0.201"]).start();
    let mut cluster = Cluster::of(vec![first, newcomer]);
    cluster.expect_complete();
    expect_no_down(&cluster);
}

/// The connections between the nodes stay open, so the process lives.
#[test]
fn firewall_that_refuses_for_a_moment_causes_no_down() {
    let Some(net) = Net::build(5) else { return };
    let cluster = members(&net, &[1, 2, 3, 4, 5]);
    // The kernel ends the refusal, so a slow test cannot prolong it.
    net.host(3).nft(
        "add table inet f; add chain inet f in { type filter hook input priority 0; }; \
         add set inet f ports { type inet_service; flags timeout; }; \
         add rule inet f in udp dport @ports reject with icmpx type port-unreachable",
    );
    // A member may be pinged only every 2 s, so one refusal can pass unnoticed.
    until("a ping was refused", || {
        net.host(3).nft("add element inet f ports { 4747 timeout 1500ms }");
        expect_no_down(&cluster);
        cluster.agents().iter().any(|agent| agent.counter("pings_refused") > 0)
    });
}

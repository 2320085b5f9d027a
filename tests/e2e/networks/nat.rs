//! Members behind a NAT or a virtual IP, and containers with published ports.

use super::fixtures::{LONG, agent, expect_no_down, members};
use crate::harness::{Cluster, Host, Net, Run, Spec, holds_for, until};

#[test]
#[ignore = "needs root, ip and nft"]
fn member_behind_nat_stays_up() {
    let mut net = Net::build(4);
    net.add_behind(4, 9);
    expect_no_down(&members(&net, &[1, 2, 3, 9]));
}

/// The member is declared down while paused, and none of its advertised addresses is reachable.
#[test]
#[ignore = "needs root, ip and nft"]
fn paused_member_behind_nat_returns() {
    let mut net = Net::build(3);
    net.add_behind(3, 9);
    let cluster = members(&net, &[1, 2, 9]);
    cluster[3].freeze();
    cluster[1].expect_view(&[&cluster[2].name]);
    cluster[3].thaw();
    cluster.expect_views(&cluster.names());
}

/// Forwards the gossip port from `router` to the container at `inner`, like `docker run --publish`.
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

/// All containers have the same private address, and none uses `--advertise`.
#[test]
#[ignore = "needs root, ip and nft"]
fn containers_on_three_hosts_do_not_depend_on_the_seed() {
    let mut net = Net::build(3);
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
    cluster[1].kill();
    cluster[2].expect_view(&[&rest[1]]);
    cluster[3].expect_view(&[&rest[0]]);
    holds_for("the other members stay connected", LONG, || {
        cluster[2].count("down", &rest[1]) == 0 && cluster[3].count("down", &rest[0]) == 0
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn seed_published_for_tcp_only_is_diagnosed() {
    let mut net = Net::build(2);
    net.add_behind(1, 9);
    publish(net.host(1), "172.17.0.9", &["tcp"]);
    let _seed = Spec::named("n9").on(net.host(9)).no_seeds().start();
    let other = agent(&net, 2);
    other.expect_log(&["no seed answers", "UDP is blocked"]);
}

/// After the restart, the NAT still maps existing flows to the container's old address.
#[test]
#[ignore = "needs root, ip and nft"]
fn restarted_container_with_published_port_returns() {
    let mut net = Net::build(2);
    net.add_behind(2, 9);
    let (router, container) = (net.host(2), net.host(9));
    let advertised = format!("{}:4747", router.ip());
    let seed = net.host(1).ip().to_string();
    let spec = Spec::named("n9").on(container).args(&["--advertise", &advertised]).seeds(&[&seed]);
    publish(router, "172.17.0.9", &["udp", "tcp"]);
    let mut cluster = Cluster::of(vec![agent(&net, 1), spec.start()]);
    cluster.expect_complete();

    cluster[2].kill();
    set_inner_address(container, "172.17.0.10");
    publish(router, "172.17.0.10", &["udp", "tcp"]);
    cluster.replace(2, &spec);
    let name = cluster[2].name.clone();
    until("the new process is a member", || cluster[1].count("up", &name) == 2);
    cluster.expect_complete();
    let marks = cluster.marks();
    holds_for("both stay up", LONG, || cluster.is_unchanged_since(&marks));
}

/// The seed has a secondary address, as with keepalived. It must reply from that address, or the
/// joining node's NAT drops the reply.
#[test]
#[ignore = "needs root, ip and nft"]
fn node_behind_nat_joins_through_a_secondary_seed_address() {
    let mut net = Net::build(2);
    net.add_behind(2, 9);
    net.host(1).add_address([10, 77, 0, 201].into());
    let first = agent(&net, 1);
    let newcomer = Spec::named("n9").on(net.host(9)).seeds(&["10.77.0.201"]).start();
    let mut cluster = Cluster::of(vec![first, newcomer]);
    cluster.expect_complete();
    expect_no_down(&cluster);
}

/// Each new flow to the virtual IP reaches a random member, possibly the sender itself.
#[test]
#[ignore = "needs root, ip and nft"]
fn all_nodes_join_through_a_virtual_ip() {
    let net = Net::build(3);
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

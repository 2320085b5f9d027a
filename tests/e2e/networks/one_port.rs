//! Failure detection behind a firewall that opens only the gossip port, and the warnings of an
//! agent for which that is not enough.

use crate::harness::{Agent, Cluster, Host, Net, Spec, until};

/// Starts three agents whose timeouts are too long to end during a test.
fn cluster(net: &Net) -> Cluster {
    let mut agents = Vec::new();
    for number in 1..=3 {
        let spec = Spec::named(&format!("n{number}")).on(net.host(number)).seeds(&["10.77.0.1"]);
        agents.push(spec.args(&["--down-after", "5m", "--bind", "0.0.0.0:4747"]).start());
    }
    let mut cluster = Cluster::of(agents);
    cluster.expect_complete();
    cluster
}

fn filter(host: &Host, rules: &[&str]) {
    host.nft("add table ip f; add chain ip f in { type filter hook input priority 0; }");
    for rule in rules {
        host.nft(&format!("add rule ip f in {rule}"));
    }
}

fn problems(agent: &Agent) -> String {
    agent.status()["problems"].to_string()
}

/// Waits until the status has a warning, and checks that it is logged once.
fn expect_warning(agent: &Agent, text: &str) {
    until(text, || problems(agent).contains(text));
    agent.expect_log(&[text]);
    assert_eq!(agent.log().matches(text).count(), 1);
}

#[test]
#[ignore = "needs root, ip and nft"]
fn pause_and_crash_are_recognised_with_one_port_and_no_icmp() {
    let net = Net::build(3);
    let rules = [
        "meta l4proto icmp drop",
        "ct state established accept",
        "meta l4proto { tcp, udp } th dport 4747 accept",
        "iifname eth0 drop",
    ];
    for number in 1..=3 {
        filter(net.host(number), &rules);
    }
    let mut cluster = cluster(&net);
    let victim = cluster[3].name.clone();
    until("the lifelines are open", || cluster[1].counter("lifelines_opened") >= 2);
    let marks = cluster.marks();
    cluster[3].freeze();
    cluster.expect_all("busy", &victim, &marks);
    cluster[3].kill();
    for number in [1, 2] {
        cluster[number].expect_log(&["member down", "process_exited"]);
        assert_eq!(problems(&cluster[number]), "[]");
    }
}

#[test]
#[ignore = "needs root, ip and nft"]
fn blocked_tcp_is_reported_until_it_works() {
    let net = Net::build(3);
    filter(net.host(3), &["tcp dport 4747 drop"]);
    let cluster = cluster(&net);
    expect_warning(&cluster[1], "TCP to the member at 10.77.0.3:4747 is blocked");
    net.host(3).nft("flush chain ip f in");
    until("the warning ends", || problems(&cluster[1]) == "[]");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn intercepting_proxy_is_reported() {
    let net = Net::build(3);
    // Istio's proxy forwards incoming connections from this address.
    net.host(3).nft(
        "add table ip mesh; add chain ip mesh in { type nat hook input priority 100; }; \
         add rule ip mesh in tcp dport 4747 snat to 127.0.0.6",
    );
    let cluster = cluster(&net);
    expect_warning(&cluster[3], "a proxy intercepts");
    assert_eq!(problems(&cluster[1]), "[]");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn failed_sends_are_reported_with_the_kernel_error() {
    let net = Net::build(3);
    let cluster = cluster(&net);
    net.host(2).ip_command("route add blackhole 10.77.0.3");
    expect_warning(&cluster[2], "cannot send to 10.77.0.3:4747: Invalid argument");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn datagrams_that_waited_during_a_pause_are_dropped() {
    let net = Net::build(3);
    let cluster = cluster(&net);
    let before = cluster[1].counter("host_probes_sent");
    cluster[3].freeze();
    until("the host has been probed for 5 s", || {
        cluster[1].counter("host_probes_sent") > before + 12
    });
    cluster[3].thaw();
    until("old datagrams are dropped", || cluster[3].counter("stale") > 0);
}

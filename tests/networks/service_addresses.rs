//! A service is offered at an address at which its callers reach it. The tests call the service.

use serde_json::Value;

use super::fixtures::agent;
use crate::harness::wait::until_some;
use crate::harness::{Agent, Host, Net, Program, Run, Spec, until};

/// Starts a web server that answers with the number of its host, and registers it.
fn serve(host: &Host, agent: &Agent) -> Program {
    let script = format!(
        "import socket\n\
         server = socket.create_server(('::', 9002), family=socket.AF_INET6, dualstack_ipv6=True)\n\
         print('listening', flush=True)\n\
         while True:\n    \
             client, _ = server.accept()\n    \
             client.recv(4096)\n    \
             client.sendall(b'HTTP/1.0 200 OK\\r\\n\\r\\n{}')\n    \
             client.close()",
        host.number
    );
    let server = Program::start(host.command("python3").args(["-c", &script]));
    server.expect("listening");
    agent.run(&["services", "register", "billing", "--port", "9002"]).expect_success();
    server
}

fn instances(caller: &Agent) -> Vec<Value> {
    let printed = caller.run(&["instances", "billing", "--json"]).stdout;
    serde_json::from_str(&printed).unwrap_or_default()
}

/// Waits until the caller's agent offers the instance of `owner` without doubt, and returns its addresses.
#[track_caller]
fn offered(caller: &Agent, owner: &Agent) -> Vec<String> {
    until_some("the instance is offered", || {
        let instance = instances(caller).into_iter().find(|one| one["node"] == *owner.name)?;
        if !instance["member"]["reachability"].is_null() {
            return None;
        }
        serde_json::from_value(instance["addrs"].clone()).ok()
    })
}

/// Returns the number of the host that answers at `addr`.
fn call(from: &Host, addr: &str) -> Option<u8> {
    let arguments = ["--noproxy", "*", "--silent", "--max-time", "5", addr];
    Run::of(from.command("curl").args(arguments)).stdout.parse().ok()
}

fn publish_ports(router: &Host, inner: &str) {
    router.nft("add chain ip nat in { type nat hook prerouting priority -100; }");
    router.nft(&format!("add rule ip nat in iifname eth0 dnat to {inner}"));
}

#[test]
fn newcomer_gets_only_addresses_that_work() {
    let Some(net) = Net::build(5) else { return };
    let mut members = Vec::new();
    for number in 1..=4 {
        // Each host names the address of its own site first.
        let host = net.host(number);
        host.add_dead_interface("site", &format!("192.168.{number}.1/24"));
        host.ip_command("route replace default dev site");
        let spec = Spec::named(&format!("n{number}")).on(host).seeds(&["10.77.0.1"]);
        let agent = spec.args(&["--advertise", &format!("192.168.{number}.1:4747")]).start_ready();
        members.push((serve(host, &agent), agent));
    }
    let mut newcomer = agent(&net, 5);
    newcomer.expect_ready();
    for (number, (_, owner)) in (1..).zip(&members) {
        for addr in offered(&newcomer, owner) {
            assert_eq!(call(net.host(5), &addr), Some(number), "{addr}");
        }
    }
}

#[test]
fn containers_with_one_address_call_each_other() {
    let Some(mut net) = Net::build(2) else { return };
    let mut members = Vec::new();
    for number in 1..=2 {
        net.add_behind(number, 10 + number);
        let container = net.host(10 + number);
        container.ip_command("addr flush dev eth0");
        container.ip_command("addr add 172.17.0.2/16 dev eth0");
        container.ip_command("route add default via 172.17.0.1");
        publish_ports(net.host(number), "172.17.0.2");
        let mut agent = agent(&net, 10 + number);
        agent.expect_ready();
        members.push((serve(container, &agent), agent));
    }
    until("each container reaches the other", || {
        let first = call(net.host(12), &offered(&members[1].1, &members[0].1)[0]);
        let second = call(net.host(11), &offered(&members[0].1, &members[1].1)[0]);
        (first, second) == (Some(11), Some(12))
    });
}

#[test]
fn host_without_hairpin_nat_reaches_its_own_service() {
    let Some(mut net) = Net::build(2) else { return };
    net.add_behind(2, 9);
    publish_ports(net.host(2), "172.17.0.9");
    let outside = agent(&net, 1);
    let spec = Spec::named("n9").on(net.host(9)).seeds(&["10.77.0.1"]);
    let inside = spec.args(&["--advertise", "10.77.0.2:4747"]).start_ready();
    let _server = serve(net.host(9), &inside);
    assert_eq!(call(net.host(9), &offered(&inside, &inside)[0]), Some(9));
    assert_eq!(call(net.host(1), &offered(&outside, &inside)[0]), Some(9));
}

#[test]
fn floating_address_is_not_offered() {
    let Some(net) = Net::build(2) else { return };
    net.host(1).add_address([10, 77, 0, 200].into());
    let [owner, caller] = [1, 2].map(|number| {
        let spec = Spec::named(&format!("n{number}")).on(net.host(number));
        spec.seeds(&["10.77.0.200"]).start_ready()
    });
    let _server = serve(net.host(1), &owner);
    until("the host's own address is offered", || offered(&caller, &owner)[0] == "10.77.0.1:9002");
}

#[test]
fn ipv6_address_is_offered_only_where_it_answers() {
    let Some(net) = Net::build(3) else { return };
    net.host(3).nft(
        "add table ip6 f; add chain ip6 f in { type filter hook input priority 0; policy drop; }",
    );
    let [mut owner, with_ipv6, without_ipv6] = [1, 2, 3].map(|number| agent(&net, number));
    owner.expect_ready();
    let _server = serve(net.host(1), &owner);
    until("both families are offered", || offered(&with_ipv6, &owner).len() == 2);
    assert_eq!(offered(&without_ipv6, &owner), ["10.77.0.1:9002"]);
}

#[test]
fn instance_that_only_relays_reach_is_marked_and_comes_last() {
    let Some(net) = Net::build(3) else { return };
    let [first, second, caller] = [1, 2, 3].map(|number| {
        let mut agent = agent(&net, number);
        agent.expect_ready();
        agent
    });
    let _servers = [serve(net.host(1), &first), serve(net.host(2), &second)];
    offered(&caller, &first);
    offered(&caller, &second);

    net.partition(&[1], &[3]);
    caller.expect("unreachable", &first.name);
    caller.expect_log(&["member unreachable", &first.name]);
    until("`members` shows it", || caller.run(&["members"]).stdout.contains("alive, unreachable"));
    for _ in 0..10 {
        assert_eq!(instances(&caller)[0]["node"], *second.name);
    }

    net.heal();
    caller.expect("reachable", &first.name);
    assert_eq!(call(net.host(3), &offered(&caller, &first)[0]), Some(1));
}

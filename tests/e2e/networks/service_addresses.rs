//! Discovery returns service addresses that the caller can reach. The tests make real requests.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde_json::Value;

use super::fixtures::agent;
use crate::harness::http::Api;
use crate::harness::wait::until_some;
use crate::harness::{Agent, Dns, Host, Net, Program, Run, Spec, holds_for, secs, until};

const DROP_IPV6: &str =
    "add table ip6 f; add chain ip6 f in { type filter hook input priority 0; policy drop; }";

const BILLING: &str = "billing.service.chisme.internal";

/// Starts a web server that responds with its host number, and registers it as `billing`.
fn serve(host: &Host, agent: &Agent) -> Program {
    let server = web_server(host);
    agent.run(&["services", "register", "billing", "--port", "9002"]).expect_success();
    server
}

fn web_server(host: &Host) -> Program {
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
    server
}

#[test]
#[ignore = "needs root, ip and python3"]
fn default_check_moves_to_loopback_if_the_server_answers_there() {
    let net = Net::build(1);
    let agent = Spec::named("n1").on(net.host(1)).no_seeds().start_ready();
    for (listens_at, later_client) in [("0.0.0.0", "127.0.0.1"), ("10.77.0.1", "10.77.0.1")] {
        let script = format!(
            "import socket\n\
             server = socket.create_server(('{listens_at}', 3306))\n\
             while True: print('from', server.accept()[1][0], flush=True)"
        );
        let mut command = net.host(1).command(env!("CARGO_BIN_EXE_chisme"));
        command.env("CHISME_RUNTIME_DIR", agent.dir());
        command.args(["run", "--service", "db:3306", "--interval", "200ms", "--drain", "0s"]);
        let mut run = Program::start(command.args(["--", "python3", "-c", &script]));
        let clients = until_some("the server has had four checks", || {
            let mut lines = run.lines();
            lines.retain(|line| line.starts_with("from"));
            (lines.len() >= 4).then_some(lines)
        });
        assert_eq!(clients[0], "from 10.77.0.1");
        assert_eq!(clients[3], format!("from {later_client}"));
        run.signal(rustix::process::Signal::TERM);
        run.expect_end();
    }
}

fn instances(caller: &Agent) -> Vec<Value> {
    let printed = caller.run(&["instances", "billing", "--json"]).stdout;
    serde_json::from_str(&printed).unwrap_or_default()
}

/// Waits until `caller` considers `provider`'s instance reachable, and returns the instance's
/// addresses.
#[track_caller]
fn offered(caller: &Agent, provider: &Agent) -> Vec<String> {
    until_some("the instance is offered", || {
        let instance = instances(caller).into_iter().find(|one| one["node"] == *provider.name)?;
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

/// Starts an agent that also serves DNS. Host 1 is the seed.
fn dns_agent(net: &Net, number: u8, more: &[&str]) -> Agent {
    let spec = Spec::named(&format!("n{number}")).on(net.host(number)).seeds(&["10.77.0.1"]);
    spec.args(&["--dns", "127.0.0.1:8600"]).args(more).start_ready()
}

/// Queries the agent on `host` with `dig` and returns the lines of the answer.
fn dig(host: &Host, query: &[&str]) -> Vec<String> {
    let mut command = host.command("dig");
    let printed = Run::of(command.args(["@127.0.0.1", "-p", "8600", "+short"]).args(query)).stdout;
    printed.lines().map(str::to_owned).collect()
}

fn health(caller: &Agent, query: &str) -> Vec<Value> {
    let rows = Api::of(caller.dir()).get(&format!("/v1/health/service/billing{query}")).json();
    serde_json::from_value(rows).unwrap_or_default()
}

fn consul_address(row: &Value) -> String {
    let own = row["Service"]["Address"].as_str().filter(|address| !address.is_empty());
    own.or(row["Node"]["Address"].as_str()).expect("an address").to_owned()
}

/// Waits until DNS, `/v1/instances` and Consul's `?passing` all return IPv4 addresses that reach
/// exactly the `expected` hosts.
#[track_caller]
fn expect_calls(host: &Host, caller: &Agent, expected: &[u8]) {
    let expected: BTreeSet<Option<u8>> = expected.iter().copied().map(Some).collect();
    until("each interface leads to the expected hosts", || {
        let mut native = Vec::new();
        for instance in instances(caller) {
            native.extend(instance["addrs"][0].as_str().map(|addr| addr.replace(":9002", "")));
        }
        let consul = health(caller, "?passing").iter().map(consul_address).collect();
        [dig(host, &[BILLING]), native, consul].iter().all(|ips: &Vec<String>| {
            let answers = ips.iter().map(|ip| call(host, &format!("{ip}:9002")));
            ips.len() == expected.len() && answers.collect::<BTreeSet<_>>() == expected
        })
    });
}

fn publish_ports(router: &Host, inner: &str) {
    router.nft("add chain ip nat in { type nat hook prerouting priority -100; }");
    router.nft(&format!("add rule ip nat in iifname eth0 dnat to {inner}"));
}

#[test]
#[ignore = "needs root, ip, nft, python3 and curl"]
fn newcomer_gets_only_addresses_that_work() {
    let net = Net::build(5);
    let mut members = Vec::new();
    for number in 1..=4 {
        // Each host advertises a site-local address that the other hosts cannot reach.
        let host = net.host(number);
        host.add_dead_interface("site", &format!("192.168.{number}.1/24"));
        host.ip_command("route replace default dev site");
        let spec = Spec::named(&format!("n{number}")).on(host).seeds(&["10.77.0.1"]);
        let agent = spec.args(&["--advertise", &format!("192.168.{number}.1:4747")]).start_ready();
        members.push((serve(host, &agent), agent));
    }
    let mut newcomer = agent(&net, 5);
    newcomer.expect_ready();
    for (number, (_, provider)) in (1..).zip(&members) {
        for addr in offered(&newcomer, provider) {
            assert_eq!(call(net.host(5), &addr), Some(number), "{addr}");
        }
    }
}

#[test]
#[ignore = "needs root, ip, nft, python3 and curl"]
fn containers_with_the_same_private_address_reach_each_other() {
    let mut net = Net::build(2);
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
#[ignore = "needs root, ip, nft, python3 and curl"]
fn host_without_hairpin_nat_reaches_its_own_service() {
    let mut net = Net::build(2);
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
#[ignore = "needs root, ip, nft and python3"]
fn floating_address_is_not_offered() {
    let net = Net::build(2);
    net.host(1).add_address([10, 77, 0, 200].into());
    let [provider, caller] = [1, 2].map(|number| {
        let spec = Spec::named(&format!("n{number}")).on(net.host(number));
        spec.seeds(&["10.77.0.200"]).start_ready()
    });
    let _server = serve(net.host(1), &provider);
    until("the host's own address is offered", || {
        offered(&caller, &provider)[0] == "10.77.0.1:9002"
    });
}

#[test]
#[ignore = "needs root, ip, nft and python3"]
fn ipv6_address_is_offered_only_where_it_answers() {
    let net = Net::build(3);
    net.host(3).nft(DROP_IPV6);
    let [mut provider, with_ipv6, without_ipv6] = [1, 2, 3].map(|number| agent(&net, number));
    provider.expect_ready();
    let _server = serve(net.host(1), &provider);
    until("both families are offered", || offered(&with_ipv6, &provider).len() == 2);
    assert_eq!(offered(&without_ipv6, &provider), ["10.77.0.1:9002"]);

    net.host(2).nft(DROP_IPV6);
    until("the broken family is withdrawn", || {
        offered(&with_ipv6, &provider) == ["10.77.0.1:9002"]
    });
    net.host(2).nft("delete table ip6 f");
    until("both families are offered again", || offered(&with_ipv6, &provider).len() == 2);
}

#[test]
#[ignore = "needs root, ip, nft, python3, curl and dig"]
fn unreachable_instance_is_left_out_and_listed_with_the_reason() {
    let net = Net::build(3);
    let [first, second, caller] = [1, 2, 3].map(|number| dns_agent(&net, number, &[]));
    let _servers = [serve(net.host(1), &first), serve(net.host(2), &second)];
    expect_calls(net.host(3), &caller, &[1, 2]);

    net.partition(&[1], &[3]);
    caller.expect("unreachable", &first.name);
    caller.expect_log(&["member unreachable", &first.name]);
    until("`members` shows it", || caller.run(&["members"]).stdout.contains("alive, unreachable"));
    expect_calls(net.host(3), &caller, &[2]);
    until("the full health list has a critical check with the reason", || {
        let check = &health(&caller, "")[0]["Checks"][1];
        check["Status"] == "critical" && check["Output"].to_string().contains("unreachable")
    });
    until("`services` shows it", || caller.run(&["services"]).stdout.contains("(unreachable)"));
    let targets = Api::of(caller.dir()).get("/v1/prometheus/billing").json();
    assert_eq!(targets.as_array().map(Vec::len), Some(2), "{targets}");

    net.heal();
    caller.expect("reachable", &first.name);
    expect_calls(net.host(3), &caller, &[1, 2]);
}

#[test]
#[ignore = "needs root, ip, nft, python3, curl and dig"]
fn lossy_instance_is_left_out_and_its_host_is_named() {
    let net = Net::build(3);
    let [sick, healthy, caller] = [1, 2, 3].map(|number| dns_agent(&net, number, &[]));
    let _servers = [serve(net.host(1), &sick), serve(net.host(2), &healthy)];
    expect_calls(net.host(3), &caller, &[1, 2]);

    net.host(1).nft(
        "add table ip f; add chain ip f in { type filter hook input priority 0; }; \
         add rule ip f in iifname != lo numgen random mod 100 < 70 drop",
    );
    caller.expect("lossy", &sick.name);
    caller.expect_log(&["member lossy", &sick.name, "loss_percent"]);
    expect_calls(net.host(3), &caller, &[2]);
    until("`members` shows it", || {
        let table = caller.run(&["members"]).stdout;
        table.contains("alive, lossy") && table.contains("% packet loss")
    });
    let members = Api::of(caller.dir()).get("/v1/members").json();
    let member = members.as_array().into_iter().flatten().find(|one| one["name"] == *sick.name);
    assert!(member.expect("a member")["loss_percent"].as_u64() >= Some(40), "{members}");
    let status = caller.status();
    let problem = status["problems"][0].as_str().unwrap_or_default();
    assert!(problem.starts_with(&format!("{} is lossy", sick.name)), "{status}");
    let metrics = Api::of(caller.dir()).get("/metrics").body;
    let series = format!("chisme_member_loss_ratio{{member=\"{}\"}}", sick.name);
    assert!(metrics.contains(&series) && metrics.contains("chisme_lossy_members 1"), "{metrics}");

    net.host(1).nft("delete table ip f");
    caller.expect("loss_ended", &sick.name);
    expect_calls(net.host(3), &caller, &[1, 2]);
    assert_eq!(caller.status()["member_problems"], 0);
    assert!(!Api::of(caller.dir()).get("/metrics").body.contains(&series));
}

#[test]
#[ignore = "needs root, ip, nft, python3, curl and dig"]
fn calls_stay_in_the_zone_until_it_has_no_instance() {
    let net = Net::build(4);
    let caller = dns_agent(&net, 1, &["--prefer", "zone,region"]);
    let [far, mut middle, near] = [2, 3, 4].map(|number| dns_agent(&net, number, &[]));
    for (agent, zone, region) in [
        (&caller, "zone=a", "region=eu"),
        (&near, "zone=a", "region=eu"),
        (&middle, "zone=b", "region=eu"),
        (&far, "zone=c", "region=us"),
    ] {
        agent.run(&["tags", "set", zone, region]).expect_success();
    }
    let _servers = [(2, &far), (3, &middle), (4, &near)].map(|(n, one)| serve(net.host(n), one));
    expect_calls(net.host(1), &caller, &[4]);
    expect_calls(net.host(2), &far, &[2, 3, 4]);
    until("`near` sorts all instances", || {
        let sorted: Vec<_> = health(&caller, "?near=_agent").iter().map(consul_address).collect();
        sorted == ["10.77.0.4", "10.77.0.3", "10.77.0.2"]
    });

    until("`near` takes a node's name", || {
        let rows = health(&caller, "?near=n2.chisme.test");
        rows.first().map(consul_address).is_some_and(|first| first == "10.77.0.2")
    });

    near.run(&["services", "drain", "billing"]).expect_success();
    expect_calls(net.host(1), &caller, &[3]);
    middle.kill();
    expect_calls(net.host(1), &caller, &[2]);
    until("`services` shows the instance of the down member", || {
        caller.run(&["services"]).stdout.contains(&format!("{} (down)", middle.name))
    });
}

#[test]
#[ignore = "needs root, ip, nft, python3 and dig"]
fn consul_node_name_resolves() {
    let net = Net::build(2);
    let caller = dns_agent(&net, 1, &[]);
    let provider = Spec::named("Web_2").on(net.host(2)).seeds(&["10.77.0.1"]).start_ready();
    let _server = serve(net.host(2), &provider);
    let row = until_some("the instance is listed", || health(&caller, "").pop());
    assert_eq!(row["Node"]["Node"], "web-2.chisme.test");
    assert_eq!(dig(net.host(1), &["web-2.chisme.test.node.chisme.internal"]), ["10.77.0.2"]);
    let node = Api::of(caller.dir()).get("/v1/catalog/node/web-2.chisme.test").json();
    assert_eq!(node["Services"]["billing"]["Port"], 9002);
}

#[test]
#[ignore = "needs root, ip, nft, python3 and dig"]
fn masquerading_router_is_not_offered() {
    let mut net = Net::build(2);
    net.add_behind(2, 9);
    let caller = dns_agent(&net, 1, &[]);
    let inside = dns_agent(&net, 9, &[]);
    let _servers = [web_server(net.host(2)), serve(net.host(9), &inside)];
    caller.expect("unreachable", &inside.name);
    assert_eq!(dig(net.host(1), &[BILLING]), ["172.17.0.9"]);
}

#[test]
#[ignore = "needs root, ip, nft, python3, curl and dig"]
fn service_address_recovers_after_a_route_outage() {
    let mut net = Net::build(2);
    net.add_behind(2, 9);
    let add_route = "route add 172.17.0.0/16 via 10.77.0.2";
    net.host(1).ip_command(add_route);
    let caller = dns_agent(&net, 1, &[]);
    let inside = dns_agent(&net, 9, &[]);
    let _servers = [web_server(net.host(2)), serve(net.host(9), &inside)];
    expect_calls(net.host(1), &caller, &[9]);

    net.host(1).ip_command("route del 172.17.0.0/16");
    holds_for("the router is not offered", secs(12), || {
        !dig(net.host(1), &[BILLING]).contains(&"10.77.0.2".to_owned())
    });
    net.host(1).ip_command(add_route);
    expect_calls(net.host(1), &caller, &[9]);
    assert_eq!(offered(&caller, &inside), ["172.17.0.9:9002"]);
}

#[test]
#[ignore = "needs root, ip, nft, python3, curl and dig"]
fn agent_in_a_container_finds_the_service_on_its_host() {
    let mut net = Net::build(2);
    net.add_behind(2, 9);
    net.host(2).nft("add chain ip nat in { type nat hook prerouting priority -100; }");
    net.host(2).nft("add rule ip nat in iifname eth0 th dport 4747 dnat to 172.17.0.9");
    let outside = dns_agent(&net, 1, &[]);
    let inside = dns_agent(&net, 9, &["--advertise", "10.77.0.2:4747"]);
    let _server = web_server(net.host(2));
    let register = ["services", "register", "billing", "--port", "9002", "--check", "port"];
    inside.run(&register).expect_success();
    expect_calls(net.host(1), &outside, &[2]);
    expect_calls(net.host(9), &inside, &[2]);
}

#[test]
#[ignore = "needs root, ip, nft, python3, curl and dig"]
fn loopback_address_is_offered_only_on_its_own_host() {
    let net = Net::build(2);
    let [provider, other] = [1, 2].map(|number| dns_agent(&net, number, &[]));
    let spec = Spec::named("beside").on(net.host(1)).seeds(&["10.77.0.1"]);
    let beside = spec.bind("0.0.0.0:4800").start_ready();
    let _servers = [web_server(net.host(1)), web_server(net.host(2))];
    let register = ["services", "register", "billing", "--port", "9002", "--address", "127.0.0.1"];
    let registered = provider.run(&register);
    assert!(registered.stderr.contains("offered only on this host"), "{registered}");
    provider.expect_log(&["has the loopback address 127.0.0.1"]);
    expect_calls(net.host(1), &provider, &[1]);
    assert_eq!(offered(&beside, &provider), ["127.0.0.1:9002"]);
    until("the other host knows it", || {
        other.run(&["services"]).stdout.contains("only on its host")
    });
    expect_calls(net.host(2), &other, &[]);
    assert_eq!(health(&other, ""), [] as [Value; 0]);
}

#[test]
#[ignore = "needs root, ip, nft, dnsmasq and dig"]
fn dns_resolves_instances_registered_by_host_name() {
    let net = Net::build(2);
    let mut dns = Dns::start(&net);
    dns.publish(&[("db.chisme.test", &[net.host(2).ip()])]);
    let agent = dns_agent(&net, 1, &["--dns-server", &dns.addr()]);
    let register = ["services", "register", "billing", "--port", "9002"];
    agent.run(&[&register[..], &["--address", "db.chisme.test"]].concat()).expect_success();
    for transport in ["+notcp", "+tcp"] {
        until("the CNAME has the address of its target", || {
            dig(net.host(1), &[transport, BILLING]) == ["db.chisme.test.", "10.77.0.2"]
        });
    }

    // A CNAME cannot coexist with other records, so a second instance forces plain A records.
    agent.run(&[&register[..], &["--id", "second"]].concat()).expect_success();
    until("the answer has the addresses of both instances", || {
        let found = BTreeSet::from_iter(dig(net.host(1), &[BILLING]));
        found == ["10.77.0.1", "10.77.0.2"].map(String::from).into()
    });

    dns.publish(&[("db.chisme.test", &[Ipv4Addr::new(10, 77, 0, 99)])]);
    let has_new_address = || dig(net.host(1), &[BILLING]).contains(&"10.77.0.99".to_owned());
    until("the answer follows the name", has_new_address);
    dns.stop();
    holds_for("an outage of the name server keeps the address", secs(12), has_new_address);
}

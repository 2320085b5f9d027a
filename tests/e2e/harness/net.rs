//! A test network whose hosts are network namespaces on a bridge. nftables rules on the bridge
//! simulate partitions and packet loss.
//!
//! Networks are isolated from each other, so they all use the same addresses: host 7 is 10.77.0.7
//! and fd77::7.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use super::Run;

static NETS: AtomicU32 = AtomicU32::new(0);

/// The name server's host number.
pub(crate) const DNS_HOST: u8 = 250;

/// A host of a [`Net`].
#[derive(Clone, Debug)]
pub(crate) struct Host {
    /// The host number, which is also the last part of the host's IP addresses.
    pub(crate) number: u8,
    /// The name of the host's network namespace.
    pub(crate) namespace: String,
}

impl Host {
    /// Returns the host's initial IPv4 address.
    pub(crate) const fn ip(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, self.number)
    }

    /// Returns the host's IPv6 address.
    pub(crate) fn ip6(&self) -> Ipv6Addr {
        Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, self.number.into())
    }

    /// Adds an address to the host.
    pub(crate) fn add_address(&self, ip: IpAddr) {
        let spec = match ip {
            IpAddr::V4(ip) => format!("addr add {ip}/16 dev eth0"),
            IpAddr::V6(ip) => format!("addr add {ip}/64 dev eth0 nodad"),
        };
        in_namespace(&self.namespace, &spec);
    }

    /// Replaces the host's IPv4 address, as if it had moved to another network.
    pub(crate) fn move_to(&self, ip: Ipv4Addr) {
        in_namespace(&self.namespace, &format!("addr del {}/16 dev eth0", self.ip()));
        self.add_address(ip.into());
        in_namespace(&self.namespace, "route replace default dev eth0");
    }

    /// Runs `ip` on the host with the given arguments.
    pub(crate) fn ip_command(&self, arguments: &str) {
        in_namespace(&self.namespace, arguments);
    }

    /// Adds an interface that cannot reach any other host, like an unrelated VPN.
    pub(crate) fn add_dead_interface(&self, name: &str, address: &str) {
        self.ip_command(&format!("link add {name} type veth peer name {name}x"));
        self.ip_command(&format!("link set {name}x up"));
        self.ip_command(&format!("link set {name} up"));
        self.ip_command(&format!("addr add {address} dev {name}"));
    }

    /// Runs an nftables script on the host.
    pub(crate) fn nft(&self, rules: &str) {
        nft(&self.namespace, rules);
    }

    /// Returns a command that runs `program` on this host. `ip` execs the program, so the child's
    /// PID is the program's PID.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace, program]);
        command
    }
}

/// Several hosts on one bridge. Dropping it removes all its namespaces.
pub(crate) struct Net {
    prefix: String,
    hosts: Vec<Host>,
}

impl Net {
    /// Creates a network with the given number of hosts, plus a DNS host.
    ///
    /// # Panics
    /// If this process is not root, or `ip` or `nft` is missing.
    pub(crate) fn build(hosts: u8) -> Self {
        assert!(rustix::process::geteuid().is_root(), "network namespaces need root");
        let number = NETS.fetch_add(1, Ordering::Relaxed);
        let mut net =
            Self { prefix: format!("chisme-{}-{number}", std::process::id()), hosts: Vec::new() };
        let switch = net.switch();
        ip(&format!("netns add {switch}"));
        in_namespace(&switch, "link add br0 type bridge forward_delay 0 mcast_snooping 0");
        in_namespace(&switch, "link set br0 up");
        nft(&switch, RULES);
        for number in (1..=hosts).chain([DNS_HOST]) {
            net.plug_in(number);
        }
        net
    }

    fn plug_in(&mut self, number: u8) {
        let host = Host { number, namespace: format!("{}-h{number}", self.prefix) };
        let switch = self.switch();
        let namespace = &host.namespace;
        ip(&format!("netns add {namespace}"));
        self.hosts.push(host.clone());
        in_namespace(
            &switch,
            &format!("link add p{number} type veth peer name eth0 netns {namespace}"),
        );
        in_namespace(&switch, &format!("link set p{number} master br0 up"));
        in_namespace(namespace, "link set lo up");
        in_namespace(namespace, "link set eth0 up");
        host.add_address(host.ip().into());
        host.add_address(host.ip6().into());
        in_namespace(namespace, "route add default dev eth0");
    }

    /// Connects the hosts to a second network, on which host N has the address 10.78.0.N.
    pub(crate) fn add_second_network(&self) {
        let switch = self.switch();
        in_namespace(&switch, "link add br1 type bridge forward_delay 0 mcast_snooping 0");
        in_namespace(&switch, "link set br1 up");
        for Host { number, namespace } in &self.hosts {
            let link = format!("link add q{number} type veth peer name eth1 netns {namespace}");
            in_namespace(&switch, &link);
            in_namespace(&switch, &format!("link set q{number} master br1 up"));
            in_namespace(namespace, "link set eth1 up");
            in_namespace(namespace, &format!("addr add 10.78.0.{number}/16 dev eth1"));
        }
    }

    /// Adds host `number` behind a NAT on host `router`. Other hosts only see the router's address.
    pub(crate) fn add_behind(&mut self, router: u8, number: u8) {
        let namespace = format!("{}-h{number}", self.prefix);
        let router = self.host(router).clone();
        ip(&format!("netns add {namespace}"));
        router.ip_command(&format!("link add inner type veth peer name eth0 netns {namespace}"));
        router.ip_command("link set inner up");
        router.ip_command("addr add 172.17.0.1/16 dev inner");
        let mut forward = router.command("sysctl");
        Run::of(forward.args(["-qw", "net.ipv4.ip_forward=1"])).expect_success();
        router.nft(
            "add table ip nat; add chain ip nat out { type nat hook postrouting priority 100; }; \
             add rule ip nat out oifname eth0 masquerade",
        );
        let host = Host { number, namespace };
        host.ip_command("link set lo up");
        host.ip_command("link set eth0 up");
        host.ip_command(&format!("addr add 172.17.0.{number}/16 dev eth0"));
        host.ip_command("route add default via 172.17.0.1");
        self.hosts.push(host);
    }

    /// Returns the host with the given number.
    #[track_caller]
    pub(crate) fn host(&self, number: u8) -> &Host {
        self.hosts.iter().find(|host| host.number == number).expect("a host of this network")
    }

    /// Returns the host that runs the name server.
    pub(crate) fn dns_host(&self) -> &Host {
        self.host(DNS_HOST)
    }

    /// Drops all frames between the two groups, in both directions.
    pub(crate) fn partition(&self, left: &[u8], right: &[u8]) {
        self.partition_oneway(left, right);
        self.partition_oneway(right, left);
    }

    /// Drops all frames from one group to the other, but not in the other direction.
    pub(crate) fn partition_oneway(&self, from: &[u8], to: &[u8]) {
        let mut pairs = Vec::new();
        for from in from {
            for to in to {
                pairs.push(format!(r#""p{from}" . "p{to}""#));
            }
        }
        let pairs = pairs.join(", ");
        nft(&self.switch(), &format!("add element bridge faults cuts {{ {pairs} }}"));
    }

    /// Disconnects a host from the bridge.
    pub(crate) fn link_down(&self, number: u8) {
        in_namespace(&self.switch(), &format!("link set p{number} down"));
    }

    /// Reconnects a host to the bridge.
    pub(crate) fn link_up(&self, number: u8) {
        in_namespace(&self.switch(), &format!("link set p{number} up"));
    }

    /// Drops the given percentage of all IP packets at random.
    pub(crate) fn lose(&self, percent: u8) {
        let rule = "add rule bridge faults loss meta protocol { ip, ip6 }";
        let switch = self.switch();
        nft(&switch, &format!("{rule} numgen random mod 100 < {percent} counter drop"));
    }

    /// Returns the number of packets dropped at random since [`lose`](Self::lose) was called.
    pub(crate) fn lost(&self) -> u64 {
        let mut command = Command::new("ip");
        let switch = self.switch();
        command.args(["netns", "exec", &switch, "nft", "list chain bridge faults loss"]);
        let rules = Run::of(&mut command).expect_success();
        let count = rules.split("packets ").nth(1).and_then(|rest| rest.split(' ').next());
        count.and_then(|count| count.parse().ok()).expect("a rule with a counter")
    }

    /// Ends all partitions and packet loss.
    pub(crate) fn heal(&self) {
        nft(&self.switch(), "flush set bridge faults cuts; flush chain bridge faults loss");
    }

    fn switch(&self) -> String {
        format!("{}-sw", self.prefix)
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        for namespace in self.hosts.iter().map(|host| host.namespace.clone()).chain([self.switch()])
        {
            let _ = Command::new("ip").args(["netns", "del", &namespace]).status();
        }
    }
}

const RULES: &str = "
table bridge faults {
    set cuts { type ifname . ifname; }
    chain cut { type filter hook forward priority 0; iifname . oifname @cuts drop; }
    chain loss { type filter hook forward priority 1; }
}";

fn ip(arguments: &str) {
    Run::of(Command::new("ip").args(arguments.split_whitespace())).expect_success();
}

fn in_namespace(namespace: &str, arguments: &str) {
    ip(&format!("-n {namespace} {arguments}"));
}

fn nft(namespace: &str, script: &str) {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", namespace, "nft", script]).stdin(Stdio::null());
    Run::of(&mut command).expect_success();
}

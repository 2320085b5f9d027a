//! A network for short tests, whose nodes all run on the runtime of the test.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::host::{Host, Owner, new_host, unknown_seed};
use crate::links::hosts::HostId;
use crate::links::state::{LinkFaults, Power, SharedState};

/// An in-memory network, for tests with `#[tokio::test(start_paused = true)]`. See the
/// [crate](crate) for an example.
///
/// The network carries only chisme's own traffic, with a latency of 1 ms by default. Clones control
/// the same network. Faults accumulate, and last until [`heal`](Self::heal). A fault that names an
/// unknown host or would have no effect panics, so that a typo cannot make a test pass.
///
/// For the same reason, dropping the last clone panics if a node has looked up a seed that is
/// neither a [`host`](Self::host) nor a [`dns_name`](Self::dns_name). So keep the network until the
/// end of the test.
#[derive(Clone, Debug)]
pub struct Network {
    state: SharedState,
    rng_seed: u64,
    started: Instant,
    _seed_check: Arc<SeedCheck>,
}

/// Checks the seeds when it is dropped. Until then, the test may still add their hosts.
#[derive(Debug)]
struct SeedCheck(SharedState);

/// The owner of a network's host. It only supplies the host's random seed.
#[derive(Debug)]
struct HostSeed(u64);

impl Network {
    /// Creates a network without hosts. `rng_seed` determines all of its randomness.
    pub fn new(rng_seed: u64) -> Self {
        let state = SharedState::new(rng_seed);
        let _seed_check = Arc::new(SeedCheck(state.clone()));
        Self { state, rng_seed, started: Instant::now(), _seed_check }
    }

    /// Returns the host with this name and adds it if it is new. From then on, the name works as a
    /// seed.
    ///
    /// # Panics
    /// Panics outside of a tokio runtime.
    pub fn host(&self, name: &str) -> Host {
        self.host_with_clock_rate(name, 1.0)
    }

    /// Internal: like [`host`](Self::host), with a monotonic clock that drifts. 1.01 is 1 % fast.
    pub fn host_with_clock_rate(&self, name: &str, clock_rate: f64) -> Host {
        let mut state = self.state.lock();
        let host = state.hosts.add(name);
        let owner = HostSeed(self.rng_seed ^ state.random());
        new_host(self.state.clone(), host, owner, self.started.elapsed(), clock_rate)
    }

    /// Makes a DNS name stand for these hosts, like a headless Service, and adds new ones.
    /// As an SRV name, it lists the nodes that run on them. With an empty list, the name does not
    /// exist.
    pub fn dns_name(&self, name: &str, hosts: &[&str]) {
        let mut state = self.state.lock();
        let hosts = hosts.iter().map(|host| state.hosts.add(host)).collect();
        state.hosts.set_dns_name(name, hosts);
    }

    /// Gives a host an address, and adds the host if it is new. Without this call, hosts are
    /// numbered from 10.0.0.1.
    pub fn address(&self, host: &str, ip: IpAddr) {
        let mut state = self.state.lock();
        let host = state.hosts.add(host);
        state.hosts.take_ip(host, ip);
    }

    /// Drops all packets between two groups of hosts, in both directions. Other hosts still reach
    /// both groups.
    ///
    /// # Panics
    /// Panics if a group is empty, or if a host is unknown or in both groups.
    #[track_caller]
    pub fn partition(&self, one: &[&str], other: &[&str]) {
        self.partition_oneway(one, other);
        self.partition_oneway(other, one);
    }

    /// Drops the packets that the hosts in `from` send to those in `to`.
    ///
    /// # Panics
    /// Panics if a group is empty, or if a host is unknown or in both groups.
    #[track_caller]
    pub fn partition_oneway(&self, from: &[&str], to: &[&str]) {
        let links = self.links(from, to);
        self.state.lock().faults.cuts.extend(links);
    }

    /// Sets the latency of the links between two groups of hosts, in each direction. A round trip
    /// takes twice as long.
    ///
    /// In-flight packets keep their old latency, so reducing the latency reorders packets.
    ///
    /// # Panics
    /// Panics if a group is empty, or if a host is unknown or in both groups.
    #[track_caller]
    pub fn delay(&self, one: &[&str], other: &[&str], latency: Duration) {
        for (from, to) in self.links(one, other) {
            self.state
                .lock()
                .faults
                .latencies
                .extend([((from, to), latency), ((to, from), latency)]);
        }
    }

    /// Drops this fraction of the packets between hosts, from 0.0 to 1.0.
    ///
    /// # Panics
    /// Panics if `share` is out of range.
    #[track_caller]
    pub fn loss(&self, share: f64) {
        assert!((0.0..=1.0).contains(&share), "loss must be from 0.0 to 1.0, not {share}");
        self.state.lock().faults.loss = share;
    }

    /// Removes all partitions, delays and packet loss. Does not restart nodes.
    pub fn heal(&self) {
        self.state.lock().faults = LinkFaults::default();
    }

    /// Kills the nodes on a host, like SIGKILL.
    ///
    /// The host stays up and refuses packets to their ports, so peers detect the crash within
    /// milliseconds. To restart the service, start a new node on the host.
    ///
    /// The nodes stop sending immediately. Their handles show the old view until
    /// [`stopped`](chisme::Cluster::stopped) returns, so await it before you read them.
    ///
    /// **Your own tasks keep running.** To kill a whole process, use the crate
    /// `chisme-faults`.
    ///
    /// # Panics
    /// Panics if no node runs on the host.
    #[track_caller]
    pub fn kill(&self, host: &str) {
        self.end_nodes(host, Power::On);
    }

    /// Like [`kill`](Self::kill), but the whole host dies, as in a power failure. It is silent
    /// until a node starts there again, so peers need about 4 s to detect it.
    ///
    /// # Panics
    /// Panics if no node runs on the host.
    #[track_caller]
    pub fn power_off(&self, host: &str) {
        self.end_nodes(host, Power::Off);
    }

    #[track_caller]
    fn end_nodes(&self, host: &str, power: Power) {
        let id = self.id(host);
        self.state.lock().set_power(id, power);
        let nodes = self.state.lock().disconnect_nodes(id);
        assert!(!nodes.is_empty(), "no node runs on host {host:?}");
        for node in nodes {
            node.abort();
        }
    }

    #[track_caller]
    fn links(&self, from: &[&str], to: &[&str]) -> Vec<(HostId, HostId)> {
        assert!(
            !from.is_empty() && !to.is_empty(),
            "a partition or delay needs hosts on both sides"
        );
        let mut links = Vec::new();
        for sender in from {
            assert!(
                !to.contains(sender),
                "host {sender:?} is on both sides of the partition or delay"
            );
            for receiver in to {
                links.push((self.id(sender), self.id(receiver)));
            }
        }
        links
    }

    #[track_caller]
    fn id(&self, host: &str) -> HostId {
        let id = self.state.lock().hosts.find(host);
        let Some(id) = id else { panic!("there is no host {host:?}: add it with Network::host") };
        id
    }
}

impl Owner for HostSeed {
    fn rng_seed(&self) -> u64 {
        self.0
    }
}

impl Drop for SeedCheck {
    fn drop(&mut self) {
        self.0.lock().is_open = false;
        let Some(name) = self.0.lock().unknown_seed() else { return };
        // The test has failed already, probably for this reason. A second panic would abort it.
        if std::thread::panicking() {
            return eprintln!("{}", unknown_seed(&name));
        }
        panic!("{}", unknown_seed(&name));
    }
}

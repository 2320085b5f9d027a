//! The names and addresses of simulated hosts.
//!
//! Each host has an automatic address, and takes any other address that it binds or advertises.
//! Several hosts can take the same address, such as 127.0.0.1. The port then tells them apart.
//! A host that moves gets the next automatic address, and gives up the others.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

/// The first host's automatic address. Further hosts are numbered consecutively.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

/// A host that moves goes from 10.0.x.y to 10.1.x.y and so on, through this many subnets.
const SUBNETS: u8 = 128;

/// The start of the ephemeral port range (RFC 6335).
const FIRST_DYNAMIC_PORT: u16 = 49_152;

/// A host's position in the order in which the hosts were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostId(pub usize);

impl HostId {
    fn first_ip(self) -> Ipv4Addr {
        let index = u32::try_from(self.0).expect("each host takes memory");
        Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + index)
    }

    /// Returns a generator whose sequence differs for every host and every restart.
    pub fn rng(self, rng_seed: u64, elapsed: Duration) -> ChaCha8Rng {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&rng_seed.to_le_bytes());
        key[8..16].copy_from_slice(&elapsed.as_nanos().to_le_bytes()[..8]);
        key[16..].copy_from_slice(&self.first_ip().to_ipv6_mapped().octets());
        ChaCha8Rng::from_seed(key)
    }
}

/// The hosts of a network, with their addresses and DNS names.
#[derive(Debug, Default)]
pub struct Hosts {
    entries: Vec<Entry>,
    /// The DNS records, by normalized name.
    records: BTreeMap<String, Vec<HostId>>,
    last_dynamic_port: u16,
}

#[derive(Debug)]
struct Entry {
    name: String,
    automatic_ip: Ipv4Addr,
    /// The addresses that the host has taken, with the latest at the end.
    taken: Vec<IpAddr>,
    /// Every port that the host has bound so far.
    ports: BTreeSet<u16>,
}

impl Entry {
    /// Returns an address from 10.128.0.1 on, for when another host has taken the automatic one.
    fn spare_ip(&self) -> IpAddr {
        (self.automatic_ip | Ipv4Addr::new(0, SUBNETS, 0, 0)).into()
    }
}

impl Hosts {
    /// Adds the host if it is new.
    pub fn add(&mut self, name: &str) -> HostId {
        if let Some(known) = self.find(name) {
            return known;
        }
        let host = HostId(self.entries.len());
        self.entries.push(Entry {
            name: name.to_owned(),
            automatic_ip: host.first_ip(),
            taken: Vec::new(),
            ports: BTreeSet::new(),
        });
        self.set_dns_name(name, vec![host]);
        host
    }

    /// Returns the host with this name.
    pub fn find(&self, name: &str) -> Option<HostId> {
        self.entries.iter().position(|entry| entry.name == name).map(HostId)
    }

    pub(crate) fn name(&self, host: HostId) -> &str {
        &self.entries[host.0].name
    }

    /// Makes a DNS name stand for these hosts.
    pub fn set_dns_name(&mut self, name: &str, hosts: Vec<HostId>) {
        self.records.insert(normalize(name), hosts);
    }

    /// Returns the hosts behind a DNS name, or `None` if the test has not declared the name.
    pub fn behind(&self, name: &str) -> Option<&[HostId]> {
        self.records.get(&normalize(name)).map(Vec::as_slice)
    }

    /// Like [`behind`](Self::behind), but returns addresses, and knows `localhost`.
    pub fn resolve(&self, name: &str) -> Option<Vec<IpAddr>> {
        if normalize(name) == "localhost" {
            return Some(vec![Ipv4Addr::LOCALHOST.into()]);
        }
        Some(self.behind(name)?.iter().map(|host| self.ip(*host)).collect())
    }

    /// Returns the address that the host's name resolves to.
    pub fn ip(&self, host: HostId) -> IpAddr {
        let entry = &self.entries[host.0];
        if let Some(taken) = entry.taken.iter().rfind(|ip| !ip.is_loopback()) {
            return *taken;
        }
        let automatic = entry.automatic_ip.into();
        let is_taken = self.entries.iter().any(|other| other.taken.contains(&automatic));
        if is_taken { entry.spare_ip() } else { automatic }
    }

    /// Gives the host its next automatic address, and releases its other addresses.
    pub fn move_to_new_address(&mut self, host: HostId) {
        let entry = &mut self.entries[host.0];
        let mut octets = entry.automatic_ip.octets();
        octets[1] = (octets[1] + 1) % SUBNETS;
        entry.automatic_ip = octets.into();
        entry.taken.clear();
    }

    /// Adds an address to the host.
    pub fn take_ip(&mut self, host: HostId, ip: IpAddr) {
        let taken = &mut self.entries[host.0].taken;
        if !ip.is_unspecified() && !taken.contains(&ip) {
            taken.push(ip);
        }
    }

    /// Routes packets for `addr` to the host.
    pub fn take(&mut self, host: HostId, addr: SocketAddr) {
        self.take_ip(host, addr.ip());
        self.entries[host.0].ports.insert(addr.port());
    }

    /// Returns an ephemeral port. All hosts draw from one range, because they may share an address.
    pub fn dynamic_port(&mut self) -> u16 {
        self.last_dynamic_port = self.last_dynamic_port.wrapping_add(1).max(FIRST_DYNAMIC_PORT);
        self.last_dynamic_port
    }

    /// Returns the host that receives what `sender` sends to `to`. Among several hosts with the
    /// address, prefers one that uses the port, then one that has taken it, then the sender.
    pub fn locate(&self, sender: HostId, to: SocketAddr) -> Option<HostId> {
        let is_local = to.ip().is_loopback() || to.ip().is_unspecified();
        let mut best = None;
        for (index, entry) in self.entries.iter().enumerate() {
            let host = HostId(index);
            let has_taken = entry.taken.contains(&to.ip()) || (is_local && host == sender);
            if has_taken || to.ip() == entry.automatic_ip || to.ip() == entry.spare_ip() {
                let rank = (entry.ports.contains(&to.port()), has_taken, host == sender);
                best = best.max(Some((rank, host)));
            }
        }
        best.map(|(_, host)| host)
    }
}

fn normalize(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

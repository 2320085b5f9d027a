//! The demo environment: the agents, the DNS server and the screen.
//!
//! Each agent's view is built from its events. Every wait is bounded by the demo's overall timeout.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use chisme_terminal::io_message;
use rand::RngExt;
use tokio::sync::mpsc;

use super::agents::{Agent, Home, Output};
use super::table::{Screen, seen_after};
use crate::api::events::EventLine;
use crate::dns::static_zone::{Entry, StaticZone};

pub(super) const AGENTS: usize = 5;

/// The port offset for the agent that restarts at a new address.
pub(super) const MOVED: usize = AGENTS;

/// The demo's DNS zone. `SERVICE` is the name of the SRV record in this zone.
pub(super) const ZONE: &str = "demo.test";
const SERVICE: &str = "_chisme._udp.demo.test";

/// The capacity of the channel that carries the agents' events.
const MAX_QUEUED_EVENTS: usize = 1024;

/// The demo's processes and state.
pub(super) struct Environment {
    pub(super) agents: Vec<Agent>,
    pub(super) dns: StaticZone,
    pub(super) screen: Screen,
    /// The membership events received so far.
    pub(super) events: Vec<EventLine>,
    /// The merged output of all agents.
    outputs: mpsc::Receiver<Output>,
    output_sender: mpsc::Sender<Output>,
    pub(super) net: Net,
    // Declared last so that on drop the agents are killed before their directories are removed.
    home: Home,
}

impl Environment {
    /// Sets up the DNS server, directory and cookie, without starting any agents.
    pub(super) async fn set_up() -> anyhow::Result<Self> {
        let net = Net::find_free_ports()?;
        let dns = StaticZone::start(ZONE).await?;
        let dir = tempfile::TempDir::with_prefix("chisme-demo-").map_err(|error| {
            anyhow!(
                "cannot create a directory for the agents in {}: {}; set TMPDIR to a writable directory",
                std::env::temp_dir().display(),
                io_message(&error)
            )
        })?;
        let mut rng = rand::rng();
        let cookie = format!("{:032x}{:032x}", rng.random::<u128>(), rng.random::<u128>());
        let home = Home { dir, cookie, dns: dns.addr };
        let (output_sender, outputs) = mpsc::channel(MAX_QUEUED_EVENTS);
        let mut agents = Vec::new();
        for index in 0..AGENTS {
            let name = format!("node{}@demo", index + 1);
            // The first three agents use an SRV seed, which lists every agent. The rest use an
            // A/AAAA seed, which points to the first agent.
            let seed = if index < 3 { SERVICE.to_owned() } else { format!("{ZONE}:{}", net.port) };
            agents.push(Agent::new(&home, index, name, seed));
        }
        let screen = Screen::new(agents.iter().map(|agent| agent.name.clone()));
        let events = Vec::new();
        Ok(Self { agents, dns, screen, events, outputs, output_sender, net, home })
    }

    /// Starts agent `index`. Its port is the base port plus `offset`, where `offset` is either
    /// `index` or [`MOVED`].
    pub(super) fn start(&mut self, index: usize, offset: usize) -> anyhow::Result<()> {
        let mut bind = self.net.addrs(offset);
        if self.net.has_v6 && index + 1 == AGENTS {
            // Give the last agent only an IPv6 address, so that it needs the AAAA records to join.
            bind.remove(0);
        }
        self.screen.rows[index].start();
        self.agents[index].start(&self.home, bind, &self.output_sender)
    }

    /// Describes each agent that exited unexpectedly, including its last log lines.
    pub(super) async fn ended_agents(&mut self) -> Vec<String> {
        let mut ended = Vec::new();
        for agent in &mut self.agents {
            ended.extend(agent.unexpected_end().await);
        }
        ended
    }

    /// Stops all agents in parallel.
    pub(super) async fn clear(&mut self) {
        let mut ends = Vec::new();
        for mut agent in self.agents.drain(..) {
            ends.push(tokio::spawn(async move { agent.stop().await }));
        }
        // Close the channel so that agents do not block on events that will never be read.
        self.outputs.close();
        for end in ends {
            _ = end.await;
        }
    }

    /// Publishes an SRV record for each running agent. Also publishes the first agent's addresses
    /// at the zone apex.
    pub(super) fn publish(&mut self) {
        let mut entries = Vec::new();
        let mut hosts = Vec::new();
        // The addresses for the zone apex. A/AAAA records carry no port, so include only the
        // addresses of an agent that listens on the port given in the seed.
        let mut ips = BTreeSet::new();
        for agent in self.agents.iter().filter(|agent| agent.child.is_some()) {
            let host = format!("{}.{ZONE}", agent.name.split('@').next().unwrap_or_default());
            // An SRV record has one port per target, so both families must use the same port.
            let port = agent.addrs[0].port();
            entries.push(Entry::service(SERVICE, port, &host));
            for addr in &agent.addrs {
                if addr.port() == port {
                    hosts.push(Entry::address(&host, addr.ip()));
                }
                if addr.port() == self.net.port {
                    ips.insert(addr.ip());
                }
            }
        }
        for ip in ips {
            entries.push(Entry::address(ZONE, ip));
        }
        entries.extend(hosts);
        self.dns.publish(&entries);
    }

    /// Waits until every agent in `group` sees the rest of the group, and no other agent, as up.
    pub(super) async fn until_view(&mut self, group: &[usize]) -> anyhow::Result<()> {
        self.until(|env| env.sees_exactly(group)).await
    }

    /// Sleeps for `time`, while still applying events to the table.
    pub(super) async fn pause(&mut self, time: Duration) -> anyhow::Result<()> {
        tokio::time::timeout(time, self.until(|_| false)).await.unwrap_or(Ok(()))
    }

    /// Returns whether every agent in `group` sees the rest of the group as alive, and no agent
    /// outside the group as alive or suspect.
    pub(super) fn sees_exactly(&self, group: &[usize]) -> bool {
        for &observer in group {
            for (peer, &seen) in self.screen.rows[observer].view.iter().enumerate() {
                let is_as_wanted = match seen {
                    _ if peer == observer => true,
                    Some("alive") => group.contains(&peer),
                    Some("suspect") => false,
                    _ => !group.contains(&peer),
                };
                if !is_as_wanted {
                    return false;
                }
            }
        }
        true
    }

    /// Processes events until `done` returns true.
    ///
    /// # Errors
    /// Fails if an agent exits unexpectedly.
    pub(super) async fn until(&mut self, done: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        while !done(self) {
            match self.outputs.recv().await {
                Some(Output::Event(event)) => self.add(*event)?,
                Some(Output::Ended { agent, run }) => {
                    let Agent { name, child, run: last_run, .. } = &self.agents[agent];
                    let is_unexpected = child.is_some() && run == *last_run;
                    ensure!(!is_unexpected, "{name} has closed its output");
                }
                None => bail!("all agents have exited"),
            }
        }
        Ok(())
    }

    fn add(&mut self, event: EventLine) -> anyhow::Result<()> {
        let Some(peer) = &event.peer else { return Ok(()) };
        let observer = self.index(&event.node)?;
        let peer = self.index(peer)?;
        if let Some(seen) = seen_after(&event.event) {
            self.screen.rows[observer].view[peer] = Some(seen);
        }
        self.screen.refresh()?;
        self.events.push(event);
        Ok(())
    }

    fn index(&self, name: &str) -> anyhow::Result<usize> {
        let index = self.agents.iter().position(|agent| agent.name == name);
        index.with_context(|| format!("an event about {name}, which is not a demo agent"))
    }
}

/// The addresses that the agents may use.
pub(super) struct Net {
    /// The first agent's port. The other agents use the ports that follow.
    port: u16,
    /// Whether this host has IPv6.
    pub(super) has_v6: bool,
}

impl Net {
    /// Finds enough consecutive free ports for all agents, outside the ephemeral range.
    fn find_free_ports() -> anyhow::Result<Self> {
        const PORTS: std::ops::Range<u16> = 20_000..30_000;
        const TRIES: usize = 100;
        let has_v6 = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
        for _ in 0..TRIES {
            let net = Self { port: rand::rng().random_range(PORTS), has_v6 };
            let mut addrs = (0..AGENTS).chain([MOVED]).flat_map(|offset| net.addrs(offset));
            if addrs.all(|addr| UdpSocket::bind(addr).is_ok()) {
                return Ok(net);
            }
        }
        bail!("found no free UDP ports on loopback")
    }

    /// Returns the loopback addresses with the base port plus `offset`, IPv4 first.
    ///
    /// Each agent gets its own port rather than its own IP address, because the only loopback
    /// addresses on macOS are 127.0.0.1 and ::1.
    fn addrs(&self, offset: usize) -> Vec<SocketAddr> {
        let port = self.port + u16::try_from(offset).expect("at most MOVED");
        let mut addrs = vec![(Ipv4Addr::LOCALHOST, port).into()];
        if self.has_v6 {
            addrs.push((Ipv6Addr::LOCALHOST, port).into());
        }
        addrs
    }
}

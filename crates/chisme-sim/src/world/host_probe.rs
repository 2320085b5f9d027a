//! Simulates what a kernel sends without its process: answers to host probes, and ICMP errors.

use std::net::SocketAddr;

use chisme_proto::{Instant, ProbeId};

use super::World;
use super::event::{PendingProbe, Scheduled};
use super::network::Fate;
use crate::conditions::Tcp;

impl World {
    /// Sends a SYN to the port at `member`.
    pub(super) fn probe_host(&mut self, index: usize, member: SocketAddr, probe: ProbeId) {
        let receiver = self.tcp_route(index, member).machine;
        let Some(host) = self.hosts.get(receiver) else { return };
        let listens = host.process.is_some() && host.setup.config.lifelines;
        let tcp = self.network.tcp(index, receiver, self.now);
        if !host.is_on || tcp == Some(Tcp::Block) {
            return;
        }
        let there = self.network.fate_of_segment(index, receiver, self.now);
        let back = self.network.fate_of_segment(receiver, index, self.now);
        let (Fate::Arrives(there), Fate::Arrives(back)) = (there, back) else { return };
        let probe = PendingProbe { host: index, run: self.hosts[index].run, probe };
        let answer = if listens && tcp != Some(Tcp::Reset) {
            Scheduled::HostAnswered(probe)
        } else {
            Scheduled::HostReset(probe)
        };
        self.schedule(self.now + there.after + back.after, answer);
    }

    /// Returns the time at which an ICMP error sent by machine `from` reaches `to`, or `None` if
    /// the error is lost or rate-limited. A machine that is powered off sends no errors.
    pub(super) fn icmp_arrival(
        &mut self,
        from: usize,
        to: usize,
        sent: Instant,
    ) -> Option<Instant> {
        if !self.hosts.get(from)?.is_on {
            return None;
        }
        if !self.sends_icmp(from, to, sent) {
            return None;
        }
        match self.network.fate_of_segment(from, to, sent) {
            Fate::Arrives(delivery) => Some(sent + delivery.after),
            Fate::Lost | Fate::Held(_) | Fate::Rejected(_) => None,
        }
    }

    /// Returns whether an ICMP error passes the firewalls and the kernel's rate limit.
    pub(super) fn sends_icmp(&mut self, from: usize, to: usize, now: Instant) -> bool {
        !self.network.drops_icmp(from, to, now) && self.hosts[from].icmp_limit.allow(to, now)
    }
}

//! Simulates host probes, which a machine's kernel answers even while its process is frozen.

use std::net::SocketAddr;

use chisme_proto::{Input, Instant, ProbeId};

use super::World;
use super::event::{PendingProbe, Scheduled};
use super::network::Fate;

impl World {
    /// Probes the kernel of the machine at `member`. A firewall rejection counts as an answer,
    /// because it looks the same as a closed port.
    pub(super) fn probe_host(&mut self, index: usize, member: SocketAddr, probe: ProbeId) {
        let receiver = self.tcp_route(index, member).machine;
        if receiver >= self.hosts.len() {
            return;
        }
        let latency = match self.network.fate_of_segment(index, receiver, self.now) {
            Fate::Arrives(delivery) => delivery.after,
            Fate::Rejected(after) => after,
            Fate::Lost | Fate::Held(_) => return,
        };
        let Some(answered) = self.icmp_arrival(receiver, index, self.now + latency) else { return };
        let probe = PendingProbe { host: index, run: self.hosts[index].run, probe };
        self.schedule(answered, Scheduled::HostAnswered(probe));
    }

    /// Returns the time at which an ICMP error sent by machine `from` reaches `to`, or `None` if
    /// the error is lost or rate-limited. A machine with no running process sends no errors, unless
    /// its process was killed or `port_unreachable` is enabled.
    pub(super) fn icmp_arrival(
        &mut self,
        from: usize,
        to: usize,
        sent: Instant,
    ) -> Option<Instant> {
        if self.hosts.get(from)?.process.is_none() && !self.kernel_answers(from) {
            return None;
        }
        if !self.hosts[from].icmp_limit.allow(to, sent) {
            return None;
        }
        match self.network.fate_of_segment(from, to, sent) {
            Fate::Arrives(delivery) => Some(sent + delivery.after),
            Fate::Lost | Fate::Held(_) | Fate::Rejected(_) => None,
        }
    }

    pub(super) fn host_probe_answered(&mut self, PendingProbe { host, run, probe }: PendingProbe) {
        let machine = &self.hosts[host];
        let reads = machine.process.as_ref().is_some_and(|process| process.reads());
        if reads && machine.run == run {
            self.feed(host, Input::HostAnswered(probe));
        }
    }
}

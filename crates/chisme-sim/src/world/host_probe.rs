//! Host probes: the kernel of a machine answers them even while its process is frozen.

use std::net::SocketAddr;

use chisme_proto::{Input, ProbeId};

use super::World;
use super::event::{PendingProbe, Scheduled};
use super::network::Fate;

impl World {
    /// Probes the kernel of the machine that has this address. A machine without a process counts as dead, unless the network
    /// has `port_unreachable`.
    pub(super) fn probe_host(&mut self, index: usize, member: SocketAddr, probe: ProbeId) {
        let receiver = self.passage(index, member).machine;
        let Some(host) = self.hosts.get(receiver) else { return };
        let is_dead = host.process.is_none() && !self.network.port_unreachable;
        let Fate::Arrives(there) = self.network.fate_of_segment(index, receiver, self.now) else {
            return;
        };
        if is_dead {
            return;
        }
        let arrives = self.now + there.after;
        let Fate::Arrives(back) = self.network.fate_of_segment(receiver, index, arrives) else {
            return;
        };
        let probe = PendingProbe { host: index, run: self.hosts[index].run, probe };
        self.schedule(arrives + back.after, Scheduled::HostAnswered(probe));
    }

    pub(super) fn host_probe_answered(&mut self, PendingProbe { host, run, probe }: PendingProbe) {
        let machine = &self.hosts[host];
        let reads = machine.process.as_ref().is_some_and(|process| process.reads());
        if reads && machine.run == run {
            self.feed(host, Input::HostAnswered(probe));
        }
    }
}

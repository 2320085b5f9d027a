//! Simulates lifelines, the idle TCP connections that reveal a peer's exit.
//!
//! A connection carries only its initial payload. The simulation decides how it closes, and when
//! the client is notified.

use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{Input, LifelineId, SeedPort};

use super::World;
use super::event::{Lifeline, LifelineEnd, Opening, Scheduled, Sent};
use super::network::{Fate, NOBODY};
use super::routing::TcpRoute;
use crate::conditions::Tcp;
use crate::{millis, secs};

/// The send times of a TCP segment and its retransmissions, relative to the first attempt. The
/// sender gives up after the last attempt.
const RETRANSMISSION_TIMES: [Duration; 5] =
    [millis(0), millis(200), millis(600), millis(1_400), SEGMENT_TIMEOUT];
const SEGMENT_TIMEOUT: Duration = secs(3);

impl World {
    pub(super) fn open_lifeline(
        &mut self,
        host: usize,
        lifeline: LifelineId,
        addr: SocketAddr,
        bytes: Vec<u8>,
    ) {
        let TcpRoute { machine: to, from, to: addr } = self.tcp_route(host, addr);
        self.notify(|observer, world| {
            let sent = Sent { from: host, to, bytes: &bytes, datagram: None, arrives: None };
            observer.sent(world, &sent);
        });
        let run = self.hosts[host].run;
        let failure = LifelineEnd { host, run, lifeline, was_open: false };
        if to == NOBODY && self.topology.is_some() {
            return self.schedule(self.now + SEGMENT_TIMEOUT, Scheduled::LifelineEnded(failure));
        }
        let tcp = self.network.tcp(host, to, self.now);
        let Some(after) = self.segment(host, to) else {
            return self.schedule(self.now + SEGMENT_TIMEOUT, Scheduled::LifelineEnded(failure));
        };
        match tcp {
            Some(Tcp::Block) => {
                self.schedule(self.now + SEGMENT_TIMEOUT, Scheduled::LifelineEnded(failure));
            }
            Some(Tcp::Reset) => self.schedule(self.now + after, Scheduled::LifelineEnded(failure)),
            Some(Tcp::Forget) | None => {
                let opening = Opening { failure, from, to: addr, bytes };
                self.schedule(self.now + after, Scheduled::OpenLifeline(opening));
            }
        }
    }

    /// Simulates reading the greeting from a seed's TCP port.
    pub(super) fn probe_seed(&mut self, host: usize, addr: SocketAddr) {
        let to = self.tcp_route(host, addr).machine;
        let mut port = SeedPort::Silent;
        let mut after = SEGMENT_TIMEOUT;
        if to != NOBODY
            && self.hosts[to].is_on
            && self.network.tcp(host, to, self.now) != Some(Tcp::Block)
            && let (Some(there), Some(back)) = (self.segment(host, to), self.segment(to, host))
        {
            let found = match &self.hosts[to].process {
                None => Some(SeedPort::Closed),
                Some(process) if process.frozen > 0 => None,
                Some(process) => process.node.greeting().map(SeedPort::Node),
            };
            if let Some(found) = found {
                port = found;
                after = there + back;
            }
        }
        let run = self.hosts[host].run;
        self.schedule(self.now + after, Scheduled::SeedProbed { host, run, addr, port });
    }

    pub(super) fn seed_probed(&mut self, host: usize, run: u64, addr: SocketAddr, port: SeedPort) {
        let is_awake = self.hosts[host].process.as_ref().is_some_and(|one| one.frozen == 0);
        if self.hosts[host].run == run && is_awake {
            self.feed(host, Input::SeedProbed { addr, port });
        }
    }

    /// Closes every connection that crosses a link set to `Tcp::Reset`. The processes at both ends
    /// keep running.
    pub(crate) fn reset_lifelines(&mut self) {
        for ((host, lifeline), held) in std::mem::take(&mut self.lifelines) {
            if self.network.tcp(host, held.to, self.now) == Some(Tcp::Reset) {
                let end = LifelineEnd { host, run: held.run, lifeline, was_open: true };
                self.schedule(self.now, Scheduled::LifelineEnded(end));
            } else {
                self.lifelines.insert((host, lifeline), held);
            }
        }
    }

    /// Accepts or refuses a connection attempt that has reached its destination.
    pub(super) fn lifeline_opens(&mut self, Opening { failure, from, to, bytes }: Opening) {
        let LifelineEnd { host, run, lifeline, .. } = failure;
        let Some(&receiver) = self.machine_by_addr.get(&to) else { return };
        let Some(from) = from else { return };
        let target = &mut self.hosts[receiver];
        let Some(process) = &mut target.process else {
            if self.hosts[receiver].is_on {
                self.report_end(receiver, failure);
            } else {
                self.schedule(self.now + SEGMENT_TIMEOUT, Scheduled::LifelineEnded(failure));
            }
            return;
        };
        // A frozen process cannot check the payload, but its kernel still accepts the connection.
        let is_accepted = process.frozen > 0
            || process.node.accept_lifeline(from, &bytes, target.clock.local(self.now));
        let to_run = target.run;
        self.drain(receiver);
        if is_accepted {
            self.lifelines.insert((host, lifeline), Lifeline { run, to: receiver, to_run });
        } else {
            self.report_end(receiver, LifelineEnd { was_open: true, ..failure });
        }
    }

    /// Removes the connections of an exited process. If the kernel is still up, notifies the peers
    /// that had connected to the process.
    pub(super) fn close_connections(&mut self, machine: usize) {
        let run = self.hosts[machine].run;
        self.lifelines.retain(|(host, _), held| (*host, held.run) != (machine, run));
        let mut ended = Vec::new();
        for (&(host, lifeline), held) in &self.lifelines {
            if (held.to, held.to_run) == (machine, run) {
                ended.push(LifelineEnd { host, run: held.run, lifeline, was_open: true });
            }
        }
        for end in ended {
            self.lifelines.remove(&(end.host, end.lifeline));
            if self.hosts[machine].is_on {
                self.report_end(machine, end);
            }
        }
    }

    /// Notifies the client that machine `from` has closed the connection, unless the network drops
    /// the notification.
    fn report_end(&mut self, from: usize, end: LifelineEnd) {
        if let Some(topology) = &self.topology
            && !topology.connects(from, end.host)
        {
            return;
        }
        // The notification is lost if a firewall blocks TCP or has timed out the idle connection.
        let is_dropped =
            matches!(self.network.tcp(end.host, from, self.now), Some(Tcp::Block | Tcp::Forget));
        let arrives = self.segment(from, end.host);
        if let Some(after) = arrives
            && !is_dropped
        {
            self.schedule(self.now + after, Scheduled::LifelineEnded(end));
        }
    }

    /// Notifies a process that a connection has closed. If the process is frozen, defers the
    /// notification until it resumes.
    pub(super) fn lifeline_ended(&mut self, end: LifelineEnd) {
        let LifelineEnd { host, run, lifeline, was_open } = end;
        let machine = &mut self.hosts[host];
        let Some(process) = machine.process.as_mut().filter(|_| machine.run == run) else { return };
        if process.frozen > 0 {
            process.ended_lifelines.push((lifeline, was_open));
        } else {
            self.feed(host, Input::LifelineEnded { lifeline, was_open });
        }
    }

    /// Returns how long a TCP segment takes to arrive, including retransmissions, or `None` if
    /// every attempt is lost.
    fn segment(&mut self, from: usize, to: usize) -> Option<Duration> {
        RETRANSMISSION_TIMES.into_iter().find_map(|wait| {
            match self.network.fate_of_segment(from, to, self.now + wait) {
                Fate::Arrives(delivery) => Some(wait + delivery.after),
                // A rejected segment still reaches the firewall, so treat it as delivered.
                // `SimNetwork::tcp` reports the connection reset separately.
                Fate::Rejected(after) => Some(wait + after),
                Fate::Lost | Fate::Held(_) => None,
            }
        })
    }
}

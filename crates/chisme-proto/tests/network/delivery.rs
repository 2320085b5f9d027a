//! The network's event loop: fires timers, handles the nodes' outputs, and delivers packets.

use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{CandidacyCommand, Command, Input, Instant, LifelineId, Output, ProbeId};

use super::{Datagram, Fate, Firewall, Network, ProcessState};

/// The maximum number of packets or timeouts handled without the clock advancing. This guards
/// against infinite loops.
const MAX_STEPS: usize = 20_000;

pub(super) enum Packet {
    Datagram(Datagram, Option<ProbeId>),
    /// A delayed or duplicated datagram, which is not intercepted again.
    Delayed(Datagram, Option<ProbeId>),
    OpenLifeline {
        from: u8,
        to: SocketAddr,
        lifeline: LifelineId,
        bytes: Vec<u8>,
    },
    /// An ICMP error or the end of a TCP connection, as the driver reports it to a node.
    Notification(u8, Input<'static>),
}

impl Network {
    /// Advances the clock, delivering packets and firing timers in order. If both are due at the
    /// same time, packets go first.
    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        // First drain any outputs left over from node startup or from a test calling a node
        // directly.
        for n in self.processes.keys().copied().collect::<Vec<_>>() {
            self.drain(n);
        }
        let mut timeouts = 0;
        loop {
            self.deliver_all();
            let mut next = end;
            if let Some((due, n)) = self.next_timeout() {
                if due <= self.now {
                    timeouts += 1;
                    assert!(timeouts < MAX_STEPS, "node {n}'s timeout stays due");
                    self.input(n, Input::Timeout);
                    continue;
                }
                next = next.min(due);
            }
            if let Some((arrival, _)) = self.in_flight.front() {
                next = next.min(*arrival);
            }
            if self.now == end {
                return;
            }
            self.now = next;
            timeouts = 0;
        }
    }

    /// Delivers packets until none is due, without firing timers.
    pub(crate) fn deliver_all(&mut self) {
        for _ in 0..MAX_STEPS {
            if !self.deliver_one() {
                return;
            }
        }
        panic!("the nodes exchange packets endlessly");
    }

    /// Delivers or drops the next packet. Returns false if none is due.
    pub(crate) fn deliver_one(&mut self) -> bool {
        if self.in_flight.front().is_none_or(|(arrival, _)| *arrival > self.now) {
            return false;
        }
        match self.in_flight.pop_front().expect("the queue is not empty").1 {
            Packet::Datagram(datagram, probe) => self.route(datagram, probe),
            Packet::Delayed(datagram, probe) => self.receive(datagram, probe),
            Packet::OpenLifeline { from, to, lifeline, bytes } => {
                self.open_lifeline(from, to, lifeline, &bytes);
            }
            Packet::Notification(n, _) if self.is_killed(n) => {}
            Packet::Notification(n, input) => self.input(n, input),
        }
        true
    }

    /// Passes an input to node `n`. The packets that the node sends stay in flight.
    pub(crate) fn input(&mut self, n: u8, input: Input<'_>) {
        let datagram = match input {
            Input::Datagram { bytes, .. } => Some(bytes),
            _ => None,
        };
        let node = &mut self.processes.get_mut(&n).expect("the node was started").node;
        node.handle_input(input, self.now);
        if let Some(observer) = &mut self.observer {
            observer.check_input(n, node, datagram, self.now);
        }
        self.drain(n);
    }

    /// Sends a forged or replayed datagram.
    pub(crate) fn inject(&mut self, from: SocketAddr, to: SocketAddr, bytes: Vec<u8>) {
        self.transmit(Datagram { sent_at: self.now, from, to, bytes }, None);
    }

    fn next_timeout(&self) -> Option<(Instant, u8)> {
        let timeouts = self.processes.iter().filter_map(|(n, process)| match process.state {
            ProcessState::Running => Some((process.node.poll_timeout()?, *n)),
            _ => None,
        });
        timeouts.min()
    }

    fn drain(&mut self, n: u8) {
        let from = self.process(n).addr;
        while let Some(output) = self.node_mut(n).poll_output() {
            match output {
                Output::Transmit { to, bytes, probe, .. } => {
                    if self.forges_icmp_to == Some(n) {
                        self.refuse(from, probe);
                    }
                    self.transmit(Datagram { sent_at: self.now, from, to, bytes }, probe);
                }
                Output::TransmitFromNewSocket { to, bytes } => {
                    let datagram = Datagram { sent_at: self.now, from, to, bytes };
                    self.sent_from_new_ports.push(datagram.clone());
                    self.send(Packet::Datagram(datagram, None));
                }
                Output::OpenLifeline { lifeline, to, bytes } if self.carries_tcp => {
                    self.send(Packet::OpenLifeline { from: n, to, lifeline, bytes });
                }
                Output::CloseLifeline(lifeline) => _ = self.lifelines.remove(&(n, lifeline)),
                Output::ProbeHost { member, probe } if self.carries_tcp => {
                    self.probe_host(n, member, probe)
                }
                Output::ResolveSeeds => {
                    if let Some(seeds) = self.seeds.clone() {
                        self.input(n, Input::SeedsResolved(seeds));
                    }
                }
                Output::Yield { candidacy, handover } => {
                    let yielded = CandidacyCommand::Yielded(handover);
                    self.input(n, Input::Command(Command::Candidacy(candidacy, yielded)));
                }
                Output::Event(event) => self.events.push((self.now, n, event)),
                Output::Connected { report, .. } => {
                    self.results.extend(report.into_iter().map(|contact| contact.result));
                }
                other => self.other_outputs.push(other),
            }
        }
    }

    fn transmit(&mut self, datagram: Datagram, probe: Option<ProbeId>) {
        if let Some(observer) = &self.observer {
            observer.check_sent(&datagram.bytes);
        }
        self.sent.push(datagram.clone());
        self.send(Packet::Datagram(datagram, probe));
    }

    fn route(&mut self, mut datagram: Datagram, probe: Option<ProbeId>) {
        match self.firewall(datagram.from, datagram.to) {
            Some(Firewall::Drops) => return,
            Some(Firewall::Rejects) => return self.refuse(datagram.from, probe),
            Some(Firewall::RejectsTcpOnly) | None => {}
        }
        let Some(decide) = &mut self.interceptor else { return self.receive(datagram, probe) };
        match decide(&mut datagram) {
            Fate::Arrives => self.receive(datagram, probe),
            Fate::Lost => {}
            Fate::Late => self.send(Packet::Delayed(datagram, probe)),
            Fate::Twice => {
                self.send(Packet::Delayed(datagram.clone(), probe));
                self.receive(datagram, probe);
            }
        }
    }

    fn receive(&mut self, datagram: Datagram, probe: Option<ProbeId>) {
        let Some(n) = self.node_at(datagram.to) else { return };
        match &mut self.process(n).state {
            ProcessState::Running | ProcessState::WithoutTimers => {
                self.input(n, Input::Datagram { from: datagram.from, bytes: &datagram.bytes });
            }
            ProcessState::Paused(queued) => queued.push(datagram),
            ProcessState::Killed => {
                if self.sends_icmp {
                    self.refuse(datagram.from, probe);
                }
            }
        }
    }

    fn probe_host(&mut self, from: u8, to: SocketAddr, probe: ProbeId) {
        let Some(to) = self.node_at(to) else { return };
        match self.firewalls.get(&(from, to)) {
            Some(Firewall::Drops) => {}
            None if !self.is_killed(to) => self.notify(from, Input::HostAnswered(probe)),
            _ => self.notify(from, Input::HostReset(probe)),
        }
    }

    fn open_lifeline(&mut self, from: u8, to: SocketAddr, lifeline: LifelineId, bytes: &[u8]) {
        let Some(to) = self.node_at(to) else { return };
        let source = self.process(from).addr;
        let now = self.now;
        let is_open = !self.is_killed(to) && !self.firewalls.contains_key(&(from, to));
        if is_open && self.node_mut(to).accept_lifeline(source, bytes, now).is_some() {
            self.lifelines.insert((from, lifeline), to);
        } else {
            self.notify(from, Input::LifelineEnded { lifeline, was_open: is_open });
        }
        self.drain(to);
    }

    /// Sends an ICMP error back to the sender of a datagram, if the sender is watching for one.
    fn refuse(&mut self, sender: SocketAddr, probe: Option<ProbeId>) {
        if let Some(probe) = probe
            && let Some(n) = self.node_at(sender)
        {
            self.notify(n, Input::Refused(probe));
        }
    }

    pub(super) fn notify(&mut self, n: u8, input: Input<'static>) {
        self.send(Packet::Notification(n, input));
    }

    fn send(&mut self, packet: Packet) {
        self.in_flight.push_back((self.now + self.latency, packet));
    }

    fn firewall(&self, from: SocketAddr, to: SocketAddr) -> Option<Firewall> {
        self.firewalls.get(&(self.node_at(from)?, self.node_at(to)?)).copied()
    }

    fn node_at(&self, addr: SocketAddr) -> Option<u8> {
        self.processes.iter().find(|(_, process)| process.addr == addr).map(|(n, _)| *n)
    }
}

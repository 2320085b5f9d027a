//! The event loop: advances virtual time, dispatches queued events and executes node outputs.

use std::net::IpAddr;

use chisme_proto::{
    CandidacyCommand, Command, DEFAULT_PORT, Event, Input, Instant, Output, ProbeId,
};

use super::World;
use super::event::{Held, PendingProbe, Scheduled, Sent};
use super::host::ProcessState;
use super::network::{Datagram, Delivery, Fate};
use super::view::change;

/// The number of timers that may fire at the same instant before the simulator assumes a busy loop
/// and fails the run. The number of machines is added to this limit, because every node may have a
/// timer due at once.
const SPIN_LIMIT: usize = 1_000;

/// The maximum number of datagrams held back by clogged links. Any excess is dropped.
const MAX_HELD: usize = 1 << 20;

impl World {
    /// Executes all events until `end`, or until the run ends early.
    pub(crate) fn run_to(&mut self, end: Instant) {
        while self.end().is_none()
            && let Some((at, event)) = self.queue.pop_until(end)
        {
            self.step(at, event);
        }
        if self.end().is_none() {
            self.now = end;
        }
    }

    /// Advances virtual time to `at` and executes `event`.
    fn step(&mut self, at: Instant, event: Scheduled) {
        self.events += 1;
        if at != self.now {
            self.spins = 0;
        }
        self.now = at;
        self.notify(|observer, world| observer.begins(world, &event));
        self.execute(event);
    }

    fn execute(&mut self, event: Scheduled) {
        match event {
            Scheduled::Arrive(datagram, probe) => self.arrive(datagram, probe),
            Scheduled::Refused(probe) => self.probe_answered(probe, Input::Refused),
            Scheduled::HostAnswered(probe) => self.probe_answered(probe, Input::HostAnswered),
            Scheduled::HostReset(probe) => self.probe_answered(probe, Input::HostReset),
            Scheduled::OpenLifeline(opening) => self.lifeline_opens(opening),
            Scheduled::LifelineEnded(end) => self.lifeline_ended(end),
            Scheduled::Wake(index) => self.wake(index),
            Scheduled::Read { host, run } => self.read(host, run),
            Scheduled::SeedsResolved { host, run } => self.seeds_resolved(host, run),
            Scheduled::SeedProbed { host, run, addr, port } => {
                self.seed_probed(host, run, addr, port)
            }
            Scheduled::AskForVotes { host, run } => self.ask_for_votes(host, run),
            Scheduled::AddressesCompared { host, run } => self.compare_addresses(host, run),
        }
    }

    fn seeds_resolved(&mut self, index: usize, run: u64) {
        let answer = self.resolve_seeds(index);
        let host = &mut self.hosts[index];
        let Some(process) = host.process.as_mut().filter(|_| host.run == run) else { return };
        if process.frozen > 0 {
            process.seeds_came = true;
        } else {
            self.pass_seeds(index, answer);
        }
    }

    /// Passes a seed lookup result to a node. As in production, the node's wall clock is refreshed
    /// first, in case the host clock has jumped.
    pub(super) fn pass_seeds(&mut self, index: usize, answer: Input<'_>) {
        let unix_millis = self.hosts[index].unix_millis(self.now);
        self.feed(index, Input::Command(Command::SetClock(unix_millis)));
        self.feed(index, answer);
    }

    pub(super) fn arrive(&mut self, datagram: Datagram, probe: Option<PendingProbe>) {
        let Some(&index) = self.machine_by_addr.get(&datagram.to) else {
            return self.arrive_elsewhere(datagram);
        };
        if self.hosts[index].process.is_none() {
            return self.send_port_unreachable(index, datagram.bytes.len(), probe);
        }
        match self.hosts[index].set_aside(datagram, self.now) {
            Some(datagram) => self.handle(index, &datagram),
            None => self.read_later(index),
        }
    }

    /// Replies with ICMP port unreachable if the machine's process has exited but its kernel is
    /// still up. Only probes get this reply, because a node reads ICMP errors only from its probe
    /// sockets.
    fn send_port_unreachable(&mut self, index: usize, len: usize, probe: Option<PendingProbe>) {
        let Some(probe) = probe.filter(|_| self.hosts[index].is_on) else { return };
        if !self.sends_icmp(index, probe.host, self.now) {
            return;
        }
        if let Fate::Arrives(delivery) = self.network.fate(index, probe.host, len, self.now) {
            self.schedule(self.now + delivery.after, Scheduled::Refused(probe));
        }
    }

    fn probe_answered(&mut self, pending: PendingProbe, answer: fn(ProbeId) -> Input<'static>) {
        let PendingProbe { host, run, probe } = pending;
        let machine = &self.hosts[host];
        let reads = machine.process.as_ref().is_some_and(|process| process.reads());
        if reads && machine.run == run {
            self.feed(host, answer(probe));
        }
    }

    fn handle(&mut self, index: usize, datagram: &Datagram) {
        let host = &mut self.hosts[index];
        let busy = host.per_datagram;
        if let Some(process) = host.process.as_mut().filter(|_| !busy.is_zero()) {
            process.busy_until = self.now + busy;
        }
        self.feed(index, Input::Datagram { from: datagram.from, bytes: &datagram.bytes });
    }

    /// If datagrams are queued, schedules a read for when the process is no longer busy.
    pub(super) fn read_later(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let run = host.run;
        let Some(process) = &mut host.process else { return };
        if process.reads() && !process.will_read && !process.inbox.is_empty() {
            process.will_read = true;
            let at = process.busy_until.max(self.now);
            self.schedule(at, Scheduled::Read { host: index, run });
        }
    }

    fn read(&mut self, index: usize, run: u64) {
        let host = &mut self.hosts[index];
        let Some(process) = host.process.as_mut().filter(|_| host.run == run) else { return };
        process.will_read = false;
        if process.busy_until <= self.now {
            self.read_now(index);
        }
        self.read_later(index);
    }

    /// Handles queued datagrams until the socket is empty or the process is busy.
    pub(super) fn read_now(&mut self, index: usize) {
        while let Some(datagram) = self.next_datagram(index) {
            self.handle(index, &datagram);
        }
    }

    /// Pops the next queued datagram, unless the process is frozen, stalled or busy.
    fn next_datagram(&mut self, index: usize) -> Option<Datagram> {
        let process = self.hosts[index].process.as_mut()?;
        if process.reads() && process.busy_until <= self.now {
            process.older_than_timer =
                process.older_than_timer.map(|older| older.saturating_sub(1));
            process.inbox.pop_front().map(|(_, datagram)| datagram)
        } else {
            None
        }
    }

    fn wake(&mut self, index: usize) {
        let now = self.now;
        let host = &mut self.hosts[index];
        let Some(process) = &mut host.process else { return };
        // Ignore a stale wake-up that was superseded or belongs to an earlier process.
        if process.wake != Some(now) {
            return;
        }
        process.wake = None;
        if process.frozen > 0 {
            return;
        }
        if !process.has_timer_due(now) {
            // The timer was cancelled or postponed, so schedule a wake-up for the next deadline.
            return self.schedule_wake(index);
        }
        if process.reads() && process.has_older_datagrams() {
            let at = process.busy_until.max(now);
            process.wake = Some(at);
            self.schedule(at, Scheduled::Wake(index));
            return;
        }
        process.older_than_timer = None;
        self.spins += 1;
        if self.spins > SPIN_LIMIT + self.hosts.len() {
            self.report_violation(&format!(
                "{}: a timer is always due at once",
                self.hosts[index].label
            ));
            return;
        }
        self.feed(index, Input::Timeout);
    }

    /// Passes one input to a node, executes all its outputs, then schedules its next timer.
    pub(crate) fn feed(&mut self, index: usize, input: Input<'_>) {
        if self.hosts[index].process.is_none() {
            return;
        }
        self.notify(|observer, world| observer.input(world, index, &input));
        let host = &mut self.hosts[index];
        if let Some(process) = &mut host.process {
            process.node.handle_input(input, host.clock.local(self.now));
        }
        self.notify(|observer, world| observer.handled(world, index));
        self.drain(index);
    }

    pub(super) fn drain(&mut self, index: usize) {
        let mut changed = Vec::new();
        while let Some(process) = &mut self.hosts[index].process {
            let Some(output) = process.node.poll_output() else { break };
            if let Output::Event(event) = &output {
                changed.extend(change(event).map(|(_, member, _)| member.name.clone()));
            }
            self.carry_out(index, output);
        }
        self.set_alarm(index);
        self.notify(|observer, world| observer.drained(world, index, &changed));
    }

    /// Polls the node's next timeout and schedules a wake-up for it.
    pub(super) fn set_alarm(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let Some(process) = &mut host.process else { return };
        process.first_timer = process.node.poll_timeout().map(|at| host.clock.when(at));
        self.schedule_wake(index);
    }

    /// Schedules a wake-up for the next timer, unless an earlier wake-up is pending. A spurious
    /// wake-up is cheaper than removing an entry from the queue.
    fn schedule_wake(&mut self, index: usize) {
        let Some(process) = &mut self.hosts[index].process else { return };
        let Some(first_timer) = process.first_timer else { return };
        let at = first_timer.max(self.now);
        if process.wake.is_none_or(|wake| at < wake) {
            process.wake = Some(at);
            self.schedule(at, Scheduled::Wake(index));
        }
    }

    pub(super) fn carry_out(&mut self, index: usize, output: Output) {
        let now = self.now;
        let log = &mut self.hosts[index].log;
        match output {
            Output::Transmit { to, bytes, probe, swim } => {
                // `from` is a placeholder until the route is known.
                self.transmit(index, Datagram { from: to, to, bytes, swim }, probe);
            }
            Output::TransmitFromNewSocket { to, bytes } => {
                self.send_from_ephemeral_port(index, to, bytes)
            }
            Output::ProbeHost { member, probe } => self.probe_host(index, member, probe),
            Output::OpenLifeline { lifeline, to, bytes } => {
                self.open_lifeline(index, lifeline, to, bytes);
            }
            Output::CloseLifeline(lifeline) => _ = self.lifelines.remove(&(index, lifeline)),
            Output::Event(event) => {
                self.notify(|observer, world| observer.event(world, index, &event));
                let host = &mut self.hosts[index];
                host.log.view.apply(&event);
                if !self.keeps_events {
                    host.log.events.clear();
                } else if let Event::Down(member) = &event {
                    host.downs.push((now, member.name.clone()));
                }
                host.log.events.push((now, event));
            }
            Output::ResolveSeeds => {
                let run = self.hosts[index].run;
                let at = now + self.lookup_time(index);
                self.schedule(at, Scheduled::SeedsResolved { host: index, run });
            }
            // The simulator does not track which peers answer.
            Output::Answered(_) => {}
            Output::ProbeSeed(addr) => self.probe_seed(index, addr),
            Output::Connected { request, report } => log.connected.push((request, report)),
            Output::Ponged { request, rtt } => log.ponged.push((request, rtt)),
            Output::KeysChanged { request, members } => log.keys.push((request, members)),
            Output::NewCookie { key, cookie } => {
                let keys = &mut self.hosts[index].setup.config.keys;
                *keys = keys.replaced(&cookie);
                self.feed(index, Input::Command(Command::SetSaved(key)));
            }
            Output::RecordEdited { request, result } => log.edited.push((request, result)),
            Output::CandidacyBegun { candidacy, result } => log.begun.push((candidacy, result)),
            Output::Granted { candidacy, grant } => self.granted(index, candidacy, grant),
            // The grants show the effect of an excess.
            Output::Excess { .. } => {}
            // A simulated application has no requests in flight.
            Output::Yield { candidacy, handover } => {
                let yielded = Command::Candidacy(candidacy, CandidacyCommand::Yielded(handover));
                self.feed(index, Input::Command(yielded));
            }
            Output::Received(received) => {
                log.received.push((now, received.clone()));
                self.notify(|observer, world| observer.received(world, index, &received));
            }
            Output::Published { request, result } => {
                log.published.push((request, result));
                self.notify(|observer, world| observer.published(world, index, request, result));
            }
            // Nothing to refresh, because tests read records directly from the node.
            Output::DepartedChanged => {}
            Output::Stopped(reason) => {
                log.stopped = Some((now, reason));
                self.end_process(index, ProcessState::Left);
            }
        }
    }

    fn transmit(&mut self, index: usize, mut datagram: Datagram, asks: Option<ProbeId>) {
        let run = self.hosts[index].run;
        let probe = asks.map(|probe| PendingProbe { host: index, run, probe });
        if probe.is_some() {
            self.hosts[index].last_probe = probe;
        }
        if self.topology.is_some() {
            // Each probe is sent from its own socket, so it gets an ephemeral port.
            let port =
                if probe.is_some() { self.ephemeral_ports.next_port() } else { DEFAULT_PORT };
            return self.transmit_routed(index, port, datagram, probe);
        }
        let to = datagram.to;
        let Some(from) = self.hosts[index].source_for(to) else { return };
        datagram.from = from;
        self.datagram_log.take(&datagram, self.now);
        let receiver = self.receiver(to);
        self.forward(index, receiver, datagram, probe);
    }

    /// Hands a datagram to the network, which decides whether and when it arrives.
    #[inline]
    pub(super) fn forward(
        &mut self,
        index: usize,
        receiver: usize,
        datagram: Datagram,
        probe: Option<PendingProbe>,
    ) {
        let fate = self.network.fate(index, receiver, datagram.bytes.len(), self.now);
        let arrives = match &fate {
            Fate::Arrives(delivery) => Some(delivery.after),
            Fate::Lost | Fate::Held(_) | Fate::Rejected(_) => None,
        };
        self.notify(|observer, world| {
            let bytes = datagram.bytes.as_slice();
            let datagram = Some(&datagram);
            observer.sent(world, &Sent { from: index, to: receiver, bytes, datagram, arrives });
        });
        match fate {
            Fate::Lost => {}
            Fate::Rejected(after) => {
                if let Some(probe) = probe
                    && let Some(refused) = self.icmp_arrival(receiver, index, self.now + after)
                {
                    self.schedule(refused, Scheduled::Refused(probe));
                }
            }
            Fate::Held(_) if self.held.len() >= MAX_HELD => {}
            Fate::Held(delivery) => {
                self.held.push(Held { from: index, to: receiver, datagram, probe, delivery });
            }
            Fate::Arrives(delivery) => self.deliver(datagram, probe, &delivery),
        }
    }

    fn deliver(
        &mut self,
        mut datagram: Datagram,
        probe: Option<PendingProbe>,
        delivery: &Delivery,
    ) {
        delivery.damage.inflict(&mut datagram.bytes);
        for late in [delivery.again, delivery.replayed].into_iter().flatten() {
            self.schedule(self.now + late, Scheduled::Arrive(datagram.clone(), probe));
        }
        self.schedule(self.now + delivery.after, Scheduled::Arrive(datagram, probe));
    }

    /// Delivers all datagrams that are no longer held back, in the order in which they were sent.
    pub(crate) fn release(&mut self) {
        for held in std::mem::take(&mut self.held) {
            if self.network.is_clogged(held.from, held.to, self.now) {
                self.held.push(held);
                continue;
            }
            self.last_release = self.now;
            self.deliver(held.datagram, held.probe, &held.delivery);
        }
    }

    pub(crate) fn schedule(&mut self, at: Instant, event: Scheduled) {
        self.queue.push(at, event);
    }
}

impl super::DatagramLog {
    /// Counts a datagram and adds it to the digest. Keeps a copy if recording is enabled.
    pub(super) fn take(&mut self, datagram: &Datagram, now: Instant) {
        self.sent += 1;
        self.digest.number(now.as_nanos());
        let port = u64::from(datagram.to.port());
        match datagram.to.ip() {
            IpAddr::V4(ip) => self.digest.number(u64::from(ip.to_bits()) << 16 | port),
            IpAddr::V6(ip) => {
                self.digest.bytes(&ip.octets());
                self.digest.number(port);
            }
        }
        self.digest.bytes(&datagram.bytes);
        if self.recording {
            self.datagrams.push(datagram.clone());
        }
    }
}

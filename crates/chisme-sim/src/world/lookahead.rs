//! Lets a large run use a second processor, with the same result as on one.
//!
//! A machine affects another one only through the network, which takes at least the lowest latency. So within that time from now,
//! the *window*, the first event of each machine is certain: no other input can come before it (conservative lookahead; Chandy and
//! Misra, "Distributed simulation", 1979). The world lends the node of such an event to the `second_thread`, where it handles the input early.
//!
//! The outputs stay in the node. The world still executes every event and every output in the order of the queue. So it does not
//! matter which nodes are lent, and that may depend on the speed of the threads. Only a panic or a logged error of a lent node comes
//! early, so such a run may end at another event. A replay uses one thread.

use std::collections::VecDeque;
use std::time::Duration;

use chisme_proto::Instant;

use super::network::NOBODY;
use super::second_thread::{Loan, OwnedInput, SecondThread};
use super::{Member, Scheduled, World};

/// If fewer events come before an event, its node is not lent: the world would soon wait for it.
const FEWEST_BEFORE: usize = 4;

/// While the second thread handles one input, the world executes up to so many events. Many of them need no work of a node.
const EVENTS_PER_LOAN: usize = 3;

pub(super) struct Lookahead {
    second_thread: SecondThread,
    /// The events of the window, in the order of the queue. They have left the queue.
    window: VecDeque<Upcoming>,
    /// By machine, the number of its events in the window.
    in_window: Vec<u32>,
    /// How many inputs the second thread has got so far.
    loans: u64,
}

struct Upcoming {
    at: Instant,
    event: Scheduled,
    /// The machine on which it happens, or [`NOBODY`].
    machine: usize,
    is_lent: bool,
}

impl World {
    /// From now on, a second thread handles some inputs. If a node panics there, the message names the run.
    pub(crate) fn use_second_thread(&mut self, run: &str) {
        let second_thread = SecondThread::start(run);
        self.lookahead = Some(Lookahead {
            second_thread,
            window: VecDeque::new(),
            in_window: Vec::new(),
            loans: 0,
        });
    }

    /// Returns how many inputs the second thread has handled.
    #[cfg(test)]
    pub(crate) fn inputs_on_second_thread(&self) -> u64 {
        self.lookahead.as_ref().map_or(0, |lookahead| lookahead.loans)
    }
}

impl Lookahead {
    /// Executes all events until `end`, or until the run ends early. Afterwards no node is lent.
    pub(super) fn run_to(&mut self, end: Instant, world: &mut World) {
        // Machines, addresses and links change only between two calls.
        self.in_window.resize(world.hosts.len(), 0);
        let length = world.network.lowest_latency();
        while world.end().is_none() {
            while let Some(loan) = self.second_thread.take_finished() {
                world.take_back(loan);
            }
            self.fill_window(length, end, world);
            let Some(next) = self.window.pop_front() else { break };
            if next.machine != NOBODY {
                self.in_window[next.machine] -= 1;
            }
            if next.is_lent {
                self.wait_for(next.machine, world);
            }
            world.step(next.at, next.event);
        }
        while let Some(loan) = self.second_thread.wait() {
            world.take_back(loan);
        }
    }

    /// Moves the events from the queue to the window that come within `length` after the next event.
    fn fill_window(&mut self, length: Duration, end: Instant, world: &mut World) {
        let Some(mut start) = world.queue.first_due() else { return };
        if let Some(first) = self.window.front() {
            start = start.min(first.at);
        }
        let window_end = end.min(start + length);
        while let Some((at, event)) = world.queue.pop_until(window_end) {
            self.add(at, event, world);
        }
    }

    fn add(&mut self, at: Instant, event: Scheduled, world: &mut World) {
        // A node may set its own timer to a moment within the window, so the event is not always the last one.
        let earlier_events = self.window.partition_point(|other| other.at <= at);
        let machine = world.machine_of(&event);
        let mut is_lent = false;
        if machine != NOBODY {
            if self.should_lend(machine, earlier_events)
                && let Some(loan) = world.lend(machine, at, &event)
            {
                self.second_thread.lend(loan);
                self.loans += 1;
                is_lent = true;
            }
            self.in_window[machine] += 1;
        }
        self.window.insert(earlier_events, Upcoming { at, event, machine, is_lent });
    }

    /// Returns whether the second thread should handle an event that has so many others before it.
    fn should_lend(&self, machine: usize, earlier_events: usize) -> bool {
        if self.in_window[machine] > 0 {
            // The earlier event may change what this one does.
            return false;
        }
        // The second thread should be done before the world gets to the event.
        earlier_events >= FEWEST_BEFORE
            && self.second_thread.lent() < earlier_events / EVENTS_PER_LOAN
    }

    fn wait_for(&mut self, machine: usize, world: &mut World) {
        while world.is_lent(machine) {
            let loan = self.second_thread.wait().expect("the node of this machine is lent");
            world.take_back(loan);
        }
    }
}

impl World {
    /// Returns the machine on which an event happens, or [`NOBODY`].
    fn machine_of(&self, event: &Scheduled) -> usize {
        match event {
            Scheduled::Arrive(datagram, _) => self.receiver(datagram.to),
            Scheduled::OpenLifeline(opening) => self.receiver(opening.to),
            Scheduled::Refused(asked) | Scheduled::HostAnswered(asked) => asked.host,
            Scheduled::LifelineEnded(end) => end.host,
            Scheduled::Wake(host)
            | Scheduled::Read { host, .. }
            | Scheduled::SeedsResolved { host, .. }
            | Scheduled::AddressesCompared { host, .. } => *host,
        }
    }

    /// If the next event of a machine is certain to give its node one input, takes the node out of its process.
    fn lend(&mut self, machine: usize, at: Instant, event: &Scheduled) -> Option<Loan> {
        let input = self.certain_input(machine, at, event)?;
        self.notify(|observer, world| observer.input(world, machine, &input.as_input()));
        let host = &mut self.hosts[machine];
        let process = host.process.as_mut()?;
        process.has_handled_early = true;
        let node = std::mem::replace(&mut process.node, Member::Lent);
        Some(Loan { machine, node, input, at: host.clock.local(at) })
    }

    /// Returns the input that `arrive` or `wake` will feed to the node, in the usual cases.
    fn certain_input(&self, machine: usize, at: Instant, event: &Scheduled) -> Option<OwnedInput> {
        let host = &self.hosts[machine];
        let process = host.process.as_ref()?;
        if !process.reads_at_once(at) || process.older_than_timer.is_some() {
            return None;
        }
        match event {
            Scheduled::Arrive(datagram, _) if self.owners.contains_key(&datagram.to) => {
                Some(OwnedInput::Datagram(datagram.clone()))
            }
            Scheduled::Wake(_) if process.wake == Some(at) && process.has_timer_due(at) => {
                Some(OwnedInput::Timeout)
            }
            _ => None,
        }
    }

    fn take_back(&mut self, loan: Loan) {
        let process = self.hosts[loan.machine].process.as_mut();
        process.expect("nothing happens to a machine while its node is lent").node = loan.node;
    }

    fn is_lent(&self, machine: usize) -> bool {
        let process = self.hosts[machine].process.as_ref();
        process.is_some_and(|process| matches!(process.node, Member::Lent))
    }
}

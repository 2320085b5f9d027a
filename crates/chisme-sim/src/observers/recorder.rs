//! Records a run's history: view changes, process state changes, datagrams and received messages.

use std::collections::BTreeMap;

use chisme_proto::{DownCause, Event, MemberState, NodeName, Received};

use crate::world::{Observer, ProcessState, Sent, World, change, seconds};

/// The maximum number of datagrams buffered between reads of the history. Also caps `receipts`.
const MAX_FLIGHTS: usize = 200_000;

/// A change in an observer's view.
#[derive(Clone, Debug)]
pub struct Change {
    /// The time in seconds.
    pub at: f64,
    /// The observer's node index.
    pub observer: u32,
    /// The member's node index.
    pub subject: u32,
    /// The new status.
    pub to: Seen,
    /// Whether the observer has just learned that the member's tags have changed.
    pub has_new_tags: bool,
    /// Why the member is down. `None` for other statuses.
    pub down_cause: Option<Box<DownCause>>,
}

/// The status of a member in a view. The playground page depends on the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    /// The member is unknown to the observer, or the observer has just started.
    Unknown,
    /// The member is alive.
    Alive,
    /// The member is suspected.
    Suspect,
    /// The member was declared down.
    Down,
    /// The member has left.
    Left,
}

/// A process state change.
#[derive(Clone, Copy, Debug)]
pub struct ProcessChange {
    /// The time in seconds.
    pub at: f64,
    /// The node index.
    pub node: u32,
    /// The new state.
    pub to: ProcessState,
}

/// A datagram with its send and arrival times.
#[derive(Clone, Copy, Debug)]
pub struct Flight {
    /// The send time, in seconds.
    pub sent: f64,
    /// The arrival time, or `None` if the datagram was lost.
    pub arrived: Option<f64>,
    /// The sender's node index.
    pub from: u32,
    /// The receiver's node index.
    pub to: u32,
    /// The kind of message.
    pub kind: &'static str,
}

/// A node has received a message, or a `Missed` notification.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Receipt {
    /// The time in seconds.
    pub at: f64,
    /// The receiver's node index. Equal to `from` when a node publishes a message.
    pub node: u32,
    /// The sender's node index. Equal to `node` for `Missed`.
    pub from: u32,
    /// The message's sequence number, or `None` for `Missed`.
    pub number: Option<u64>,
}

/// Buffers the history recorded since the last read.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    /// Maps each node name to the first machine that used it. View changes are attributed to that
    /// machine.
    names: BTreeMap<NodeName, u32>,
    pub(crate) changes: Vec<Change>,
    pub(crate) processes: Vec<ProcessChange>,
    pub(crate) flights: Vec<Flight>,
    pub(crate) receipts: Vec<Receipt>,
}

impl Recorder {
    fn add_process(&mut self, world: &World, machine: usize, to: ProcessState) {
        self.processes.push(ProcessChange { at: seconds(world.now), node: number(machine), to });
    }
}

impl Observer for Recorder {
    fn started(&mut self, world: &World, machine: usize) {
        let name = world.hosts[machine].setup.name.clone();
        self.names.entry(name).or_insert(number(machine));
        self.add_process(world, machine, ProcessState::Running);
    }

    fn frozen(&mut self, world: &World, machine: usize, is_frozen: bool) {
        let to = if is_frozen { ProcessState::Frozen } else { ProcessState::Running };
        self.add_process(world, machine, to);
    }

    fn ends(&mut self, world: &World, machine: usize, how: ProcessState) {
        self.add_process(world, machine, how);
    }

    fn event(&mut self, world: &World, machine: usize, event: &Event) {
        let Some((_, member, state)) = change(event) else { return };
        // Skip names that belong to no machine, since they can only be forged.
        let Some(&subject) = self.names.get(&member.name) else { return };
        let to = match state {
            MemberState::Alive => Seen::Alive,
            MemberState::Suspect => Seen::Suspect,
            MemberState::Down => Seen::Down,
            MemberState::Left => Seen::Left,
        };
        let observer = number(machine);
        let down_cause = member.down_cause.clone().map(Box::new);
        let has_new_tags = match event {
            Event::Updated(_, changes) => {
                changes.iter().any(|change| matches!(change, chisme_proto::Change::Tag { .. }))
            }
            _ => false,
        };
        let at = seconds(world.now);
        self.changes.push(Change { at, observer, subject, to, has_new_tags, down_cause });
    }

    fn received(&mut self, world: &World, machine: usize, received: &Received) {
        let (from, number_of_message) = match received {
            Received::Message(message) => {
                let Some(&from) = self.names.get(&message.from) else { return };
                (from, Some(message.number))
            }
            Received::Missed => (number(machine), None),
        };
        if self.receipts.len() < MAX_FLIGHTS {
            self.receipts.push(Receipt {
                at: seconds(world.now),
                node: number(machine),
                from,
                number: number_of_message,
            });
        }
    }

    /// Records that all machines see each other.
    fn acquainted(&mut self, world: &World) {
        let at = seconds(world.now);
        let machines = number(world.hosts.len());
        for observer in 0..machines {
            for subject in 0..machines {
                if subject != observer {
                    self.changes.push(Change {
                        at,
                        observer,
                        subject,
                        to: Seen::Alive,
                        has_new_tags: false,
                        down_cause: None,
                    });
                }
            }
        }
    }

    fn sent(&mut self, world: &World, sent: &Sent<'_>) {
        let is_between_machines = sent.datagram.is_some() && sent.to < world.hosts.len();
        if !is_between_machines || self.flights.len() >= MAX_FLIGHTS {
            return;
        }
        self.flights.push(Flight {
            sent: seconds(world.now),
            arrived: sent.arrives.map(|after| seconds(world.now + after)),
            from: number(sent.from),
            to: number(sent.to),
            kind: sent.kind(),
        });
    }
}

fn number(node: usize) -> u32 {
    u32::try_from(node).expect("the machine count fits in a u32")
}

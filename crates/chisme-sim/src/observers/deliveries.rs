//! Checks the rule of messages: each member that is up receives a message, or a `Missed` of its sender stands in its place.

use std::collections::BTreeMap;
use std::time::Duration;

use chisme_proto::{Instant, Message, MessageKind, NameHash, Received, Session};

use crate::world::{Observer, World, label};

/// A sender in one session.
type Sender = (NameHash, Session);

/// What each process has to receive.
#[derive(Default)]
pub(crate) struct Deliveries {
    /// By machine, its run, and the sender.
    inboxes: BTreeMap<(usize, u64, Sender), Inbox>,
    /// The processes that have each message, its sender included: machine and run.
    holders: BTreeMap<(Sender, u64), Vec<(usize, u64)>>,
}

/// The messages of one sender for one process.
#[derive(Default)]
struct Inbox {
    /// The number of the last message that was received.
    last: u64,
    /// The numbers of messages that were published while the process was up for the sender, each with its time.
    open: BTreeMap<u64, Instant>,
}

impl Observer for Deliveries {
    fn received(&mut self, world: &World, machine: usize, received: &Received) {
        let host = &world.hosts[machine];
        let from = NameHash::of(received.from());
        let message = match received {
            // A later message may have replaced a latest one before it arrived.
            Received::Message(Message { kind: MessageKind::Latest, .. }) => return,
            Received::Message(message) => message,
            Received::Missed { .. } => {
                let inboxes = self.inboxes.range_mut((machine, host.run, (from, MIN))..);
                for (_, inbox) in inboxes.take_while(|((reader, run, (sender, _)), _)| {
                    (*reader, *run, *sender) == (machine, host.run, from)
                }) {
                    inbox.open.clear();
                }
                return;
            }
        };
        let sender = (from, message.session);
        self.holders.entry((sender, message.number)).or_default().push((machine, host.run));
        // Another machine may have the same name.
        let session = host.process.as_ref().map(|process| process.node.session());
        if message.from == host.setup.name && session == Some(message.session) {
            return self.published(world, machine, sender, message.number);
        }
        let inbox = self.inboxes.entry((machine, host.run, sender)).or_default();
        let number = message.number;
        let what = format!("message {number} of {}", label(&message.from));
        if number <= inbox.last {
            world.broken(&format!("{} gets {what} after {}", host.label, inbox.last));
        }
        inbox.last = number;
        let later = inbox.open.split_off(&number);
        let skipped = std::mem::replace(&mut inbox.open, later);
        inbox.open.remove(&number);
        if let Some((skipped, _)) = skipped.first_key_value() {
            world.broken(&format!("{} gets {what}, and nothing in place of {skipped}", host.label));
        }
    }
}

/// The lowest session.
const MIN: Session = Session::from_u64(0);

impl Deliveries {
    /// All members that are up for the sender have to receive this message. This may read all nodes, because only a command
    /// publishes such a message, and no time passes during a command.
    fn published(&mut self, world: &World, machine: usize, sender: Sender, number: u64) {
        let Some(process) = &world.hosts[machine].process else { return };
        for (index, host) in world.hosts.iter().enumerate() {
            let Some(reader) = &host.process else { continue };
            let Some(member) = process.node.member(&host.setup.name) else { continue };
            if member.state.is_up() && member.session == reader.node.session() {
                let inbox = self.inboxes.entry((index, host.run, sender)).or_default();
                inbox.open.insert(number, world.now);
            }
        }
    }

    /// Describes the first message that is older than `limit` and was neither received nor missed by a running process,
    /// although another one has it.
    pub(crate) fn lost(&self, world: &World, limit: Duration) -> Option<String> {
        let runs = |(machine, run): (usize, u64)| {
            let host = &world.hosts[machine];
            host.run == run && host.process.is_some()
        };
        for (&(machine, run, sender), inbox) in &self.inboxes {
            if !runs((machine, run)) {
                continue;
            }
            for (&number, &at) in &inbox.open {
                let since = world.now - at;
                let is_known = self.holders[&(sender, number)].iter().any(|holder| runs(*holder));
                if is_known && since > limit {
                    let label = &world.hosts[machine].label;
                    return Some(format!(
                        "{label} has neither received nor missed message {number} of {sender:?} after {since:?}"
                    ));
                }
            }
        }
        None
    }
}

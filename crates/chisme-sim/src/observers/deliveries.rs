//! Checks the message delivery guarantee:
//!
//! > If `publish` succeeds, every reader gets the message, or gets `Missed` after the message
//! > was published.
//!
//! Every process counts as a reader. The observer also checks per-sender ordering, and that a
//! message reported as "not sent" was indeed never sent. `lone_node` checks the result of a
//! publish without peers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use chisme_proto::{
    Command, Event, Input, Instant, MemberView, Message, NameHash, PublishError, Received,
    RequestId, Session,
};

use crate::world::{Member, Observer, World, label};

/// How long a process counts as joining after it receives its first `Missed`. Further `Missed`
/// notifications are expected in this period, so they are not counted.
const JOIN_PERIOD: Duration = Duration::from_secs(1);

/// Tracks which messages each process has yet to receive.
#[derive(Default)]
pub(crate) struct Deliveries {
    /// Delivery state, keyed by machine index.
    processes: BTreeMap<usize, Process>,
    /// All messages, in send order.
    messages: Vec<Sent>,
    /// The indices of the messages whose sender has had no peer since `publish` returned.
    sent_alone: BTreeSet<usize>,
    /// Maps sender name, session and sequence number to an index into `messages`.
    indices: BTreeMap<(NameHash, Session, u64), usize>,
    /// The number of `Missed` notifications that readers received, excluding those received while
    /// joining.
    pub(crate) missed: u64,
}

#[derive(Default)]
struct Process {
    /// Publish requests that have been neither sent nor rejected, oldest first.
    unsent: VecDeque<RequestId>,
    /// Publish requests that have been sent and are awaiting a result, each with its message index.
    unanswered: BTreeMap<RequestId, usize>,
    /// Messages neither received nor covered by a `Missed`, keyed by sender machine and message
    /// index.
    owed: BTreeMap<(usize, usize), Relation>,
    /// The index of the last message received from each machine.
    last_received: BTreeMap<usize, usize>,
    first_missed: Option<Instant>,
}

/// A reader's relationship to the sender when a message was published.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// The reader knew the sender's current session.
    KnowsSender,
    /// The reader had reported the sender down, and has met no process since. The delivery
    /// guarantee does not apply if no process on the sender's side outlives the partition. The
    /// reader would have met such a process by the time that the views have converged.
    Partitioned,
    /// The reader was in the sender's cluster, or had not joined a cluster yet.
    SameCluster,
    /// The reader's cluster had no process in common with the sender's. The delivery guarantee does
    /// not apply if the sender exits before the clusters merge.
    SeparateCluster,
}

struct Sent {
    machine: usize,
    run: u64,
    session: Session,
    number: u64,
    at: Instant,
    is_confirmed: bool,
}

impl Observer for Deliveries {
    fn started(&mut self, _: &World, machine: usize) {
        self.processes.insert(machine, Process::default());
    }

    fn input(&mut self, _: &World, machine: usize, input: &Input<'_>) {
        if let Input::Command(Command::Publish { request, .. }) = input {
            self.process(machine).unsent.push_back(*request);
        }
    }

    fn event(&mut self, world: &World, machine: usize, event: &Event) {
        let Event::Up(member) = event else { return };
        self.sent_alone.retain(|&index| {
            let message = &self.messages[index];
            message.machine != machine || message.run != world.hosts[machine].run
        });
        let process = self.processes.entry(machine).or_default();
        for (&(_, index), relation) in &mut process.owed {
            let has_met_sender = self.messages[index].session == member.session;
            if has_met_sender && *relation == Relation::SeparateCluster {
                *relation = Relation::SameCluster;
            } else if *relation == Relation::Partitioned {
                *relation = Relation::KnowsSender;
            }
        }
    }

    fn published(
        &mut self,
        world: &World,
        machine: usize,
        request: RequestId,
        result: Result<(), PublishError>,
    ) {
        let process = self.process(machine);
        process.unsent.retain(|other| *other != request);
        let index = process.unanswered.remove(&request);
        let is_said_to_be_sent = result.err().is_none_or(PublishError::may_have_been_delivered);
        if is_said_to_be_sent != index.is_some() {
            let sender = &world.hosts[machine].label;
            world.report_violation(&format!(
                "{sender} answers {result:?}, which is wrong about whether it has sent the message"
            ));
        }
        if let Some(index) = index {
            self.messages[index].is_confirmed = result.is_ok();
            if world.hosts[machine].log.view.up() == 0 {
                self.sent_alone.insert(index);
            }
        }
    }

    fn received(&mut self, world: &World, machine: usize, received: &Received) {
        match received {
            Received::Message(message) if message.from == world.hosts[machine].setup.name => {
                self.sent_message(world, machine, message);
            }
            Received::Message(message) => self.received_message(world, machine, message),
            Received::Missed => {
                let process = self.process(machine);
                process.owed.clear();
                let joined = *process.first_missed.get_or_insert(world.now);
                self.missed += u64::from(world.now - joined > JOIN_PERIOD);
            }
        }
    }
}

impl Deliveries {
    fn process(&mut self, machine: usize) -> &mut Process {
        self.processes.entry(machine).or_default()
    }

    /// Records that `message` was sent and that all other processes should receive it. Called when
    /// the sender delivers the message to its own subscribers, which it does at send time.
    fn sent_message(&mut self, world: &World, machine: usize, message: &Message) {
        let host = &world.hosts[machine];
        let Some(sender) = &host.process else { return };
        let index = self.messages.len();
        let Message { from, session, number, .. } = message;
        self.indices.insert((NameHash::of(from), *session, *number), index);
        self.messages.push(Sent {
            machine,
            run: host.run,
            session: *session,
            number: *number,
            at: world.now,
            is_confirmed: false,
        });
        let process = self.process(machine);
        if let Some(request) = process.unsent.pop_front() {
            process.unanswered.insert(request, index);
        }
        let mut known = sender.node.members();
        known.push(sender.node.local());
        for (receiver, other) in world.hosts.iter().enumerate() {
            // The delivery guarantee excludes processes that share the sender's name.
            if let Some(reader) = &other.process
                && other.setup.name != host.setup.name
            {
                self.process(receiver)
                    .owed
                    .insert((machine, index), relation(&reader.node, message, &known));
            }
        }
    }

    fn received_message(&mut self, world: &World, machine: usize, message: &Message) {
        let key = (NameHash::of(&message.from), message.session, message.number);
        // Ignore messages that no simulated node sent, since they can only be forged.
        let Some(&index) = self.indices.get(&key) else { return };
        let Sent { machine: sender, run, .. } = self.messages[index];
        let reader = &world.hosts[machine].label;
        let what = format!("message {} of {}", message.number, label(&message.from));
        let process = self.processes.entry(machine).or_default();
        if process.last_received.insert(sender, index) >= Some(index) {
            world.report_violation(&format!("{reader} gets {what} twice, or after a later one"));
        }
        process.owed.remove(&(sender, index));
        for (&(_, earlier), &relation) in process.owed.range((sender, 0)..(sender, index)) {
            let earlier = &self.messages[earlier];
            if earlier.run == run || (earlier.is_confirmed && relation == Relation::KnowsSender) {
                world.report_violation(&format!(
                    "{reader} gets {what}, and nothing in place of {}",
                    earlier.number
                ));
            }
        }
    }

    /// Describes the first confirmed message older than `limit` that a running process has neither
    /// received nor reported as `Missed`.
    pub(crate) fn lost(&self, world: &World, limit: Duration) -> Option<String> {
        for (&machine, process) in &self.processes {
            let reader = &world.hosts[machine];
            // The delivery guarantee does not cover a node that has stopped, or that the cluster
            // refuses to admit.
            if reader.process.as_ref().is_none_or(|process| process.node.reach().is_refused) {
                continue;
            }
            for (&(_, index), &relation) in &process.owed {
                let message = &self.messages[index];
                let sender = &world.hosts[message.machine];
                let sender_has_ended = sender.run != message.run || sender.process.is_none();
                let was_separate = self.sent_alone.contains(&index)
                    || matches!(relation, Relation::SeparateCluster | Relation::Partitioned);
                if !message.is_confirmed || (was_separate && sender_has_ended) {
                    continue;
                }
                let age = world.now - message.at;
                if age > limit {
                    return Some(format!(
                        "{} has neither received nor missed message {} of {} after {age:?}",
                        reader.label, message.number, sender.label
                    ));
                }
            }
        }
        None
    }
}

/// Classifies the reader's relationship to the sender. The reader is in a separate cluster if it
/// has joined but knows none of the processes in `known_to_sender`.
fn relation(reader: &Member, message: &Message, known_to_sender: &[MemberView]) -> Relation {
    if let Some(sender) = reader.member(&message.from)
        && sender.session == message.session
    {
        return if sender.state.is_up() { Relation::KnowsSender } else { Relation::Partitioned };
    }
    if !reader.reach().state.has_joined() {
        return Relation::SameCluster;
    }
    for process in known_to_sender {
        let known = reader.member(&process.name).map(|member| member.session);
        if known == Some(process.session) || reader.session() == process.session {
            return Relation::SameCluster;
        }
    }
    Relation::SeparateCluster
}

//! Resolves name conflicts between two processes. The node checks that the current holder of the name is still alive. If
//! this node is the holder, it checks the newer process.
//!
//! protocol.md lists the cases under "Name conflicts".

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;

use super::Join;
use crate::context::{Action, Context, Newcomer, Timer};
use crate::limit::OncePer;
use crate::membership::Peer;
use crate::types::NameHash;
use crate::wire::{Body, Notice, Token, Update};
use crate::{DownCause, Event, Instant, NodeName, Refusal, Session, Usage};

/// The holder is asked three times, and has to answer within half a second.
const HOLDER_PROBES: u8 = 3;
const HOLDER_PROBE_INTERVAL: Duration = Duration::from_millis(166);

/// How long another process must answer under this node's own name before this node gives way. A faulty member can make up
/// such a process, and should not take a node out of the cluster with one datagram.
const NAME_LOST_AFTER: Duration = Duration::from_secs(10);

/// How many rounds of probes in a row may stay unanswered by a process that has answered before. One that never
/// answers has a single round.
const MAX_MISSED_ROUNDS: u8 = 3;

/// How often a conflict about the same name is reported.
const REPORT_PERIOD: Duration = Duration::from_secs(10);

/// The limit of names that are in conflict at a time.
const MAX_CONFLICTS: usize = 64;

pub(super) struct Conflicts {
    pub(super) open: BTreeMap<NameHash, Conflict>,
    reported: OncePer<NameHash>,
}

/// Whether this node has ever had to give way to another process with its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnName {
    Kept,
    Lost,
    /// The other process is silent now.
    Reclaimed,
}

/// One name, and the process that is asked whether it is there.
#[derive(Debug)]
pub(super) struct Conflict {
    name: NodeName,
    process: Process,
    token: Token,
    probes_sent: u8,
    claimant: Claimant,
}

/// The process that is asked.
#[derive(Debug)]
struct Process {
    session: Session,
    /// Where it may be; there is at least one. The first one is told to others: the one from which it has answered, if it has.
    addrs: Vec<SocketAddr>,
}

/// The other process that wants the name.
#[derive(Debug)]
enum Claimant {
    /// A newcomer asks this node to let it in.
    Newcomer(Box<Newcomer>),
    /// Another member reports a newer session.
    Report(Box<Update>),
    /// This node itself. The process that is asked has a newer session.
    ThisNode(Contest),
}

/// How another process with the name of this node has answered.
#[derive(Clone, Copy, Debug, Default)]
struct Contest {
    /// When it first answered.
    answered_since: Option<Instant>,
    /// How many rounds of probes in a row have had no answer.
    missed: u8,
}

/// The process that gets a name. Another one had it, was asked, and does not answer.
#[derive(Debug)]
pub(crate) enum NameWinner {
    Newcomer(Newcomer),
    /// The process that another member has reported.
    Reported(Update),
    /// This node, which takes a session above the one of the silent process.
    ThisNode {
        above: Session,
    },
}

impl Conflicts {
    pub(super) const fn new() -> Self {
        Self { open: BTreeMap::new(), reported: OncePer::new(REPORT_PERIOD, MAX_CONFLICTS) }
    }

    pub(super) fn usage(&self) -> [Usage; 2] {
        [
            Usage::new("conflicts", self.open.len(), MAX_CONFLICTS),
            self.reported.usage("conflicts_reported"),
        ]
    }

    /// Tells the user of a conflict, at most once in [`REPORT_PERIOD`] for each name.
    pub(super) fn report(
        &mut self,
        name: NodeName,
        holder: SocketAddr,
        claimant: SocketAddr,
        cx: &mut Context<'_>,
    ) {
        if self.reported.allow(NameHash::of(&name), cx.now) {
            let ours = name == cx.local.name;
            cx.event(Event::NameConflict { name, holder, claimant, ours });
        }
    }
}

impl Join {
    /// A newcomer wants a name that is up. It gets the name if the holder does not answer.
    pub(super) fn dispute_newcomer(&mut self, newcomer: Newcomer, cx: &mut Context<'_>) {
        let name = newcomer.peer.sender.name.clone();
        self.probe_holder(name, Claimant::Newcomer(Box::new(newcomer)), cx);
    }

    /// Others know a newer session of a name that this node holds up.
    pub(crate) fn dispute_report(&mut self, update: &Update, cx: &mut Context<'_>) {
        if let Some(conflict) = self.conflicts.open.get_mut(&update.hash())
            && let Claimant::Report(known) = &mut conflict.claimant
            && !update.status().is_up()
        {
            // The newer process has left or crashed before the conflict was settled.
            **known = update.clone();
            return;
        }
        let claimant = Claimant::Report(Box::new(update.clone()));
        self.probe_holder(update.name.clone(), claimant, cx);
    }

    fn probe_holder(&mut self, name: NodeName, claimant: Claimant, cx: &mut Context<'_>) {
        let Some(entry) = cx.members.find(NameHash::of(&name)) else { return };
        // It may have moved a moment ago, so it is asked wherever it may be.
        let process = Process { session: entry.id().session, addrs: cx.dial_addresses(entry) };
        self.open_conflict(name, process, claimant, cx);
    }

    /// Another process tells this node something about the node's own name. Returns a newer session of it that is over. The
    /// node takes one above that.
    pub(crate) fn handle_notice(
        &mut self,
        peer: &Peer,
        notice: Notice,
        cx: &mut Context<'_>,
    ) -> Option<Session> {
        match notice {
            Notice::Superseded { session } => return Some(session),
            Notice::Conflict { session, holder } => {
                if session > cx.local.session {
                    let process = Process { session, addrs: cx.restrict(holder).all().collect() };
                    let claimant = Claimant::ThisNode(Contest::default());
                    self.open_conflict(cx.local.name.clone(), process, claimant, cx);
                }
            }
            Notice::Claimed { claimant } => {
                let holder = cx.local.endpoints.of_family(claimant).unwrap_or(peer.from);
                self.conflicts.report(cx.local.name.clone(), holder, claimant, cx);
            }
        }
        None
    }

    /// Asks a process whether it is there, unless there is a conflict about the name already.
    fn open_conflict(
        &mut self,
        name: NodeName,
        process: Process,
        claimant: Claimant,
        cx: &mut Context<'_>,
    ) {
        let hash = NameHash::of(&name);
        let open = &mut self.conflicts.open;
        if open.contains_key(&hash) || open.len() >= MAX_CONFLICTS {
            return;
        }
        if process.addrs.is_empty() {
            // Its silence would prove nothing.
            return;
        }
        let token = Token(cx.rng.random());
        open.insert(hash, Conflict { name, process, token, probes_sent: 0, claimant });
        self.probe(hash, cx);
    }

    fn probe(&mut self, hash: NameHash, cx: &mut Context<'_>) {
        let Some(conflict) = self.conflicts.open.get_mut(&hash) else { return };
        conflict.probes_sent += 1;
        for &addr in &conflict.process.addrs {
            cx.send(addr, conflict.process.session, Body::Echo(conflict.token.into()));
        }
        cx.timers.set(Timer::Conflict(hash), cx.now + HOLDER_PROBE_INTERVAL);
    }

    /// Asks the process of a conflict again. If it has not answered any probe, ends the conflict, and returns who gets the
    /// name.
    pub(crate) fn conflict_due(
        &mut self,
        hash: NameHash,
        cx: &mut Context<'_>,
    ) -> Option<NameWinner> {
        if self.conflicts.open.get(&hash)?.probes_sent < HOLDER_PROBES {
            self.probe(hash, cx);
            return None;
        }
        let Conflict { process, claimant, .. } = self.conflicts.open.remove(&hash)?;
        let winner = match claimant {
            Claimant::ThisNode(Contest { answered_since: Some(since), missed })
                if missed < MAX_MISSED_ROUNDS =>
            {
                self.continue_contest(process, since, missed + 1, cx);
                return None;
            }
            Claimant::ThisNode(_) => {
                if self.own_name == OwnName::Lost {
                    self.own_name = OwnName::Reclaimed;
                }
                return Some(NameWinner::ThisNode { above: process.session });
            }
            Claimant::Newcomer(newcomer) => NameWinner::Newcomer(*newcomer),
            Claimant::Report(update) => NameWinner::Reported(*update),
        };
        // If the holder has another session by now, somebody else has settled the conflict.
        let holder = cx.members.in_session(hash, process.session)?;
        if holder.is_up() {
            cx.act(Action::DeclareDown(
                holder.id(),
                holder.status.incarnation,
                DownCause::restarted(),
            ));
        }
        Some(winner)
    }

    /// A process has answered an Echo. If it is the process of a conflict, it keeps the name.
    pub(super) fn holder_answered(&mut self, peer: &Peer, token: Token, cx: &mut Context<'_>) {
        let Some(conflict) = self.conflicts.open.get(&peer.hash) else { return };
        if conflict.token != token || conflict.process.session != peer.session {
            return;
        }
        let Some(conflict) = self.conflicts.open.remove(&peer.hash) else { return };
        let Conflict { name, mut process, claimant, .. } = conflict;
        if let Some(place) = process.addrs.iter().position(|addr| *addr == peer.from) {
            process.addrs.swap(0, place);
        }
        let Some(&holder) = process.addrs.first() else { return };
        let is_settled = cx.members.in_session(peer.hash, process.session).is_none();
        match claimant {
            Claimant::ThisNode(contest) => {
                self.continue_contest(process, contest.answered_since.unwrap_or(cx.now), 0, cx);
            }
            // The holder has another session by now, so somebody else has settled the conflict.
            _ if is_settled => {}
            Claimant::Newcomer(newcomer) => {
                let claimed = Notice::Claimed { claimant: newcomer.peer.from };
                cx.send(holder, process.session, Body::Notice(claimed));
                self.refuse(&newcomer, Refusal::NameConflict { name, holder }, cx);
            }
            Claimant::Report(update) => {
                // The holder asks the other process, and gives way if that answers.
                let conflict =
                    Notice::Conflict { session: update.session, holder: update.endpoints };
                cx.send(holder, process.session, Body::Notice(conflict));
            }
        }
    }

    /// Begins another round of probes to a newer process with the name of this node, which has answered `since`. If that
    /// is long ago, this node gives way. The probes go on, so that it takes the name back when the process is gone.
    fn continue_contest(
        &mut self,
        process: Process,
        since: Instant,
        missed: u8,
        cx: &mut Context<'_>,
    ) {
        let name = cx.local.name.clone();
        if let Some(&addr) = process.addrs.first() {
            self.conflicts.report(name.clone(), addr, cx.local.address_for(addr), cx);
        }
        if missed == 0 && cx.now - since >= NAME_LOST_AFTER && self.own_name != OwnName::Lost {
            self.lose_name(cx);
        }
        let token = Token(cx.rng.random());
        let claimant = Claimant::ThisNode(Contest { answered_since: Some(since), missed });
        let conflict = Conflict { name, process, token, probes_sent: 0, claimant };
        self.conflicts.open.insert(cx.local.hash, conflict);
        cx.timers.set(Timer::Conflict(cx.local.hash), cx.now + HOLDER_PROBE_INTERVAL);
    }

    fn lose_name(&mut self, cx: &mut Context<'_>) {
        tracing::warn!(
            "another process has the name of this node; this node joins again when the name is free"
        );
        self.own_name = OwnName::Lost;
        self.was_refused = true;
        cx.act(Action::GiveWay);
    }

    /// Returns whether another process has the name of this node, so that this node stays silent.
    pub(crate) fn has_lost_name(&self) -> bool {
        self.own_name == OwnName::Lost
    }
}

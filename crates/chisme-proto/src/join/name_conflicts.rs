//! Resolves name conflicts between two processes. The node checks that the current holder of the
//! name is still alive. If this node is the holder, it checks the newer process.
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

/// The number of probes sent to a name's current holder in one round. A round gives the holder
/// about half a second to answer.
const HOLDER_PROBES: u8 = 3;
const HOLDER_PROBE_INTERVAL: Duration = Duration::from_millis(166);

/// How long a rival process must keep answering before this node gives up its name. The delay
/// prevents a faulty member from evicting a node with a single forged datagram.
const NAME_LOST_AFTER: Duration = Duration::from_secs(10);

/// The number of consecutive probe rounds that a rival may miss once it has answered. A rival that
/// has never answered gets only one round.
const MAX_MISSED_ROUNDS: u8 = 3;

/// The minimum interval between conflict events for the same name.
const REPORT_PERIOD: Duration = Duration::from_secs(10);

/// The maximum number of concurrent name conflicts.
const MAX_CONFLICTS: usize = 64;

#[derive(Debug)]
pub(super) struct Conflicts {
    pub(super) open: BTreeMap<NameHash, Conflict>,
    reported: OncePer<NameHash>,
}

/// An unresolved name conflict. `process` keeps the name if it answers a probe, and otherwise
/// `claimant` gets it.
#[derive(Debug)]
pub(super) struct Conflict {
    name: NodeName,
    process: Process,
    token: Token,
    probes_sent: u8,
    claimant: Claimant,
}

/// The process whose liveness decides a conflict.
#[derive(Debug)]
struct Process {
    session: Session,
    /// The addresses to probe, never empty. The first is used in conflict reports, so an address
    /// that answers is moved to the front.
    addrs: Vec<SocketAddr>,
}

/// The process that gets the name if the probed process does not answer.
#[derive(Debug)]
enum Claimant {
    /// A node that is joining through this node.
    Newcomer(Box<Newcomer>),
    /// A newer session reported by another member.
    Report(Box<Update>),
    /// This node itself, probing a rival that has a newer session.
    ThisNode(Contest),
}

/// The probe history of a rival process that uses this node's name.
#[derive(Clone, Copy, Debug, Default)]
struct Contest {
    /// When the rival first answered.
    answered_since: Option<Instant>,
    /// The number of consecutive unanswered probe rounds.
    missed: u8,
}

/// The process that wins a name after the other contender fails to answer.
#[derive(Debug)]
pub(crate) enum NameWinner {
    Newcomer(Newcomer),
    /// A process reported by another member.
    Reported(Update),
    /// This node, which must now start a session higher than its rival's.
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

    /// Emits a `NameConflict` event, at most once per [`REPORT_PERIOD`] for each name.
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
    /// Opens a conflict for a newcomer whose name is in use. The newcomer gets the name if the
    /// current holder does not answer.
    pub(super) fn dispute_newcomer(&mut self, newcomer: Newcomer, cx: &mut Context<'_>) {
        let name = newcomer.peer.sender.name.clone();
        self.probe_holder(name, Claimant::Newcomer(Box::new(newcomer)), cx);
    }

    /// Opens a conflict when gossip reports a newer session for a member that is still up.
    pub(crate) fn dispute_report(&mut self, update: &Update, cx: &mut Context<'_>) {
        if let Some(conflict) = self.conflicts.open.get_mut(&update.hash())
            && let Claimant::Report(known) = &mut conflict.claimant
        {
            // A conflict is already open. Keep its claimant up to date, so that the name doesn't go
            // to a process that has since exited or been replaced.
            let has_ended = update.session == known.session && !update.status().is_up();
            if has_ended || update.session > known.session {
                **known = update.clone();
            }
            return;
        }
        let claimant = Claimant::Report(Box::new(update.clone()));
        self.probe_holder(update.name.clone(), claimant, cx);
    }

    fn probe_holder(&mut self, name: NodeName, claimant: Claimant, cx: &mut Context<'_>) {
        let Some(entry) = cx.members.find(NameHash::of(&name)) else { return };
        // Probe every known address, in case the holder has just moved.
        let process = Process { session: entry.id().session, addrs: cx.dial_addresses(entry) };
        self.open_conflict(name, process, claimant, cx);
    }

    /// Handles a Notice about this node's name. If the notice reports a newer session that has
    /// ended, returns that session so that the caller can start a higher one.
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

    /// Opens a conflict and starts probing `process`, unless the name already has an open conflict.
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
            // A process that cannot be probed must not lose its name for failing to answer.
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

    /// Sends a conflict's next probe. Once the probes are exhausted, closes the conflict and
    /// returns the winner.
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
                self.has_lost_name = false;
                return Some(NameWinner::ThisNode { above: process.session });
            }
            Claimant::Newcomer(newcomer) => NameWinner::Newcomer(*newcomer),
            Claimant::Report(update) => NameWinner::Reported(*update),
        };
        // If a different session now holds the name, the conflict was already resolved elsewhere.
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

    /// Handles an Echo reply. If it answers a conflict probe, its sender keeps the name.
    pub(super) fn holder_answered(&mut self, peer: &Peer, token: Token, cx: &mut Context<'_>) {
        let Some(conflict) = self.conflicts.open.get(&peer.hash) else { return };
        if conflict.token != token || conflict.process.session != peer.session {
            return;
        }
        let Some(conflict) = self.conflicts.open.remove(&peer.hash) else { return };
        let Conflict { name, mut process, claimant, .. } = conflict;
        if let Some(index) = process.addrs.iter().position(|addr| *addr == peer.from) {
            process.addrs.swap(0, index);
        }
        let Some(&holder) = process.addrs.first() else { return };
        let is_settled = cx.members.in_session(peer.hash, process.session).is_none();
        match claimant {
            Claimant::ThisNode(contest) => {
                self.continue_contest(process, contest.answered_since.unwrap_or(cx.now), 0, cx);
            }
            // A different session now holds the name, so the conflict was already resolved
            // elsewhere.
            _ if is_settled => {}
            Claimant::Newcomer(newcomer) => {
                let claimed = Notice::Claimed { claimant: newcomer.peer.from };
                cx.send(holder, process.session, Body::Notice(claimed));
                self.refuse(&newcomer, Refusal::NameConflict { name, holder }, cx);
            }
            Claimant::Report(update) => {
                // Tell the holder about the newer process. The holder then sends its own probes,
                // and gives up the name if the newer process keeps answering them.
                let conflict =
                    Notice::Conflict { session: update.session, holder: update.endpoints };
                cx.send(holder, process.session, Body::Notice(conflict));
            }
        }
    }

    /// Starts another round of probes to a rival process that uses this node's name. `since` is the
    /// time at which the rival first answered.
    ///
    /// This node gives up the name after [`NAME_LOST_AFTER`], but keeps probing so that it can
    /// reclaim the name when the rival exits.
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
        if missed == 0 && cx.now - since >= NAME_LOST_AFTER && !self.has_lost_name {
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
        self.has_lost_name = true;
        cx.act(Action::YieldName);
    }

    /// Returns whether this node has yielded its name to another process and must stay silent.
    pub(crate) const fn has_lost_name(&self) -> bool {
        self.has_lost_name
    }
}

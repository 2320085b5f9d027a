//! Resolves name conflicts between two processes. The node checks that the current holder of the
//! name is still alive. If this node is the holder, it checks the newer process.
//!
//! Against a newcomer, the verifier's evidence counts too, so a frozen holder keeps its name. A
//! newer session that another member has already admitted does not wait for a frozen holder,
//! because that holder would have to yield as soon as it resumed.
//!
//! A process that has never had a peer is the [newcomer](is_newcomer), whichever side dials.
//!
//! protocol.md lists the cases under "Name conflicts".

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;

use super::Join;
use super::claims::RefusedClaims;
use crate::context::{Action, Context, Liveness, Newcomer, Timer};
use crate::limit::OncePer;
use crate::membership::readiness::Evidence;
use crate::membership::{Entry, Peer};
use crate::types::{Id, NameHash};
use crate::wire::{Body, Notice, Token, Update};
use crate::{DownCause, Instant, NodeName, Refusal, Session, Usage, Warning};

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
    refused: RefusedClaims,
    reported: OncePer<NameHash>,
}

/// An unresolved name conflict. `process` keeps the name if it answers a probe, and otherwise
/// `claimant` gets it.
#[derive(Debug)]
pub(super) struct Conflict {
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
    pub(super) fn new() -> Self {
        Self {
            open: BTreeMap::new(),
            refused: RefusedClaims::default(),
            reported: OncePer::new(REPORT_PERIOD, MAX_CONFLICTS),
        }
    }

    pub(super) fn usage(&self) -> [Usage; 3] {
        [
            Usage::new("conflicts", self.open.len(), MAX_CONFLICTS),
            self.refused.usage(),
            self.reported.usage("conflicts_reported"),
        ]
    }

    /// Emits a `NameConflict` warning, at most once per [`REPORT_PERIOD`] for each name.
    pub(super) fn report(
        &mut self,
        name: NodeName,
        holder: SocketAddr,
        claimant: SocketAddr,
        cx: &mut Context<'_>,
    ) {
        if self.reported.allow(NameHash::of(&name), cx.now) {
            let ours = name == cx.local.name;
            cx.warn(Warning::NameConflict { name, holder, claimant, ours });
        }
    }

    /// Returns whether `holder` keeps its name against `claimant`, although it has not answered the
    /// Echos of this round.
    fn keeps_name(
        &self,
        holder: &Entry,
        claimant: &Peer,
        liveness: Liveness,
        cx: &Context<'_>,
    ) -> bool {
        // Both processes have run at the same time, so this is no restart, and there is no hurry.
        if self.refused.has_answered(holder.id(), claimant) {
            return true;
        }
        match liveness {
            Liveness::Answered => true,
            Liveness::Frozen => !self.has_newcomer_at(holder, claimant, cx),
            Liveness::Silent => false,
        }
    }

    /// Returns whether a newcomer has `holder`'s address, and so has answered the host probes. It
    /// may want another name, because nodes that restart together can swap their addresses.
    fn has_newcomer_at(&self, holder: &Entry, claimant: &Peer, cx: &Context<'_>) -> bool {
        let Some(address) = cx.local.address_of(holder) else { return false };
        let mut newcomers = vec![claimant];
        newcomers.extend(self.refused.claimants(cx.now));
        for conflict in self.open.values() {
            if let Claimant::Newcomer(newcomer) = &conflict.claimant {
                newcomers.push(&newcomer.peer);
            }
        }
        newcomers.iter().any(|one| one.from == address || one.sender.endpoints.contains(address))
    }
}

impl Join {
    /// Opens a conflict for a newcomer whose name is in use. The newcomer gets the name if the
    /// current holder neither answers nor is frozen.
    pub(super) fn dispute_newcomer(&mut self, newcomer: Newcomer, cx: &mut Context<'_>) {
        self.probe_holder(newcomer.peer.hash, Claimant::Newcomer(Box::new(newcomer)), cx);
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
        self.probe_holder(update.hash(), claimant, cx);
    }

    fn probe_holder(&mut self, hash: NameHash, claimant: Claimant, cx: &mut Context<'_>) {
        let Some(entry) = cx.members.find(hash) else { return };
        // Probe every known address, in case the holder has just moved.
        let process = Process { session: entry.id().session, addrs: cx.dial_addresses(entry) };
        let is_new = !self.conflicts.open.contains_key(&hash);
        if is_new && matches!(claimant, Claimant::Newcomer(_)) {
            cx.act(Action::VerifyHolder(entry.id()));
        }
        self.open_conflict(hash, process, claimant, cx);
    }

    /// Dials the newcomer that waits for the name of a member that is no longer up. Its own next
    /// attempt may be 15 s away.
    pub(crate) fn name_freed(&mut self, holder: Id, cx: &mut Context<'_>) {
        if let Some(claimant) = self.conflicts.refused.remove(holder, cx.now) {
            cx.act(Action::Dial { addrs: vec![claimant], member: None });
        }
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
                    self.open_conflict(cx.local.hash, process, claimant, cx);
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
        hash: NameHash,
        process: Process,
        claimant: Claimant,
        cx: &mut Context<'_>,
    ) {
        let open = &mut self.conflicts.open;
        if open.contains_key(&hash) || open.len() >= MAX_CONFLICTS {
            return;
        }
        if process.addrs.is_empty() {
            // A process that cannot be probed must not lose its name for failing to answer.
            return;
        }
        let token = Token(cx.rng.random());
        open.insert(hash, Conflict { process, token, probes_sent: 0, claimant });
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
    /// returns the claimant if it has won. `liveness` matters only against a newcomer.
    pub(crate) fn conflict_due(
        &mut self,
        hash: NameHash,
        liveness: Liveness,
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
                if std::mem::take(&mut self.has_lost_name) {
                    // The rival's last answer counts as the last refusal.
                    cx.act(Action::Readiness(Evidence::Refused));
                    self.lift_refusal(cx);
                }
                return Some(NameWinner::ThisNode { above: process.session });
            }
            Claimant::Newcomer(newcomer) => NameWinner::Newcomer(*newcomer),
            Claimant::Report(update) => NameWinner::Reported(*update),
        };
        // If a different session now holds the name, the conflict was already resolved elsewhere.
        let holder = cx.members.in_session(hash, process.session)?;
        if !holder.is_up() {
            return Some(winner);
        }
        if let NameWinner::Newcomer(newcomer) = &winner
            && self.conflicts.keeps_name(holder, &newcomer.peer, liveness, cx)
        {
            self.refuse_claim(newcomer, &process, liveness, cx);
            return None;
        }
        cx.act(Action::DeclareDown(holder.id(), holder.status.incarnation, DownCause::restarted()));
        Some(winner)
    }

    /// Refuses a newcomer in favour of `holder`, and tells both.
    fn refuse_claim(
        &mut self,
        newcomer: &Newcomer,
        holder: &Process,
        liveness: Liveness,
        cx: &mut Context<'_>,
    ) {
        let peer = &newcomer.peer;
        let Some(member) = cx.members.in_session(peer.hash, holder.session) else { return };
        self.conflicts.refused.insert(member.id(), peer, liveness, cx.now);
        let addr = holder.addrs[0];
        cx.send(addr, holder.session, Body::Notice(Notice::Claimed { claimant: peer.from }));
        self.refuse(
            newcomer,
            Refusal::NameConflict { name: member.name.clone(), holder: addr },
            cx,
        );
    }

    /// Handles an Echo reply. If it answers a conflict probe, its sender keeps the name.
    pub(super) fn holder_answered(&mut self, peer: &Peer, token: Token, cx: &mut Context<'_>) {
        let Some(conflict) = self.conflicts.open.get(&peer.hash) else { return };
        if conflict.token != token || conflict.process.session != peer.session {
            return;
        }
        let Some(conflict) = self.conflicts.open.remove(&peer.hash) else { return };
        let Conflict { mut process, claimant, .. } = conflict;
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
                self.refuse_claim(&newcomer, &process, Liveness::Answered, cx);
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
        if let Some(&addr) = process.addrs.first() {
            self.conflicts.report(cx.local.name.clone(), addr, cx.local.address_for(addr), cx);
        }
        if missed == 0 && cx.now - since >= NAME_LOST_AFTER && !self.has_lost_name {
            self.lose_name(cx);
        }
        let token = Token(cx.rng.random());
        let claimant = Claimant::ThisNode(Contest { answered_since: Some(since), missed });
        let conflict = Conflict { process, token, probes_sent: 0, claimant };
        self.conflicts.open.insert(cx.local.hash, conflict);
        cx.timers.set(Timer::Conflict(cx.local.hash), cx.now + HOLDER_PROBE_INTERVAL);
    }

    fn lose_name(&mut self, cx: &mut Context<'_>) {
        tracing::warn!(
            "another process has the name of this node; this node joins again when the name is free"
        );
        self.has_lost_name = true;
        self.was_name_taken = true;
        cx.act(Action::YieldName);
    }

    /// Returns whether this node has yielded its name to another process and must stay silent.
    pub(crate) const fn has_lost_name(&self) -> bool {
        self.has_lost_name
    }
}

/// Returns whether this node must ask `peer` for admission, even if `peer` has dialled it.
///
/// A process that has never had a peer may be a copy of a member, such as a cloned host that has
/// booted without a network. If neither side has had a peer and both have the same name, the
/// process that started later is the newcomer.
pub(super) fn is_newcomer(peer: &Peer, cx: &Context<'_>) -> bool {
    if cx.local.has_had_peer {
        return false;
    }
    if !peer.sender.flags.has_had_no_peer {
        return true;
    }
    peer.hash == cx.local.hash && peer.session < cx.local.session
}

/// Returns whether `peer` is a later process with this node's name, and neither has had a peer. It
/// is then the [newcomer](is_newcomer), and must not get the chance to refuse this node.
pub(super) fn is_later_duplicate(peer: &Peer, cx: &Context<'_>) -> bool {
    let are_both_alone = !cx.local.has_had_peer && peer.sender.flags.has_had_no_peer;
    are_both_alone && peer.hash == cx.local.hash && peer.session > cx.local.session
}

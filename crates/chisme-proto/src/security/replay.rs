//! Replay protection using a sliding window of sequence numbers (RFC 4303, §3.4.3).
//!
//! Each name has up to two windows, for its current and previous sessions, created on first
//! contact. A Hello isn't bound to a receiver, so `rate_limits` deduplicates Hellos by tag instead.

use std::collections::{BTreeSet, VecDeque};

use super::Security;
use super::inbound::Datagram;
use super::name_map::NameMap;
use super::rate_limits::{AnswerClass, class_of};
use crate::context::{Action, Context};
use crate::membership::Entry;
use crate::types::NameHash;
use crate::wire::Body;
use crate::wire::envelope::Sequence;
use crate::{Rejection, Session, Usage};

/// The minimum number of senders that can be tracked, regardless of cluster size.
const MIN_NAMES: usize = 1_024;

impl Security {
    /// Rejects replayed datagrams. A `Hello` is checked against recently seen tags. Other datagrams
    /// are checked against the sender's replay window.
    ///
    /// `is_proved` means that the datagram echoes this node's nonce or challenge, and is therefore
    /// fresh. If the window table is full, non-members are evicted unless `is_wanted` returns
    /// `true` for them.
    pub(crate) fn check_replay(
        &mut self,
        datagram: &Datagram<'_>,
        is_proved: bool,
        is_wanted: impl Fn(NameHash) -> bool,
        cx: &mut Context<'_>,
    ) -> Result<(), Rejection> {
        let Datagram { peer, sequence, .. } = datagram;
        if let Body::Hello(hello) = &datagram.body {
            let class = class_of(hello, cx.local.clock.unix_millis(cx.now));
            return self.check_tag(class, datagram, cx);
        }
        if peer.hash == cx.local.hash && peer.session == cx.local.session {
            return Ok(());
        }
        if cx.is_too_far_ahead(peer.session) {
            // Don't open a window for a session from the future, as it would lock the sender out
            // once its clock is corrected. Detect replays by tag instead.
            if !is_proved {
                return Err(Rejection::Replayed);
            }
            return self.check_tag(AnswerClass::Outdated, datagram, cx);
        }
        // Tombstones keep their windows, too.
        self.windows.set_live(cx.members.up().max(cx.members.tombstones() / 2) + 1);
        if self.windows.is_first_contact_below_floor(peer.hash, peer.session)
            && cx.members.in_session(peer.hash, peer.session).is_some()
        {
            self.windows.open_for_member(peer.hash, peer.session);
        }
        // Refused newcomers must not push out the window of the name's holder.
        if let Some(older) = self.windows.evicted_by(peer.hash, peer.session)
            && cx.members.in_session(peer.hash, older).is_some_and(Entry::is_up)
        {
            if Some(peer.session) > self.windows.newest(peer.hash) {
                self.windows.evict_newest(peer.hash);
            } else if is_proved {
                return self.check_tag(AnswerClass::Outdated, datagram, cx);
            }
        }
        let mut verdict = self.windows.accept(peer.hash, peer.session, *sequence, is_proved);
        if verdict == Verdict::OverLimit {
            // Evict the windows of non-members and retry. Otherwise, nodes that were refused
            // admission could fill the table and lock out new nodes.
            self.windows.keep_only(|name| is_wanted(name) || cx.members.find(name).is_some());
            verdict = self.windows.accept(peer.hash, peer.session, *sequence, is_proved);
        }
        match verdict {
            Verdict::Fresh => return Ok(()),
            Verdict::OverLimit => return Err(Rejection::OverLimit),
            Verdict::Replayed => {}
            // A faulty member may have forged this sender's sequence number, which would make us
            // reject all of its real datagrams. Dial the sender, and reset the window from its
            // HelloAck.
            Verdict::TooOld | Verdict::TooFar => {
                if is_proved && matches!(datagram.body, Body::HelloAck(_)) {
                    self.windows.confirm(peer.hash, peer.session, *sequence);
                    return Ok(());
                }
                if let Some(entry) = cx.sender(peer) {
                    let addrs = cx.dial_addresses(entry);
                    cx.act(Action::Dial { addrs, member: Some(entry.id()) });
                }
            }
            // A member lacks its window if gossip has reintroduced it after we forgot it, or if a
            // refused newcomer of the same name came first. Dial it, because only a handshake can
            // prove that its datagrams aren't replays.
            Verdict::OlderSession if cx.sender(peer).is_some() => cx.dial_back(peer),
            Verdict::OlderSession => self.notify_stale_session(peer, cx),
        }
        Err(Rejection::Replayed)
    }

    /// Rejects a datagram whose tag has been seen before.
    fn check_tag(
        &mut self,
        class: AnswerClass,
        datagram: &Datagram<'_>,
        cx: &Context<'_>,
    ) -> Result<(), Rejection> {
        if self.answers.is_first(class, datagram.tag, cx.now) {
            Ok(())
        } else {
            Err(Rejection::Replayed)
        }
    }
}

/// The result of a replay check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Fresh,
    /// The sequence number has been seen before.
    Replayed,
    /// The sequence number is behind the window. Either the datagram is very late, or a forged
    /// number has advanced the window.
    TooOld,
    /// The sequence number is so far ahead that a handshake is needed to rule out forgery.
    TooFar,
    /// The session was superseded or forgotten, and needs a handshake to be accepted.
    OlderSession,
    /// The window table is full.
    OverLimit,
}

/// The replay windows of all senders.
#[derive(Debug, Default)]
pub(crate) struct Windows {
    senders: NameMap<NameWindows>,
    /// The newest session ever evicted. To prevent replays from evicted sessions, an unknown sender
    /// must complete a handshake unless its session is newer than this.
    floor: Option<Session>,
    /// The members whose session was not above `floor` when they entered the member table. Only
    /// their windows can have been evicted, because a member keeps its window.
    maybe_evicted: BTreeSet<NameHash>,
    /// The peak number of live members.
    most_live: usize,
}

/// The replay windows for one name's newest and previous sessions.
#[derive(Debug)]
struct NameWindows {
    newest: SessionWindow,
    older: Option<Box<SessionWindow>>,
}

#[derive(Debug)]
struct SessionWindow {
    session: Session,
    window: Window,
}

impl NameWindows {
    fn window(&mut self, session: Session) -> Option<&mut Window> {
        if self.newest.session == session {
            return Some(&mut self.newest.window);
        }
        match &mut self.older {
            Some(older) if older.session == session => Some(&mut older.window),
            _ => None,
        }
    }

    /// Adds a window for `session`, evicting the `older` window. The evicted session's datagrams
    /// are still rejected, because a newer session is known.
    fn open(&mut self, session: Session, window: Window) {
        let mut older = SessionWindow { session, window };
        if session > self.newest.session {
            std::mem::swap(&mut older, &mut self.newest);
        }
        self.older = Some(Box::new(older));
    }
}

impl Windows {
    /// Updates the live member count that determines the table's capacity. The capacity never
    /// shrinks.
    pub(crate) fn set_live(&mut self, live: usize) {
        self.most_live = self.most_live.max(live);
    }

    fn room(&self) -> usize {
        MIN_NAMES.max(4 * self.most_live)
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage::new("replay_windows", self.len(), self.room())
    }

    /// Checks and records a datagram's sequence number. `is_proved` means that the datagram echoes
    /// this node's nonce or challenge. Such a datagram may open a window even for an older session.
    pub(crate) fn accept(
        &mut self,
        name: NameHash,
        session: Session,
        sequence: Sequence,
        is_proved: bool,
    ) -> Verdict {
        if let Some(sender) = self.senders.get_mut(name)
            && let Some(window) = sender.window(session)
        {
            return window.accept(sequence, is_proved);
        }
        if let Some(newest) = self.newest(name).or(self.floor)
            && session <= newest
            && !is_proved
        {
            return Verdict::OlderSession;
        }
        let is_full = self.len() >= self.room();
        let mut window = Window::default();
        let verdict = window.accept(sequence, is_proved);
        match self.senders.get_mut(name) {
            Some(sender) => sender.open(session, window),
            None if is_full => return Verdict::OverLimit,
            None => {
                let newest = SessionWindow { session, window };
                self.senders.insert(name, NameWindows { newest, older: None });
            }
        }
        verdict
    }

    /// Returns the session that would lose its window to `session`.
    fn evicted_by(&self, name: NameHash, session: Session) -> Option<Session> {
        let sender = self.senders.get(name)?;
        let older = sender.older.as_ref()?.session;
        (session != older && session != sender.newest.session).then_some(older)
    }

    /// Drops the newer of a name's two windows. The caller must then accept a still newer session,
    /// or the dropped session's datagrams could be replayed.
    fn evict_newest(&mut self, name: NameHash) {
        if let Some(sender) = self.senders.get_mut(name)
            && let Some(older) = sender.older.take()
        {
            sender.newest = *older;
        }
    }

    /// Notes that a session has entered the member table.
    pub(crate) fn note_member(&mut self, name: NameHash, session: Session) {
        if Some(session) <= self.floor {
            self.maybe_evicted.insert(name);
        } else {
            self.maybe_evicted.remove(&name);
        }
    }

    fn is_first_contact_below_floor(&self, name: NameHash, session: Session) -> bool {
        Some(session) <= self.floor && self.senders.get(name).is_none()
    }

    /// Opens an empty window for a member that cannot have had one. Otherwise, the long-running
    /// members of an old cluster would need a handshake before their first datagram to each other.
    fn open_for_member(&mut self, name: NameHash, session: Session) {
        if self.len() < self.room() && !self.maybe_evicted.contains(&name) {
            let newest = SessionWindow { session, window: Window::default() };
            self.senders.insert(name, NameWindows { newest, older: None });
        }
    }

    /// Resets a window to a sequence number confirmed by a handshake, undoing the effect of any
    /// forged number.
    pub(crate) fn confirm(&mut self, name: NameHash, session: Session, sequence: Sequence) {
        if let Some(sender) = self.senders.get_mut(name)
            && let Some(window) = sender.window(session)
        {
            *window = Window::up_to(sequence);
        }
    }

    /// Returns the newest session tracked for `name`.
    fn newest(&self, name: NameHash) -> Option<Session> {
        self.senders.get(name).map(|sender| sender.newest.session)
    }

    /// Removes a name's windows and raises `floor` so that replays from its sessions are still
    /// rejected.
    pub(crate) fn forget(&mut self, name: NameHash) {
        self.maybe_evicted.remove(&name);
        if let Some(sender) = self.senders.remove(name) {
            self.floor = self.floor.max(Some(sender.newest.session));
        }
    }

    /// Removes the windows of all names for which `wanted` returns `false`.
    pub(crate) fn keep_only(&mut self, wanted: impl Fn(NameHash) -> bool) {
        let names = self.senders.names();
        let unwanted: Vec<NameHash> = names.filter(|&name| !wanted(name)).collect();
        for name in unwanted {
            self.forget(name);
        }
    }

    /// Returns the number of names with a window.
    pub(crate) fn len(&self) -> usize {
        self.senders.len()
    }
}

/// The window size: how far a sequence number may lag behind the highest one seen.
const REPLAY_WINDOW_LEN: u64 = 1_024;

/// The largest sequence number jump accepted without a handshake. This is about a day's traffic at
/// 10 datagrams per second.
const MAX_SEQUENCE_JUMP: u64 = 1 << 20;

/// The sequence numbers recently seen from one session. They are stored as a list, which stays
/// short because most pairs of members in a large cluster rarely communicate.
#[derive(Debug, Default)]
struct Window {
    highest: u64,
    /// Sequence numbers up to and including this one count as seen.
    floor: u64,
    /// The low 32 bits of recently seen numbers above `floor`.
    seen: VecDeque<u32>,
}

impl Window {
    /// Creates a window in which every number up to and including `number` counts as seen.
    fn up_to(Sequence(number): Sequence) -> Self {
        Self { highest: number, floor: number, seen: VecDeque::new() }
    }

    /// Checks a sequence number and records it if it is fresh.
    fn accept(&mut self, Sequence(number): Sequence, is_proved: bool) -> Verdict {
        if number == 0 || self.highest.saturating_sub(number) >= REPLAY_WINDOW_LEN {
            return Verdict::TooOld;
        }
        let step = number.saturating_sub(self.highest);
        if step > MAX_SEQUENCE_JUMP && self.highest > 0 && !is_proved {
            return Verdict::TooFar;
        }
        let low = number as u32;
        if number <= self.floor || number <= self.highest && self.seen.contains(&low) {
            return Verdict::Replayed;
        }
        self.highest = self.highest.max(number);
        while let Some(&oldest) = self.seen.front() {
            let age = (self.highest as u32).wrapping_sub(oldest);
            if u64::from(age) < REPLAY_WINDOW_LEN {
                break;
            }
            self.seen.pop_front();
        }
        self.seen.push_back(low);
        Verdict::Fresh
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::{any, prop, proptest};

    use super::*;
    use crate::NodeName;

    fn name(n: usize) -> NameHash {
        NameHash::of(&NodeName::parse(&format!("n{n}@host")).expect("valid"))
    }

    const fn session(n: u64) -> Session {
        Session::from_u64(n)
    }

    proptest! {
        #[test]
        fn replay_window_accepts_each_number_once(
            steps in prop::collection::vec((0_u64..3_000, any::<bool>()), 1..400)
        ) {
            let mut windows = Windows::default();
            let mut model = BTreeSet::new();
            let mut highest = 0;
            for (number, proven) in steps {
                let verdict = windows.accept(name(1), session(1), Sequence(number), proven);
                let too_old = number == 0 || number + REPLAY_WINDOW_LEN <= highest;
                let expected = match too_old {
                    true => Verdict::TooOld,
                    false if model.insert(number) => Verdict::Fresh,
                    false => Verdict::Replayed,
                };
                highest = highest.max(number);
                assert_eq!(verdict, expected, "{number}");
            }
        }
    }

    #[test]
    fn older_session_needs_a_proof() {
        let mut windows = Windows::default();
        let mut accept = |s, n, proven| windows.accept(name(1), session(s), Sequence(n), proven);
        assert_eq!(accept(5, 1, false), Verdict::Fresh);
        assert_eq!(accept(4, 1, false), Verdict::OlderSession);
        assert_eq!(accept(4, 1, true), Verdict::Fresh);
        assert_eq!(accept(4, 1, true), Verdict::Replayed, "proven or not");
        assert_eq!(accept(6, 1, false), Verdict::Fresh, "pushes out session 4");
        assert_eq!(accept(4, 2, false), Verdict::OlderSession);
        assert_eq!(accept(5, 2, false), Verdict::Fresh);
    }

    #[test]
    fn forgotten_session_stays_refused() {
        let mut windows = Windows::default();
        let many = 3 * MIN_NAMES;
        for n in 0..many {
            windows.accept(name(n), session(10 + n as u64), Sequence(1), false);
            windows.forget(name(n));
        }
        assert_eq!(windows.len(), 0);
        for n in 0..many {
            let replay = windows.accept(name(n), session(10 + n as u64), Sequence(1), false);
            assert_eq!(replay, Verdict::OlderSession, "{n}");
        }
        let newcomer = name(many);
        assert_eq!(windows.accept(newcomer, session(9), Sequence(1), true), Verdict::Fresh);
    }

    #[test]
    fn largest_sequence_numbers_are_handled() {
        let mut windows = Windows::default();
        let mut accept = |n| windows.accept(name(1), session(1), Sequence(n), false);
        assert_eq!(accept(u64::MAX), Verdict::Fresh);
        assert_eq!(accept(u64::MAX), Verdict::Replayed);
        assert_eq!(accept(u64::MAX - 1), Verdict::Fresh);
        assert_eq!(accept(1), Verdict::TooOld);
    }

    #[test]
    fn large_sequence_jump_needs_a_handshake() {
        let mut windows = Windows::default();
        let accept =
            |windows: &mut Windows, n| windows.accept(name(1), session(1), Sequence(n), false);
        assert_eq!(accept(&mut windows, 7), Verdict::Fresh);
        assert_eq!(accept(&mut windows, 8 + MAX_SEQUENCE_JUMP), Verdict::TooFar);
        let mut proven = Windows::default();
        proven.accept(name(1), session(1), Sequence(7), false);
        let far = proven.accept(name(1), session(1), Sequence(9 + MAX_SEQUENCE_JUMP), true);
        assert_eq!(far, Verdict::Fresh, "a Proof echoes a challenge, so it is no forgery");
        assert_eq!(accept(&mut windows, 8), Verdict::Fresh, "the window has not moved");
        assert_eq!(accept(&mut windows, 8 + MAX_SEQUENCE_JUMP), Verdict::Fresh);
        assert_eq!(accept(&mut windows, 9), Verdict::TooOld);
        windows.confirm(name(1), session(1), Sequence(10));
        let replayed = (1..=10).all(|n| accept(&mut windows, n) == Verdict::Replayed);
        assert!(replayed, "what was sent before the handshake may be a replay");
        assert_eq!(accept(&mut windows, 11), Verdict::Fresh);
    }

    #[test]
    fn newcomers_are_rejected_when_table_is_full() {
        let mut windows = Windows::default();
        for n in 0..MIN_NAMES {
            windows.accept(name(n), session(1), Sequence(1), false);
        }
        let late =
            |windows: &mut Windows| windows.accept(name(MIN_NAMES), session(1), Sequence(1), true);
        assert_eq!(late(&mut windows), Verdict::OverLimit);
        windows.set_live(MIN_NAMES);
        assert_eq!(late(&mut windows), Verdict::Fresh);
    }
}

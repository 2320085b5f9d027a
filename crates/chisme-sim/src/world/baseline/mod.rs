//! Runs an unmodified foca with its own LAN preset, as the baseline for comparisons.
//!
//! It has the same inputs and outputs as a [`Node`], so the same network and the same faults act on
//! it. It has no handshake, no authentication and none of our extensions.

mod codec;

use std::collections::{BTreeMap, VecDeque};
use std::net::{SocketAddr, SocketAddrV4};
use std::num::NonZeroU32;
use std::time::Duration;

use chisme_proto::{
    Command, Contact, Counters, Encryption, Endpoints, Event, Identity, Input, Instant,
    MemberState, MemberView, NameHash, NodeName, NodeStatus, Output, Session, StopReason,
};
use foca::{
    AccumulatingRuntime, Foca, Member, NoCustomBroadcast, OwnedNotification, Runtime, State, Timer,
};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

pub(crate) use codec::FIRST_BYTE;
use codec::{Codec, Id};

/// How often a node without peers resolves its seeds. Matches a production node's initial interval.
const SEED_RETRY_INTERVAL: Duration = crate::secs(1);

/// One foca instance with its timers and its published view.
pub(crate) struct Baseline {
    foca: Foca<Id, Codec, ChaCha8Rng, NoCustomBroadcast>,
    /// This member as its peers see it. Also the template for the views of all other members.
    local: MemberView,
    own: Id,
    timers: BTreeMap<(Instant, u64), Due>,
    serial: u64,
    /// The published members, sorted by name hash as in a production node.
    shown: BTreeMap<NameHash, (Id, MemberView)>,
    up: usize,
    suspects: usize,
    outputs: VecDeque<Output>,
    stopped: bool,
    /// A random value that staggers the nodes' timers: `assume` scales the initial delays by `phase
    /// / u16::MAX`.
    phase: u16,
}

enum Due {
    Foca(Timer<Id>),
    Seeds,
}

/// The effects that foca requests while it handles one input.
type Effects = AccumulatingRuntime<Id>;

impl Baseline {
    /// Creates a node tuned for a cluster of about `cluster` members. `local` describes the node
    /// itself, in the form that a production node would publish.
    pub(crate) fn new(
        cluster: NonZeroU32,
        identity: &Identity,
        local: MemberView,
        seed: [u8; 32],
        now: Instant,
    ) -> Self {
        let addr = identity.endpoints.v4.unwrap_or(SocketAddrV4::new([0, 0, 0, 0].into(), 0));
        let own =
            Id { addr, session: identity.session.to_u64(), bump: 0, name: identity.name.clone() };
        let config = foca::Config::new_lan(cluster);
        let foca = Foca::new(own.clone(), config, ChaCha8Rng::from_seed(seed), Codec);
        let mut baseline = Self {
            foca,
            local,
            own,
            timers: BTreeMap::new(),
            serial: 0,
            shown: BTreeMap::new(),
            up: 0,
            suspects: 0,
            outputs: [Output::ResolveSeeds].into(),
            stopped: false,
            phase: u16::from_le_bytes([seed[0], seed[1]]),
        };
        baseline.schedule(now + SEED_RETRY_INTERVAL, Due::Seeds);
        baseline
    }

    pub(crate) fn handle_input(&mut self, input: Input<'_>, now: Instant) {
        if self.stopped {
            return;
        }
        let mut effects = Effects::default();
        match input {
            // Ignore foca's errors, so that undecodable packets are simply dropped.
            Input::Datagram { bytes, .. } => {
                if let Some((&FIRST_BYTE, packet)) = bytes.split_first() {
                    _ = self.foca.handle_data(packet, &mut effects);
                }
            }
            Input::Timeout => return self.fire(now),
            Input::SeedsResolved(contacts)
            | Input::SeedsMissing(contacts)
            | Input::SeedsUnanswered(contacts) => self.announce(contacts, &mut effects),
            Input::Command(Command::Assume(members)) => self.assume(members, &mut effects),
            Input::Command(Command::Leave) => {
                _ = self.foca.leave_cluster(&mut effects);
                self.carry_out(effects, now);
                self.stopped = true;
                self.outputs.push_back(Output::Stopped(StopReason::Left));
                return;
            }
            _ => {}
        }
        self.carry_out(effects, now);
    }

    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        if self.stopped {
            return None;
        }
        let (at, _) = self.timers.keys().next()?;
        Some(*at)
    }

    pub(crate) fn local(&self) -> MemberView {
        self.local.clone()
    }

    pub(crate) const fn session(&self) -> Session {
        self.local.session
    }

    pub(crate) fn members(&self) -> Vec<MemberView> {
        self.shown.values().map(|(_, view)| view.clone()).collect()
    }

    pub(crate) fn member(&self, name: &NodeName) -> Option<MemberView> {
        self.shown.get(&NameHash::of(name)).map(|(_, view)| view.clone())
    }

    pub(crate) fn status(&self) -> NodeStatus {
        NodeStatus {
            counters: Counters::default(),
            live: self.up + 1,
            tombstones: 0,
            windows: 0,
            keys: Vec::new(),
            encryption: Encryption::Off,
        }
    }

    fn fire(&mut self, now: Instant) {
        while let Some(entry) = self.timers.first_entry() {
            if entry.key().0 > now {
                break;
            }
            let mut effects = Effects::default();
            match entry.remove() {
                Due::Foca(timer) => {
                    let probe = matches!(timer, Timer::ProbeRandomMember(_));
                    _ = self.foca.handle_timer(timer, &mut effects);
                    if probe {
                        self.look_at_suspects(now);
                    }
                }
                Due::Seeds => {
                    if self.up == 0 {
                        self.outputs.push_back(Output::ResolveSeeds);
                    }
                    self.schedule(now + SEED_RETRY_INTERVAL, Due::Seeds);
                }
            }
            self.carry_out(effects, now);
        }
    }

    fn announce(&mut self, contacts: Vec<Contact>, effects: &mut Effects) {
        for contact in contacts {
            if let SocketAddr::V4(addr) = contact.addr
                && addr != self.own.addr
            {
                // A placeholder identity is enough: foca only uses the address, and the peer
                // replies with its real identity.
                let whoever = Id { addr, session: 0, bump: 0, name: self.own.name.clone() };
                _ = self.foca.announce(whoever, &mut *effects);
            }
        }
    }

    /// Adds the members as alive without gossiping about them. Shortens the initial timers by a
    /// random factor, because the nodes of a real cluster do not run in lockstep.
    fn assume(&mut self, members: Vec<Identity>, effects: &mut Effects) {
        let mut others = Vec::new();
        for member in members {
            if member.name != self.own.name
                && let Some(addr) = member.endpoints.v4
            {
                let session = member.session.to_u64();
                others.push(Member::alive(Id { addr, session, bump: 0, name: member.name }));
            }
        }
        _ = self.foca.apply_many(others.into_iter(), false, &mut *effects);
        let mut timers = Vec::new();
        while let Some(timer) = effects.to_schedule() {
            timers.push(timer);
        }
        for (after, timer) in timers {
            effects.submit_after(timer, after * u32::from(self.phase) / u32::from(u16::MAX));
        }
    }

    fn schedule(&mut self, at: Instant, due: Due) {
        self.serial += 1;
        self.timers.insert((at, self.serial), due);
    }

    fn carry_out(&mut self, mut effects: Effects, now: Instant) {
        while let Some((to, packet)) = effects.to_send() {
            let bytes = [&[FIRST_BYTE], &packet[..]].concat();
            self.outputs.push_back(Output::Transmit { to: to.addr.into(), bytes, probe: None });
        }
        while let Some((after, timer)) = effects.to_schedule() {
            self.schedule(now + after, Due::Foca(timer));
        }
        while let Some(notification) = effects.to_notify() {
            match notification {
                OwnedNotification::MemberUp(id) => self.show_up(id, now),
                OwnedNotification::MemberDown(id) => {
                    self.change(&id, Event::Down, MemberState::Down, now);
                }
                OwnedNotification::Rename(old, new) => self.rename(&old, new, now),
                // foca has no notification for suspicions, so infer one from the failed probe.
                OwnedNotification::ProbeFailed(_, id) => {
                    self.change(&id, Event::Suspect, MemberState::Suspect, now);
                }
                _ => {}
            }
        }
    }

    fn show_up(&mut self, id: Id, now: Instant) {
        if let Some((known, view)) = self.shown.get_mut(&NameHash::of(&id.name))
            && view.state.is_up()
        {
            if known.session == id.session {
                *known = id;
                return;
            }
            let gone = known.clone();
            self.change(&gone, Event::Down, MemberState::Down, now);
        }
        let mut view = self.local.clone();
        view.name = id.name.clone();
        view.state = MemberState::Alive;
        view.session = Session::from_u64(id.session);
        view.endpoints = Endpoints::one(id.addr.into());
        view.since = now;
        self.up += 1;
        self.outputs.push_back(Output::Event(Event::Up(view.clone())));
        self.shown.insert(NameHash::of(&id.name), (id, view));
    }

    /// Updates a member's state and emits `event`. Does nothing if `id` is stale or the transition
    /// is invalid.
    fn change(&mut self, id: &Id, event: fn(MemberView) -> Event, to: MemberState, now: Instant) {
        let Some((known, view)) = self.shown.get_mut(&NameHash::of(&id.name)) else { return };
        let may_follow = match to {
            MemberState::Alive => view.state == MemberState::Suspect,
            MemberState::Suspect => view.state == MemberState::Alive,
            _ => view.state.is_up(),
        };
        if known == id && may_follow {
            self.suspects += usize::from(to == MemberState::Suspect);
            self.suspects -= usize::from(view.state == MemberState::Suspect);
            self.up -= usize::from(!to.is_up());
            view.state = to;
            view.since = now;
            self.outputs.push_back(Output::Event(event(view.clone())));
        }
    }

    /// Emits `Recovered` for refuted suspicions. foca has no notification for them, so this polls
    /// once per probe period.
    fn look_at_suspects(&mut self, now: Instant) {
        if self.suspects == 0 {
            return;
        }
        let mut refuted = Vec::new();
        for member in self.foca.iter_membership_state() {
            if member.state() == State::Alive
                && let Some((_, view)) = self.shown.get(&NameHash::of(&member.id().name))
                && view.state == MemberState::Suspect
            {
                refuted.push(member.id().clone());
            }
        }
        for id in refuted {
            self.change(&id, Event::Recovered, MemberState::Alive, now);
        }
    }

    /// Handles a new identity at a known address. Either the same process has renewed its identity,
    /// or another process has taken over the address.
    fn rename(&mut self, old: &Id, new: Id, now: Instant) {
        if (&old.name, old.session) == (&new.name, new.session) {
            if let Some((known, _)) = self.shown.get_mut(&NameHash::of(&new.name)) {
                *known = new;
            }
            return;
        }
        let is_up =
            self.shown.get(&NameHash::of(&old.name)).is_some_and(|(_, view)| view.state.is_up());
        self.change(old, Event::Down, MemberState::Down, now);
        if is_up {
            self.show_up(new, now);
        }
    }
}

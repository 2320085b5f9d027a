//! The membership view that a user reconstructs from a node's events.
//!
//! A 10,000-node simulation has 100 million view entries. To save memory, each entry is packed into
//! four bytes, and refers to a process in a registry shared by all nodes.

use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chisme_proto::{Event, MemberState, MemberView, NameHash, NodeName, Session};

use super::hash::FastMap;

/// The number of entries by which a view's capacity grows at a time.
const GROWTH: usize = 512;

/// A member's state and session, as last reported by an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SeenMember {
    pub(crate) state: MemberState,
    pub(crate) session: Session,
}

/// The member list obtained by applying all of a node's events.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// The last reported state of each member, stored at the index that the registry assigned to
    /// the member's name.
    members: Vec<Option<Seen>>,
    up: usize,
    registry: SharedRegistry,
}

/// An interned process ID in the high bits and the member state in the low two bits. IDs start at 1
/// so that `Option<Seen>` also fits in four bytes.
#[derive(Clone, Copy, Debug)]
struct Seen(NonZeroU32);

/// Interns the names and processes of a simulation as small integers.
#[derive(Debug, Default)]
struct Registry {
    names: FastMap<NameHash, usize>,
    numbers: FastMap<(NameHash, Session), u32>,
    processes: Vec<(NameHash, Session)>,
}

/// The registry shared by all views in a world. Uses `Arc<Mutex>` so that the world is `Send`.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedRegistry(Arc<Mutex<Registry>>);

impl SharedRegistry {
    fn lock(&self) -> MutexGuard<'_, Registry> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Registry {
    fn name(&mut self, hash: NameHash) -> usize {
        let next = self.names.len();
        *self.names.entry(hash).or_insert(next)
    }

    fn process(&mut self, hash: NameHash, session: Session) -> u32 {
        if let Some(known) = self.numbers.get(&(hash, session)) {
            return *known;
        }
        self.processes.push((hash, session));
        let number = u32::try_from(self.processes.len()).expect("no simulation starts so many");
        self.numbers.insert((hash, session), number);
        number
    }

    fn process_of(&self, seen: Seen) -> (NameHash, Session) {
        self.processes[(seen.0.get() >> 2) as usize - 1]
    }
}

impl Seen {
    fn new(number: u32, state: MemberState) -> Self {
        assert!(number < 1 << 30, "no simulation starts so many processes");
        Self(NonZeroU32::new(number << 2 | state as u32).expect("numbers begin at 1"))
    }

    fn state(self) -> MemberState {
        MemberState::ALL[(self.0.get() & 3) as usize]
    }
}

impl View {
    pub(crate) fn new(registry: &SharedRegistry) -> Self {
        Self { registry: registry.clone(), ..Self::default() }
    }

    pub(crate) fn clear(&mut self) {
        self.members = Vec::new();
        self.up = 0;
    }

    /// Resets the view to list all `members` as alive, except the local node `own`.
    pub(crate) fn set_others(&mut self, members: &[(NodeName, Session)], own: &NodeName) {
        self.clear();
        for (name, session) in members {
            if name != own {
                self.set(NameHash::of(name), *session, MemberState::Alive);
            }
        }
    }

    /// Returns the state of a member.
    pub(crate) fn of(&self, name: &NodeName) -> Option<SeenMember> {
        let registry = self.registry.lock();
        let number = *registry.names.get(&NameHash::of(name))?;
        let seen = self.members.get(number).copied().flatten()?;
        let (_, session) = registry.process_of(seen);
        Some(SeenMember { state: seen.state(), session })
    }

    /// Returns the members that are up, with their sessions.
    pub(crate) fn showing(&self) -> Vec<(NameHash, Session)> {
        let registry = self.registry.lock();
        let mut up = Vec::new();
        for seen in self.members.iter().flatten() {
            if seen.state().is_up() {
                up.push(registry.process_of(*seen));
            }
        }
        up
    }

    /// Updates the view from `event`, if it is a membership change.
    pub(crate) fn apply(&mut self, event: &Event) {
        if let Some((_, member, state)) = change(event) {
            self.set(NameHash::of(&member.name), member.session, state);
        }
    }

    fn set(&mut self, hash: NameHash, session: Session, state: MemberState) {
        let mut registry = self.registry.lock();
        let name = registry.name(hash);
        let process = registry.process(hash, session);
        drop(registry);
        if self.members.len() <= name {
            // Grow in fixed steps: doubling the capacity would waste hundreds of megabytes in a
            // large simulation.
            self.members.reserve_exact((name + 1).next_multiple_of(GROWTH) - self.members.len());
            self.members.resize(name + 1, None);
        }
        let old = self.members[name].replace(Seen::new(process, state));
        let was_up = old.is_some_and(|seen| seen.state().is_up());
        self.up = self.up + usize::from(state.is_up()) - usize::from(was_up);
    }

    /// Returns how many members are up.
    pub(crate) const fn up(&self) -> usize {
        self.up
    }
}

/// Returns the event name, the member and the member's new state, or `None` if `event` is not a
/// membership change.
pub(crate) fn change(event: &Event) -> Option<(&'static str, &MemberView, MemberState)> {
    match event {
        Event::Up(member) => Some(("up", member, MemberState::Alive)),
        Event::Suspect(member) => Some(("suspect", member, MemberState::Suspect)),
        Event::Busy(member) => Some(("busy", member, MemberState::Suspect)),
        Event::Recovered(member) => Some(("recovered", member, MemberState::Alive)),
        Event::Down(member) => Some(("down", member, MemberState::Down)),
        Event::Left(member) => Some(("left", member, MemberState::Left)),
        Event::Updated(member, _) if !member.is_local => Some(("updated", member, member.state)),
        _ => None,
    }
}

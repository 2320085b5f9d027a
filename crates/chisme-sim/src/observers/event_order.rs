//! Checks the event stream of each node against the rules that users rely on.
//!
//! A view that is built only from events must always be equal to the node's own view. For each
//! member, `Up` alternates with `Down` or `Left`. `Left` may also follow `Down`, when the failed
//! member is removed for good.

use std::collections::BTreeSet;

use chisme_proto::{Event, MemberState, MemberView, NameHash, NodeName};

use crate::world::{Observer, SeenMember, View, World, change};

/// The approximate number of member entries compared per snapshot check. This covers every node in
/// a cluster of up to 128 nodes.
const MEMBERS_PER_CHECK: usize = 16_384;

/// Validates each event as it is emitted, then compares the changed members with the node's own
/// view.
pub(crate) struct EventOrder;

impl Observer for EventOrder {
    fn event(&mut self, world: &World, machine: usize, event: &Event) {
        let host = &world.hosts[machine];
        if let Err(violation) = check(&host.log.view, event) {
            world.report_violation(&format!("{}: {violation}", host.label));
        }
    }

    fn drained(&mut self, world: &World, machine: usize, changed: &[NodeName]) {
        let host = &world.hosts[machine];
        let Some(process) = &host.process else { return };
        for name in changed {
            let held = process.node.member(name);
            if let Err(difference) = compare_one(&host.log.view, name, held.as_ref()) {
                world.report_violation(&format!("{}: {difference}", host.label));
            }
        }
    }

    fn acquainted(&mut self, world: &World) {
        check_snapshots(world);
    }
}

/// Compares each node's snapshot with its event stream, to catch changes that emitted no event. In
/// large clusters, checks a different sample of nodes each time.
pub(crate) fn check_snapshots(world: &World) {
    let all = world.hosts.len();
    let checked = MEMBERS_PER_CHECK.div_ceil(all.max(1)).min(all);
    let first = usize::try_from(world.events % all.max(1) as u64).unwrap_or(0);
    for n in 0..checked {
        let host = &world.hosts[(first + n * all / checked) % all];
        if let Some(process) = &host.process
            && let Err(difference) = compare(&host.log.view, &process.node.members())
        {
            world.report_violation(&format!("{}: {difference}", host.label));
        }
    }
}

/// Checks that `event` is a valid transition from the member's state in `view`.
fn check(view: &View, event: &Event) -> Result<(), String> {
    let Some((_, member, next)) = change(event) else { return Ok(()) };
    let before = view.of(&member.name);
    let state = before.map(|known| known.state);
    let allowed = match event {
        Event::Up(_) => !state.is_some_and(MemberState::is_up),
        Event::Suspect(_) => state == Some(MemberState::Alive),
        Event::Busy(_) | Event::Recovered(_) => state == Some(MemberState::Suspect),
        Event::Updated(_, changes) => state == Some(next) && next.is_up() && !changes.is_empty(),
        Event::Left(_) if state == Some(MemberState::Down) => true,
        _ => state.is_some_and(MemberState::is_up),
    };
    if !allowed {
        return Err(format!("{event:?} for a member that was {before:?}"));
    }
    if member.state != next {
        return Err(format!("the state inside {event:?} is not {next:?}"));
    }
    let same_process = before.is_none_or(|known| known.session == member.session);
    if !same_process && !matches!(event, Event::Up(_)) {
        return Err(format!("{event:?} is about another session than its Up: {before:?}"));
    }
    Ok(())
}

/// Compares one member in the event-derived `view` with `held`, the node's own entry. Unlike
/// [`compare`], this is cheap enough to run after every change.
fn compare_one(view: &View, name: &NodeName, held: Option<&MemberView>) -> Result<(), String> {
    let said = view.of(name).filter(|known| known.state.is_up());
    let held = held.filter(|member| member.state.is_up());
    let held = held.map(|member| SeenMember { state: member.state, session: member.session });
    if said == held {
        return Ok(());
    }
    Err(format!("snapshot and events differ: {name}: {said:?} by events, {held:?} held"))
}

/// Compares the event-derived `view` with the node's own snapshot.
fn compare(view: &View, snapshot: &[MemberView]) -> Result<(), String> {
    // The snapshot is sorted by name hash, so duplicates are adjacent.
    if snapshot.array_windows().any(|[a, b]| a.name == b.name) {
        return Err("the snapshot has a name twice".to_owned());
    }
    let mut held = Vec::new();
    for member in snapshot {
        if member.state.is_up() {
            compare_one(view, &member.name, Some(member))?;
            held.push(&member.name);
        }
    }
    if held.len() == view.up() {
        return Ok(());
    }
    let held: BTreeSet<NameHash> = held.into_iter().map(NameHash::of).collect();
    for (hash, session) in view.showing() {
        if !held.contains(&hash) {
            return Err(format!("up by events, but not held: {hash:?}, {session:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use chisme_proto::{
        Change, ClusterName, Config, Cookie, Endpoints, Identity, Instant, KeyRing, Node, Session,
        StretchedCookie,
    };

    fn member(state: MemberState, session: u64) -> MemberView {
        named("a@sim", state, session)
    }

    pub(crate) fn named(name: &str, state: MemberState, session: u64) -> MemberView {
        let cookie = Cookie::new(&"ab".repeat(32)).expect("valid");
        let keys = KeyRing::new(&StretchedCookie::stretch(&cookie), &ClusterName::default());
        let identity = Identity {
            name: NodeName::parse(name).expect("valid"),
            session: Session::from_u64(session),
            endpoints: Endpoints::one("10.0.0.1:4747".parse().expect("valid")),
        };
        let config = Config::new(keys);
        let node = Node::new(config, identity, [1; 32], Instant::default()).expect("valid");
        let mut view = node.local();
        view.state = state;
        view.is_local = false;
        view
    }

    fn judge(events: &[Event]) -> Result<(), String> {
        let mut view = View::default();
        events.iter().try_for_each(|event| {
            check(&view, event)?;
            view.apply(event);
            Ok(())
        })
    }

    #[test]
    fn valid_event_sequence_is_accepted() {
        let (alive, suspect) = (member(MemberState::Alive, 1), member(MemberState::Suspect, 1));
        let down = member(MemberState::Down, 1);
        let again = member(MemberState::Alive, 2);
        judge(&[
            Event::Up(alive.clone()),
            Event::Suspect(suspect),
            Event::Recovered(alive),
            Event::Down(down),
            Event::Up(again),
            Event::Left(member(MemberState::Left, 2)),
        ])
        .expect("the sequence is valid");
    }

    #[test]
    fn events_require_a_matching_state() {
        use MemberState::{Alive, Down, Left, Suspect};
        let up = || Event::Up(member(Alive, 1));
        let known = [
            vec![],
            vec![up()],
            vec![up(), Event::Suspect(member(Suspect, 1))],
            vec![up(), Event::Down(member(Down, 1))],
            vec![up(), Event::Left(member(Left, 1))],
        ];
        // Each array says whether the event is allowed in each prior state, in this order: unknown,
        // alive, suspect, down, left.
        for (event, allowed) in [
            (Event::Up(member(Alive, 1)), [true, false, false, true, true]),
            (Event::Suspect(member(Suspect, 1)), [false, true, false, false, false]),
            (Event::Busy(member(Suspect, 1)), [false, false, true, false, false]),
            (Event::Recovered(member(Alive, 1)), [false, false, true, false, false]),
            (Event::Down(member(Down, 1)), [false, true, true, false, false]),
            (Event::Left(member(Left, 1)), [false, true, true, true, false]),
            (
                Event::Updated(member(Alive, 1), vec![Change::Addresses]),
                [false, true, false, false, false],
            ),
            (
                Event::Updated(member(Suspect, 1), vec![Change::Addresses]),
                [false, false, true, false, false],
            ),
            (Event::Updated(member(Down, 1), vec![Change::Addresses]), [false; 5]),
        ] {
            for (before, allowed) in known.iter().zip(allowed) {
                let all = [&before[..], std::slice::from_ref(&event)].concat();
                assert_eq!(judge(&all).is_ok(), allowed, "{event:?} after {before:?}");
            }
        }
    }

    #[test]
    fn invalid_events_are_rejected() {
        let alive = || member(MemberState::Alive, 1);
        let down = || member(MemberState::Down, 1);
        assert!(judge(&[Event::Up(alive()), Event::Up(alive())]).is_err());
        assert!(judge(&[Event::Down(down())]).is_err());
        assert!(judge(&[Event::Up(alive()), Event::Recovered(alive())]).is_err());
        assert!(judge(&[Event::Up(alive()), Event::Down(alive())]).is_err());
        let stranger = member(MemberState::Down, 2);
        assert!(judge(&[Event::Up(alive()), Event::Down(stranger)]).is_err());
    }

    #[test]
    fn snapshot_must_match_the_events() {
        let mut view = View::default();
        assert!(compare(&view, &[member(MemberState::Alive, 1)]).is_err());
        view.apply(&Event::Up(member(MemberState::Alive, 1)));
        assert!(compare(&view, &[member(MemberState::Alive, 1)]).is_ok());
        assert!(compare(&view, &[member(MemberState::Suspect, 1)]).is_err());
        assert!(compare(&view, &[]).is_err());
        let (alive, down) = (member(MemberState::Alive, 1), member(MemberState::Down, 1));
        let name = alive.name.clone();
        assert_eq!(view.up(), 1);
        assert!(compare_one(&view, &name, Some(&alive)).is_ok());
        assert!(compare_one(&view, &name, Some(&down)).is_err());
        assert!(compare_one(&view, &name, None).is_err());
    }
}

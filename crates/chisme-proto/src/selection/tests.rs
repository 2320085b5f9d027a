//! The book's page "Which instances get requests", as tables.
//!
//! A row lists a service's instances, and the answer for each: `+` if it is offered, and otherwise
//! the reason. An instance is `ok`, or has traits of [`Instance::parse`], joined by `-`.

use super::*;
use crate::types::agent_details_mut;
use crate::{Endpoints, MemberState, NodeName, NodeState, Reachability, Service, ServiceStatus};

const AGENT: Retention = Retention { stale_timeout: secs(300), down_retention: secs(3_600) };
const LIBRARY: Retention = Retention { stale_timeout: secs(0), down_retention: secs(0) };

/// When the departed members of a row went down or left.
const DEPARTED: Duration = secs(100);

#[test]
fn only_running_instances_with_a_weight_get_requests() {
    check(&[
        ("ok warning", "+ +"),
        ("ok draining", "+ NotRunning"),
        ("weight0", "NoWeight"),
        ("loopback loopback-here", "OutOfReach +"),
    ]);
}

#[test]
fn instances_in_doubt_are_left_out_unless_they_are_the_majority() {
    check(&[
        ("ok suspect ok", "+ Suspected +"),
        ("ok unreachable", "+ Unreachable"),
        ("ok unreachable suspect", "+ + +"),
        ("weight0 weight0 suspect", "NoWeight NoWeight +"),
        ("ok unverified unverified", "+ + +"),
        ("ok ok translated", "+ + Unreachable"),
        ("ok unreachable-elsewhere", "+ +"),
    ]);
}

#[test]
fn slow_instances_are_left_out_unless_they_are_the_majority() {
    check(&[
        ("ok slow", "+ Slow"),
        ("ok slow slow", "+ + +"),
        ("slow", "+"),
        // Slow instances and suspects are counted apart, so that neither brings the other back.
        ("ok slow unreachable", "+ Slow Unreachable"),
        ("ok slow slow suspect", "+ + + Suspected"),
        ("slow suspect", "+ Suspected"),
        // Suspects that stay because they are the majority do not displace a slow instance.
        ("slow suspect suspect", "+ + +"),
    ]);
}

#[test]
fn lossy_instances_are_left_out_like_slow_ones() {
    check(&[
        ("ok lossy", "+ Lossy"),
        ("lossy", "+"),
        ("ok lossy slow", "+ + +"),
        ("ok ok lossy slow", "+ + Lossy Slow"),
        // They do not count towards the panic threshold.
        ("ok lossy unreachable", "+ Lossy Unreachable"),
        ("lossy far far", "Lossy + +"),
        ("ok lossy-elsewhere", "+ +"),
    ]);
}

#[test]
fn nearest_instances_that_are_not_in_doubt_are_preferred() {
    check(&[
        ("ok far far", "+ Distant Distant"),
        ("suspect far far", "Suspected + +"),
        ("slow far far", "Slow + +"),
        ("weight0 far", "NoWeight +"),
        ("ok far-suspect far-suspect", "+ Distant Distant"),
        ("suspect far-suspect far", "+ + +"),
        ("suspect far-suspect", "+ +"),
    ]);
}

#[test]
fn isolated_node_offers_its_last_view_only_if_it_has_no_other_instance() {
    let rows = [
        ("ok cutoff dead", "+ LastView LastView"),
        ("cutoff dead", "+ +"),
        ("weight0 dead far-cutoff", "NoWeight + Distant"),
        ("dead-draining left", "NotRunning Gone"),
    ];
    check_from(&viewpoint(AGENT, &[(NodeState::CutOff, 99)], 101), &rows);
    let library = viewpoint(LIBRARY, &[(NodeState::CutOff, 99)], 101);
    check_from(&library, &[("cutoff dead", "+ Gone")]);
}

#[test]
fn cut_off_node_keeps_its_last_view_for_the_stale_timeout() {
    let story = timeline("dead", AGENT, &[(NodeState::CutOff, 100)]);
    assert_eq!(story, "+ until 400, Down until 3700, Gone");
}

#[test]
fn members_have_10_s_to_return_after_a_reconnect() {
    let states = [(NodeState::CutOff, 99), (NodeState::Joined, 101), (NodeState::CutOff, 105)];
    assert_eq!(timeline("dead", AGENT, &states[..2]), "+ until 111, Down until 3700, Gone");
    assert_eq!(timeline("dead", AGENT, &states), "+ until 399, Down until 3700, Gone");
}

#[test]
fn member_that_went_down_outside_the_isolation_is_not_in_the_last_view() {
    let earlier = [(NodeState::CutOff, 90), (NodeState::Joined, 99)];
    assert_eq!(timeline("dead", AGENT, &earlier), "Down until 3700, Gone");
    assert_eq!(timeline("dead", AGENT, &[(NodeState::CutOff, 101)]), "Down until 3700, Gone");
}

#[test]
fn down_member_services_are_failing_until_retention_expires() {
    assert_eq!(timeline("dead", AGENT, &[]), "Down until 3700, Gone");
    assert_eq!(timeline("dead", LIBRARY, &[]), "Gone");
}

#[test]
fn service_that_outlives_its_agent_is_offered_for_7_s_after_a_leave_or_an_exit() {
    for (instance, of_agent, of_library) in [
        ("left-sidecar", "+ until 107, Gone", "+ until 107, Gone"),
        ("exited-sidecar", "+ until 107, Down until 3700, Gone", "+ until 107, Gone"),
        // These go at once: an embedded service, one without traffic, and one on a dead host.
        ("left", "Gone", "Gone"),
        ("exited", "Down until 3700, Gone", "Gone"),
        ("left-sidecar-draining", "Gone", "Gone"),
        ("dead-sidecar", "Down until 3700, Gone", "Gone"),
        ("removed-sidecar", "Gone", "Gone"),
    ] {
        assert_eq!(timeline(instance, AGENT, &[]), of_agent, "{instance}");
        assert_eq!(timeline(instance, LIBRARY, &[]), of_library, "{instance}");
    }
}

#[test]
fn instance_of_a_restarting_agent_yields_to_any_other_instance() {
    check(&[
        ("left-sidecar ok", "Restarting +"),
        ("exited-sidecar far-suspect", "Restarting +"),
        ("left-sidecar slow", "Restarting +"),
        ("left-sidecar exited-sidecar draining", "+ + NotRunning"),
    ]);
}

/// Checks rows for a library node that is not isolated, a second after the departures.
fn check(rows: &[(&str, &str)]) {
    check_from(&viewpoint(LIBRARY, &[], 101), rows);
}

fn check_from(viewpoint: &Viewpoint, rows: &[(&str, &str)]) {
    for (instances, expected) in rows {
        assert_eq!(answer(instances, viewpoint).0, *expected, "{instances}");
    }
}

/// Returns the answers for one instance, from its departure until the answer no longer expires.
fn timeline(instance: &str, retention: Retention, states: &[(NodeState, u64)]) -> String {
    let mut viewpoint = viewpoint(retention, states, DEPARTED.as_secs());
    let mut story = String::new();
    loop {
        let (text, expires) = answer(instance, &viewpoint);
        let Some(expires) = expires else { return story + &text };
        viewpoint.now = expires - Duration::from_nanos(1);
        assert_eq!(answer(instance, &viewpoint).0, text, "it holds until it expires");
        story += &format!("{text} until {}, ", expires.as_secs());
        viewpoint.now = expires;
    }
}

fn viewpoint(retention: Retention, states: &[(NodeState, u64)], now: u64) -> Viewpoint {
    let mut viewpoint = Viewpoint { now: secs(now), isolation: None, retention };
    for &(state, since) in states {
        viewpoint.follow_state(state, secs(since));
    }
    viewpoint
}

fn answer(instances: &str, viewpoint: &Viewpoint) -> (String, Option<Duration>) {
    let instances: Vec<_> = instances.split(' ').map(Instance::parse).collect();
    let selection = select(&instances, Instance::offer, |one| one.distance, viewpoint);
    let mut words = Vec::new();
    for reason in selection.reasons() {
        words.push(reason.map_or("+".to_owned(), |reason| format!("{reason:?}")));
    }
    (words.join(" "), selection.expires)
}

struct Instance {
    name: NodeName,
    state: MemberState,
    departure: Option<DepartureKind>,
    endpoints: Endpoints,
    reachability: Reachability,
    is_cut_off: bool,
    is_on_this_host: bool,
    service: Service,
    distance: usize,
}

impl Instance {
    fn parse(traits: &str) -> Self {
        let mut one = Self {
            name: NodeName::parse("a@h").expect("a name"),
            state: MemberState::Alive,
            departure: None,
            endpoints: Endpoints::one(([10, 0, 0, 1], 4747).into()),
            reachability: Reachability::Reachable,
            is_cut_off: false,
            is_on_this_host: false,
            service: Service::new("web", 80),
            distance: 0,
        };
        for word in traits.split('-') {
            match word {
                "ok" => {}
                "far" => one.distance = 1,
                "here" => one.is_on_this_host = true,
                "suspect" => one.state = MemberState::Suspect,
                "unreachable" => one.reachability = Reachability::Unreachable,
                "lossy" => one.reachability = Reachability::Lossy,
                "translated" => one.reachability = Reachability::Translated,
                "unverified" => one.reachability = Reachability::Unverified,
                "cutoff" => one.is_cut_off = true,
                "dead" => one.depart(MemberState::Down, DepartureKind::Silent),
                "exited" => one.depart(MemberState::Down, DepartureKind::Exited),
                "left" => one.depart(MemberState::Left, DepartureKind::Left),
                "removed" => one.depart(MemberState::Left, DepartureKind::Removed),
                "warning" => one.service = one.service.with_status(ServiceStatus::Warning),
                "draining" => one.service = one.service.with_status(ServiceStatus::Draining),
                "weight0" => one.service = one.service.with_weight(0),
                "loopback" => one.service = one.service.with_address("127.0.0.1"),
                "elsewhere" => one.service = one.service.with_address("10.0.0.2"),
                "slow" => agent_details_mut(&mut one.service).is_slow = true,
                "sidecar" => agent_details_mut(&mut one.service).outlives_node = true,
                _ => panic!("unknown trait {word}"),
            }
        }
        one
    }

    const fn depart(&mut self, state: MemberState, kind: DepartureKind) {
        self.state = state;
        self.departure = Some(kind);
    }

    fn offer(&self) -> Offer<'_> {
        Offer {
            name: &self.name,
            state: self.state,
            departure: self.departure.map(|kind| Departure { kind, at: DEPARTED }),
            endpoints: &self.endpoints,
            reachability: self.reachability,
            is_cut_off: self.is_cut_off,
            is_on_this_host: self.is_on_this_host,
            service: Some(&self.service),
        }
    }
}

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

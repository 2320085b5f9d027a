//! Member table tests: update precedence, slot reuse, the published view, counters and digests.

use std::assert_matches;
use std::collections::BTreeMap;

use proptest::prelude::{any, prop, proptest};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use super::*;
use crate::types::{BucketBits, BucketSet, Digests, Id, NameHash, Progress, Status};
use crate::wire::Published;
use crate::{Endpoints, Event, Instant, MemberState, NodeName, Record, Session};

const fn at(second: u64) -> Instant {
    Instant::from_nanos(second * 1_000_000_000)
}

fn apply(members: &mut Members, id: Id, state: MemberState, incarnation: u16) -> bool {
    members.apply(id, Status::new(state, incarnation), Details::default(), at(0)).is_some()
}

fn one_member() -> (Members, Id) {
    let mut members = Members::new();
    let name = NodeName::parse("a@host").expect("valid");
    let id = members.insert(name, Session::from_u64(5), Endpoints::default());
    (members, id)
}

#[test]
fn precedence_follows_the_swim_paper() {
    use MemberState::{Alive, Down, Left, Suspect};
    let rows = [
        // (current status, update, whether the update is accepted)
        ((Alive, 1), (Alive, 1), false),
        ((Alive, 1), (Alive, 2), true),
        ((Alive, 1), (Suspect, 1), true),
        ((Alive, 2), (Suspect, 1), false),
        ((Suspect, 1), (Alive, 1), false),
        ((Suspect, 1), (Alive, 2), true),
        ((Suspect, 1), (Suspect, 2), true),
        ((Suspect, 1), (Down, 1), true),
        // A stale `Down` update is rejected: the member has already refuted incarnation 8.
        ((Suspect, 9), (Down, 8), false),
        ((Down, 1), (Suspect, 1), false),
        ((Down, 1), (Alive, 1), false),
        ((Down, 1), (Alive, 2), true),
        ((Down, 1), (Suspect, 2), false),
        ((Down, 9), (Left, 0), true),
        ((Left, 0), (Alive, 9), false),
    ];
    for (known, update, taken) in rows {
        let (mut members, id) = one_member();
        assert!(apply(&mut members, id, known.0, known.1));
        assert_eq!(apply(&mut members, id, update.0, update.1), taken, "{known:?} then {update:?}");
    }
}

#[test]
fn higher_incarnation_refutes_down() {
    let (mut members, id) = one_member();
    assert!(apply(&mut members, id, MemberState::Down, 0));
    assert!(apply(&mut members, id, MemberState::Alive, 1));
    assert!(!apply(&mut members, id, MemberState::Down, 0));
    assert_eq!((members.up(), members.tombstones()), (1, 0));
}

#[test]
fn successor_that_was_never_seen_up_does_not_leave_again() {
    let (mut members, id) = one_member();
    apply(&mut members, id, MemberState::Alive, 0);
    members.set_record(&id, None, at(0));
    apply(&mut members, id, MemberState::Left, 0);
    let successor = Id { session: Session::from_u64(6), ..id };
    for state in [MemberState::Down, MemberState::Left] {
        let change = members.apply(successor, Status::new(state, 0), Details::default(), at(1));
        assert_eq!(change.expect("it is newer").events, []);
        let shown = members.get(&successor).and_then(|entry| members.view(entry));
        assert_eq!(shown.map(|view| view.state), Some(MemberState::Left));
    }
}

#[test]
fn leave_after_down_names_the_process_that_was_seen_up() {
    let (mut members, id) = one_member();
    apply(&mut members, id, MemberState::Alive, 0);
    members.set_record(&id, None, at(0));
    apply(&mut members, id, MemberState::Down, 0);
    let successor = Id { session: Session::from_u64(6), ..id };
    apply(&mut members, successor, MemberState::Down, 0);
    let left = Status::new(MemberState::Left, 0);
    let change = members.apply(successor, left, Details::default(), at(1)).expect("it is newer");
    assert_matches!(&change.events[..], [Event::Left(member)] if member.session == id.session);
}

#[test]
fn user_can_forget_a_member_that_is_down() {
    let (mut members, id) = one_member();
    let forgotten = Status::forgotten(1);
    let shown = |members: &Members| members.get(&id).expect("the member is listed").status.shown();
    assert!(apply(&mut members, id, MemberState::Down, 1));
    assert!(members.apply(id, forgotten, Details::default(), at(0)).is_some());
    assert_eq!(shown(&members), MemberState::Left);
    assert!(!apply(&mut members, id, MemberState::Down, 1));
    assert!(members.apply(id, forgotten, Details::default(), at(0)).is_none());
    assert!(apply(&mut members, id, MemberState::Alive, 2), "it was there after all");
}

#[test]
fn oldest_left_tombstones_are_forgotten_first() {
    let mut members = Members::new();
    use MemberState::{Down, Left};
    for (name, state) in [("down@h", Down), ("left@h", Left), ("newest@h", Left)] {
        let name = NodeName::parse(name).expect("valid");
        let id = members.insert(name, Session::from_u64(1), Endpoints::default());
        apply(&mut members, id, state, 0);
    }
    let mut names = Vec::new();
    while let Some(id) = members.tombstone_to_forget() {
        names.push(members.get(&id).expect("the member is listed").name.local().to_owned());
        members.remove(id.index);
    }
    assert_eq!(names, ["left", "down", "newest"]);
    assert_eq!(members.tombstones(), 0);
}

#[test]
fn reused_index_does_not_match_old_member() {
    let (mut members, old) = one_member();
    apply(&mut members, old, MemberState::Down, 0);
    members.remove(old.index);
    let name = NodeName::parse("b@host").expect("valid");
    let new = members.insert(name, old.session, Endpoints::default());
    assert_eq!(new.index.slot(), old.index.slot());
    assert_ne!(new, old);
    assert!(members.get(&old).is_none());
    assert!(!apply(&mut members, old, MemberState::Alive, 9));
    assert!(members.get(&new).is_some_and(|entry| entry.is_blank));
}

#[test]
fn published_view_follows_reported_events() {
    let (mut members, id) = one_member();
    let shown = |members: &Members| {
        let view = members.at(id.index).and_then(|entry| members.view(entry));
        view.map(|view| (view.state, view.session, view.endpoints, view.since))
    };
    assert_eq!(shown(&members), None);
    let alive = Status::new(MemberState::Alive, 0);
    let change = members.apply(id, alive, Details::default(), at(1)).expect("the member is new");
    assert_matches!(change.events[..], [Event::Up(_)]);
    assert_eq!(
        shown(&members),
        Some((MemberState::Alive, id.session, Endpoints::default(), at(1)))
    );
    let moved = Endpoints::one("10.0.0.1:1".parse().expect("valid"));
    assert_matches!(members.set_primaries(&id, &moved)[..], [Event::Updated(..)]);
    let next = Id { session: Session::from_u64(6), ..id };
    let change =
        members.apply(next, alive, Details::default(), at(3)).expect("the session is newer");
    assert!(
        matches!(&change.events[..], [Event::Down(old), Event::Up(_)] if old.session == id.session)
    );
    assert_eq!(shown(&members), Some((MemberState::Alive, next.session, moved, at(3))));
}

#[test]
fn names_with_colliding_hash_prefixes_stay_distinct() {
    let name = |last: u8| {
        let mut hash = [7; 16];
        hash[15] = last;
        NodeName::with_hash(&format!("n{last}@host"), hash)
    };
    let mut members = Members::new();
    for last in [2, 9, 5, 1] {
        members.insert(name(last), Session::from_u64(1), Endpoints::default());
    }
    let all = |members: &Members| members.iter().map(Entry::hash).collect::<Vec<_>>();
    assert_eq!(all(&members), [1, 2, 5, 9].map(|last| NameHash::of(&name(last))));
    let index = |members: &Members, last| {
        members.find(NameHash::of(&name(last))).map(|entry| entry.id().index)
    };
    members.remove(index(&members, 5).expect("a member"));
    let found = [1, 2, 5, 9, 10].map(|last| index(&members, last).is_some());
    assert_eq!(found, [true, true, false, true, false]);
    let above = Some(NameHash::of(&name(1)));
    let all_buckets = BucketSet::from_words(&[u64::MAX]).expect("there may be 64");
    let page = members.within(all_buckets, above, NameHash::of(&name(8))).map(Entry::hash);
    assert_eq!(page.collect::<Vec<_>>(), [NameHash::of(&name(2))]);
    let next = members.after(NameHash::of(&name(2))).next().map(Entry::hash);
    assert_eq!(next, Some(NameHash::of(&name(9))));
}

#[test]
fn random_member_choice_is_uniform() {
    const DRAWS: usize = 400;
    let mut rng = ChaCha8Rng::from_seed([3; 32]);
    // The small ranges exercise the full-scan fallback: with so few members up, a randomly chosen
    // slot rarely holds one.
    for up in [1..=200, 1..=5, 70..=71, 5..=5] {
        let mut members = Members::new();
        let mut ids = Vec::new();
        for n in 1..=200 {
            let name = NodeName::parse(&format!("n{n}@host")).expect("valid");
            let id = members.insert(name, Session::from_u64(1), Endpoints::default());
            if up.contains(&n) {
                ids.push(id);
            }
        }
        assert!(members.random_preferring_path(&mut rng).is_none());
        ids.iter().for_each(|&id| assert!(apply(&mut members, id, MemberState::Alive, 0)));
        let mut drawn = BTreeMap::new();
        for _ in 0..DRAWS * ids.len() {
            let entry = members.random_preferring_path(&mut rng).expect("there is one");
            assert!(entry.is_up());
            *drawn.entry(entry.id().index).or_insert(0_usize) += 1;
        }
        assert_eq!(drawn.len(), ids.len(), "{drawn:?}");
        // Allow six standard deviations of the binomial distribution.
        assert!(drawn.values().all(|times| times.abs_diff(DRAWS) <= 120), "{drawn:?}");
    }
}

proptest! {
    #[test]
    fn counters_match_the_member_table(
        steps in prop::collection::vec((0_u8..7, 0_u64..8, 0_u64..3), 0..200)
    ) {
        let mut members = Members::new();
        for (step, n, session) in steps {
            let name = NodeName::parse(&format!("n{n}@h")).expect("valid");
            let session = Session::from_u64(session + 1);
            let known = members.find(NameHash::of(&name)).map(|entry| entry.id().index);
            let index = known.unwrap_or_else(|| {
                members.insert(name, session, Endpoints::default()).index
            });
            let id = Id { session, index };
            match step {
                0 => _ = apply(&mut members, id, MemberState::Alive, 0),
                1 => _ = apply(&mut members, id, MemberState::Down, 0),
                2 => _ = members.set_primaries(&id, &Endpoints::one(([10, 0, 0, 1], 1).into())),
                3 => _ = apply(&mut members, id, MemberState::Alive, 1),
                4 => members.note_answer(&id),
                5 => {
                    let version = members.at(index).map_or(0, Entry::version) + n;
                    let published = Published::new(version, Record::nothing(), None, vec![0; n as usize]);
                    members.set_record(&id, Some(published.into()), at(0));
                    members.raise_checkpoint(&id, n);
                }
                _ => members.remove(index),
            }
            let up = || members.iter().filter(|entry| entry.is_up());
            assert_eq!(members.up(), up().count());
            assert_eq!(members.answered(), up().filter(|entry| entry.has_answered).count());
            assert_eq!(members.record_memory_of_up(), up().map(Entry::record_memory).sum());
            assert_eq!(members.record_memory(), members.iter().map(Entry::record_memory).sum());
            let mut digests = Digests::default();
            for entry in up() {
                digests.add(entry.hash(), entry.id().session, members.progress(entry));
            }
            assert_eq!(members.digests_of_others(), &digests);
            let hashes: Vec<NameHash> = members.iter().map(Entry::hash).collect();
            assert!(hashes.is_sorted());
        }
    }
}

/// Returns the broadcast overlay of a converged `count`-node cluster, as adjacency lists.
fn forwarding(count: usize) -> Vec<Vec<usize>> {
    let name = |n: usize| NodeName::parse(&format!("n{n}@host")).expect("valid");
    let forwards = |node: usize| {
        let mut members = Members::new();
        let mut numbers = BTreeMap::new();
        for n in (0..count).filter(|&n| n != node) {
            let id = members.insert(name(n), Session::from_u64(1), Endpoints::default());
            assert!(apply(&mut members, id, MemberState::Alive, 0));
            numbers.insert(id.index, n);
        }
        let neighbours = members.neighbours(NameHash::of(&name(node)));
        neighbours.iter().map(|id| numbers[&id.index]).collect()
    };
    (0..count).map(forwards).collect()
}

#[test]
fn broadcast_reaches_every_member_in_logarithmic_hops() {
    for count in [2, 3, 5, 8, 13, 32, 100, 128, 300] {
        let forwards = forwarding(count);
        let sent: usize = forwards.iter().map(Vec::len).sum();
        assert!(sent <= 7 * count, "{count} nodes send {sent} datagrams");
        for node in 0..count {
            let senders = forwards.iter().filter(|to| to.contains(&node)).count();
            assert!(senders >= (count - 1).min(3), "{senders} of {count} forward to {node}");
        }
        for start in 0..count.min(20) {
            let mut known = std::collections::BTreeSet::from([start]);
            let mut steps = 0;
            while known.len() < count {
                let next: Vec<usize> = known.iter().flat_map(|&n| forwards[n].clone()).collect();
                known.extend(next);
                steps += 1;
                assert!(
                    steps <= count.ilog2() / 2 + 2,
                    "{count} nodes: {steps} steps are not enough"
                );
            }
        }
    }
}

const FIRST_RECORD: Progress = Progress { version: 1, checkpoint: 0 };

fn hash(n: u8) -> NameHash {
    NameHash::from_bytes([n; 16])
}

proptest! {
    #[test]
    fn digests_are_independent_of_update_order(
        members in prop::collection::btree_set((any::<u8>(), any::<u64>()), 1..40),
        gone in 0_usize..40,
    ) {
        let members: Vec<_> = members.into_iter().collect();
        let (mut once, mut other) = (Digests::default(), Digests::default());
        members.iter().for_each(|m| once.add(hash(m.0), Session::from_u64(m.1), FIRST_RECORD));
        members.iter().rev().for_each(|m| other.add(hash(m.0), Session::from_u64(m.1), FIRST_RECORD));
        assert_eq!(once, other);
        let gone = &members[gone % members.len()];
        other.subtract(hash(gone.0), Session::from_u64(gone.1), FIRST_RECORD);
        assert_ne!(once.all, other.all);
        for members in [0, 2_000, 4_000, 8_000] {
            let bucket_bits = BucketBits::for_members(members);
            let differ = once.differences(&other.shortened(bucket_bits, 7));
            // Only the removed member's bucket should differ. With 64 buckets, the top six hash
            // bits select the bucket.
            let alone = |n: u8| differ.contains(hash(n).high()) == (n >> 2 == gone.0 >> 2);
            assert!(bucket_bits.to_u8() > 0 || (0..=u8::MAX).all(alone));
            assert!(differ.is_empty() || differ.contains(hash(gone.0).high()));
        }
    }
}

/// With 512 buckets, each digest has only eight bits. Digests that collide under one salt must
/// differ under most others.
#[test]
fn short_digests_differ_with_most_salts() {
    let mut ours = Digests::default();
    ours.add(hash(1), Session::from_u64(1), FIRST_RECORD);
    let bucket_bits = BucketBits::for_members(10_000);
    let mut missed = 0;
    for salt in 0..4_096 {
        let differ = Digests::default().differences(&ours.shortened(bucket_bits, salt));
        missed += usize::from(differ.is_empty());
    }
    // Expect about 4,096 / 256 = 16 collisions.
    assert!((4..=40).contains(&missed), "{missed}");
}

#[test]
fn digest_depends_on_name_session_and_version() {
    let digests = |n: u8, session: u64, version: u64| {
        let mut digests = Digests::default();
        digests.add(hash(n), Session::from_u64(session), Progress { version, checkpoint: 0 });
        digests.all.to_u64()
    };
    let all = [digests(1, 1, 1), digests(2, 1, 1), digests(1, 2, 1), digests(1, 1, 2), 0];
    for (n, one) in all.iter().enumerate() {
        assert!(!all[n + 1..].contains(one), "{all:x?}");
    }
}

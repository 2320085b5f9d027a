//! The rules of protocol.md, "Leaving". Only node 1 runs, and each test answers for its peers, so
//! no gossip can make up for a broken rule.

use super::network::Network;
use super::network::setup::{addr, identity, millis, name, secs, session};
use crate::context::Spread;
use crate::types::Status;
use crate::wire::LeavingAck::{AlsoLeaving, Complete, Fetching};
use crate::wire::{Body, Item, LastPublished, Leaving, LeavingAck, Update, parse_updates};
use crate::{Command, Endpoints, MemberState, NameHash, RecordEdit, RequestId};

/// Node 1 and its peers. A peer is named by its distance: 0 is the nearest ring predecessor.
struct Ring {
    net: Network,
    peers: Vec<u8>,
    /// The number of datagrams that the test has already looked at.
    seen: usize,
}

impl Ring {
    fn with_peers(count: u8) -> Self {
        let mut peers: Vec<u8> = (2..count + 2).collect();
        // The ring is ordered by name hash, and continues after node 1 with the higher hashes.
        peers.sort_by_key(|&n| (hash(n) < hash(1), hash(n)));
        peers.reverse();
        let mut net = Network::default();
        net.start(1);
        net.command(1, Command::Assume(peers.iter().map(|&n| identity(n)).collect()));
        Self { net, peers, seen: 0 }
    }

    fn leave(&mut self) {
        self.net.command(1, Command::Leave);
    }

    fn has_stopped(&self) -> bool {
        self.net.node(1).poll_timeout().is_none()
    }

    fn answer(&mut self, peer: usize, ack: LeavingAck) {
        self.net.forge(self.peers[peer], 1, &Body::LeavingAck(ack));
    }

    /// Announces the leave of a peer, and returns the answer of node 1.
    fn announce(&mut self, peer: usize, leaving: Leaving) -> LeavingAck {
        self.skip_received();
        self.net.forge(self.peers[peer], 1, &Body::Leaving(leaving));
        for datagram in &self.net.sent[self.seen..] {
            if let Body::LeavingAck(ack) = datagram.body() {
                return ack;
            }
        }
        panic!("the announcement got no answer");
    }

    /// Changes the state of a peer without causing any gossip.
    fn mark(&mut self, peer: usize, state: MemberState) {
        let n = self.peers[peer];
        let update =
            Update::new(name(n), session(n), Endpoints::one(addr(n)), Status::new(state, 0));
        let now = self.net.now;
        let node = self.net.node_mut(1);
        node.now = now;
        node.accept_update(&update, None, Spread::No);
        self.net.run_for(millis(1));
    }

    fn skip_received(&mut self) {
        self.seen = self.net.sent.len();
    }

    /// Returns the bodies that the peers were sent since the last call.
    fn received(&mut self) -> Vec<(usize, Body<'_>)> {
        let mut received = Vec::new();
        for datagram in &self.net.sent[self.seen..] {
            if let Some(peer) = self.peers.iter().position(|&n| addr(n) == datagram.to) {
                received.push((peer, datagram.body()));
            }
        }
        self.seen = self.net.sent.len();
        received
    }

    /// Returns the peers that were sent a Leaving since the last call.
    fn notified(&mut self) -> Vec<usize> {
        let mut received = self.received();
        received.retain(|(_, body)| matches!(body, Body::Leaving(_)));
        received.into_iter().map(|(peer, _)| peer).collect()
    }

    /// Returns the peers that are notified in the next round.
    fn next_round(&mut self) -> Vec<usize> {
        self.skip_received();
        self.net.run_for(millis(50));
        self.notified()
    }

    /// Returns the peers whose leaves were sent to `receiver` since the last call.
    fn leaves_passed_to(&mut self, receiver: usize) -> Vec<usize> {
        let mut updates = Vec::new();
        for (peer, body) in self.received() {
            if let Body::Updates(bytes) = body
                && peer == receiver
            {
                updates.extend(parse_updates(&bytes).expect("the updates are valid"));
            }
        }
        let mut leaves = Vec::new();
        for update in updates {
            leaves.extend(self.peers.iter().position(|&n| name(n) == update.name));
        }
        leaves
    }
}

fn hash(n: u8) -> NameHash {
    NameHash::of(&name(n))
}

/// Returns the eight nearest predecessors, followed by `others`.
fn nearest_and(others: impl IntoIterator<Item = usize>) -> Vec<usize> {
    (0..8).chain(others).collect()
}

/// Tries every combination of lost and delivered answers from up to five peers.
#[test]
fn node_stops_once_its_lifeline_holders_have_its_leave_and_three_members_its_record() {
    const ANSWERS: [Option<LeavingAck>; 3] = [None, Some(Fetching), Some(Complete)];
    for count in 0..=5 {
        for mut combination in 0..ANSWERS.len().pow(count.into()) {
            let mut ring = Ring::with_peers(count);
            ring.leave();
            let mut answers = Vec::new();
            for peer in 0..usize::from(count) {
                let answer = ANSWERS[combination % ANSWERS.len()];
                combination /= ANSWERS.len();
                answers.push(answer);
                if let Some(ack) = answer {
                    ring.answer(peer, ack);
                }
            }
            let holders_know = answers.iter().take(3).all(Option::is_some);
            let with_record = answers.iter().filter(|answer| **answer == Some(Complete)).count();
            let may_stop = holders_know && with_record >= answers.len().min(3);
            assert_eq!(ring.has_stopped(), may_stop, "{answers:?}");
        }
    }
}

#[test]
fn member_that_leaves_after_its_answer_does_not_count() {
    let mut ring = Ring::with_peers(5);
    ring.leave();
    ring.answer(4, Complete);
    ring.announce(4, Leaving::default());
    ring.answer(0, Complete);
    ring.answer(1, Complete);
    ring.answer(2, Fetching);
    assert!(!ring.has_stopped());
    ring.answer(3, Complete);
    assert!(ring.has_stopped());
}

#[test]
fn unanswered_leave_tries_all_members_in_turn_for_a_second() {
    let mut ring = Ring::with_peers(20);
    ring.net.run_for(millis(10));
    ring.leave();
    assert_eq!(ring.notified(), nearest_and([]));
    assert_eq!(ring.next_round(), nearest_and(8..16));
    assert_eq!(ring.next_round(), nearest_and(16..20));
    assert_eq!(ring.next_round(), nearest_and(8..16));
    ring.net.run_for(millis(999 - 3 * 50));
    assert!(!ring.has_stopped());
    ring.net.run_for(millis(1));
    assert!(ring.has_stopped());
}

#[test]
fn search_ends_with_the_three_nearest_members_that_answer() {
    let mut ring = Ring::with_peers(40);
    ring.leave();
    ring.next_round();
    ring.answer(5, Fetching);
    ring.answer(9, Fetching);
    assert_eq!(ring.next_round(), nearest_and([9, 16, 17, 18, 19, 20, 21, 22, 23]));
    ring.answer(17, Fetching);
    ring.answer(18, Fetching);
    assert_eq!(ring.next_round(), nearest_and([9, 17]));
}

#[test]
fn leaving_predecessor_is_replaced_and_asked_only_while_nobody_answers() {
    let mut ring = Ring::with_peers(9);
    ring.leave();
    ring.skip_received();
    ring.answer(0, AlsoLeaving(LastPublished::default()));
    assert_eq!(ring.notified(), [8]);
    assert_eq!(ring.next_round(), [1, 2, 3, 4, 5, 6, 7, 8, 0]);
    ring.answer(1, Fetching);
    assert_eq!(ring.next_round(), [1, 2, 3, 4, 5, 6, 7, 8]);
}

#[test]
fn repeated_announcement_names_the_nearest_silent_member() {
    let mut ring = Ring::with_peers(3);
    ring.leave();
    ring.answer(0, Complete);
    ring.skip_received();
    ring.net.run_for(millis(50));
    let leaving = Leaving { silent: Some(hash(ring.peers[1])), ..Leaving::default() };
    assert!(ring.received().contains(&(0, Body::Leaving(leaving))));
}

#[test]
fn node_waits_for_other_leaving_members_only_if_fewer_than_three_stay() {
    for (staying, wait) in [(2, millis(100)), (3, millis(0)), (4, millis(0))] {
        let mut ring = Ring::with_peers(staying + 1);
        ring.leave();
        assert_eq!(ring.announce(0, Leaving::default()), AlsoLeaving(LastPublished::default()));
        for peer in 1..=staying {
            ring.answer(peer.into(), Complete);
        }
        let waited = ring.net.run_until(secs(1), |net| net.node(1).poll_timeout().is_none());
        assert_eq!(waited, wait, "{staying} stay");
        assert!(ring.notified().is_empty(), "the handover is complete");
    }
}

#[test]
fn latest_down_members_are_notified_only_if_fewer_than_three_are_up() {
    for (up, expected) in [(2, vec![12, 11, 10, 9, 8, 7, 6, 5, 0, 1]), (3, vec![0, 1, 2])] {
        let mut ring = Ring::with_peers(14);
        for peer in up..13 {
            ring.mark(peer, MemberState::Down);
        }
        ring.mark(13, MemberState::Left);
        ring.leave();
        assert_eq!(ring.notified(), expected);
    }
}

#[test]
fn answer_is_complete_only_while_no_last_record_is_missing() {
    let with_record = Leaving { last: LastPublished { message: 0, record: 1 }, silent: None };
    let mut ring = Ring::with_peers(4);
    assert_eq!(ring.announce(0, Leaving::default()), Complete);
    assert_eq!(ring.announce(1, with_record), Fetching);
    assert_eq!(ring.announce(2, Leaving::default()), Fetching);
    ring.net.run_for(secs(1));
    assert_eq!(ring.announce(2, Leaving::default()), Complete, "the wait has timed out");
    assert_eq!(ring.announce(1, with_record), Fetching);
}

#[test]
fn member_that_waits_for_a_departed_one_gets_the_recent_leaves() {
    let mut ring = Ring::with_peers(6);
    ring.mark(4, MemberState::Left);
    ring.net.run_for(millis(100));
    ring.mark(1, MemberState::Left);
    ring.mark(2, MemberState::Left);
    ring.net.run_for(millis(2_900));
    for (silent, expected) in [(3, vec![]), (4, vec![]), (1, vec![0, 1, 2])] {
        ring.announce(0, Leaving { silent: Some(hash(ring.peers[silent])), ..Leaving::default() });
        let mut passed = ring.leaves_passed_to(0);
        passed.sort_unstable();
        assert_eq!(passed, expected, "peer {silent} is silent");
    }
}

#[test]
fn lifeline_holders_get_the_earlier_leaves_once_they_have_answered() {
    let mut ring = Ring::with_peers(6);
    ring.mark(5, MemberState::Left);
    ring.leave();
    ring.mark(4, MemberState::Left);
    assert!(ring.leaves_passed_to(0).is_empty());
    for (peer, expected) in [(0, vec![5]), (0, vec![]), (2, vec![5]), (3, vec![]), (1, vec![5])] {
        ring.answer(peer, Complete);
        assert_eq!(ring.leaves_passed_to(peer), expected, "peer {peer}");
    }
    assert!(ring.has_stopped(), "there is no record to wait for");
}

#[test]
fn holder_must_answer_again_after_the_offer_of_an_earlier_last_record() {
    let mut ring = Ring::with_peers(2);
    let earlier = ring.peers[1];
    ring.net.start(earlier);
    ring.net.connect(earlier, 1);
    let edit = RecordEdit::SetTags([("offset".to_owned(), "7".to_owned())].into());
    ring.net.command(earlier, Command::EditRecord { request: RequestId(1), edit });
    ring.net.run_for(millis(500));
    ring.net.kill(earlier);
    ring.mark(1, MemberState::Left);

    ring.leave();
    ring.skip_received();
    ring.answer(0, Complete);
    let has_offer = ring.received().iter().any(|(_, body)| match body {
        Body::Transfer(items) => matches!(items[..], [Item::Offer(_)]),
        _ => false,
    });
    assert!(has_offer && !ring.has_stopped());
    ring.answer(0, Complete);
    assert!(ring.has_stopped());
}

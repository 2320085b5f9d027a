//! Pings the other participants, and holds a lease for as long as a majority answers.
//!
//! The times are the same for all presets, because participants with different presets must agree on them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::bound::{self, BoundConflict, COUNTED_KEY};
use crate::{Cluster, DownReason, Instance, MemberState, NodeName, Snapshot};

/// How long an answer counts, from the moment when the ping was sent.
pub(super) const LEASE: Duration = Duration::from_secs(2);

/// The time between two calls of [`Quorum::update`].
pub(super) const TICK: Duration = Duration::from_millis(100);

/// A participant is pinged again when its answer is this old.
const RENEW_AFTER: Duration = Duration::from_millis(400);

/// The time between two pings of a participant that does not answer.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The maximum number of pings that wait for an answer.
const MAX_PINGS: usize = 48;

pub(super) struct Quorum {
    cluster: Cluster,
    service: String,
    /// In the last snapshot, this node included.
    pub(super) participants: Vec<Instance>,
    /// The largest of the bounds, the number of participants, and the numbers in `missing`. This node publishes it.
    pub(super) counted: usize,
    /// The largest `counted` of all participants. A majority of it must answer.
    size: usize,
    /// The participants that have gone silent, each with `counted` at that time. They may form a majority elsewhere.
    missing: BTreeMap<NodeName, usize>,
    peers: BTreeMap<NodeName, Peer>,
    /// Each returns its peer and its start, if it gets an answer.
    pings: JoinSet<Option<(NodeName, Instant)>>,
    lease_end: Option<Instant>,
    reported: Option<BoundConflict>,
}

#[derive(Clone, Copy)]
struct Peer {
    pinged: Instant,
    /// When the last ping was sent that it has answered.
    answered: Option<Instant>,
}

impl Quorum {
    pub(super) fn new(cluster: Cluster, service: String) -> Self {
        Self {
            cluster,
            service,
            participants: Vec::new(),
            counted: 0,
            size: 0,
            missing: BTreeMap::new(),
            peers: BTreeMap::new(),
            pings: JoinSet::new(),
            lease_end: None,
            reported: None,
        }
    }

    /// Returns when the lease ends. None if there is none. After each break of the lease, at least one call returns None.
    pub(super) fn update(&mut self, snapshot: &Snapshot, now: Instant) -> Option<Instant> {
        self.count(snapshot);
        self.collect_answers(now);
        let majority_answered = self.majority_answered(now);
        self.send_pings(majority_answered, now);

        let has_lapsed = self.lease_end.is_some_and(|end| end < now);
        // A lease runs to its end when the majority grows, so that the further participants have time to answer.
        let renewed = majority_answered.map(|at| at + LEASE);
        self.lease_end = renewed.max(self.lease_end).filter(|end| *end >= now);
        if has_lapsed || !self.cluster.is_ready() {
            self.lease_end = None;
        }
        self.lease_end
    }

    /// Returns whether the present participants are a majority. The lease also counts those that have just ended.
    pub(super) const fn has_enough_participants(&self) -> bool {
        self.participants.len() > self.size / 2
    }

    fn count(&mut self, snapshot: &Snapshot) {
        let present = bound::participants(snapshot, &self.service);
        for former in std::mem::replace(&mut self.participants, present) {
            if snapshot.member(&former.member.name).is_none() {
                self.missing.insert(former.member.name, self.counted);
            }
        }
        self.missing.retain(|name, _| is_silent(snapshot, name));
        let remembered = self.missing.values().copied().max().unwrap_or(0);
        self.counted = bound::largest(&self.participants).max(remembered);
        let of_others = bound::numbers(&self.others(), COUNTED_KEY).pop_last();
        self.size = self.counted.max(of_others.unwrap_or(0));

        let conflict = bound::conflict(&self.participants);
        if let Some(conflict) = conflict.filter(|_| conflict != self.reported) {
            tracing::warn!(node = %self.cluster.name(), "{}: {conflict}", self.service);
        }
        self.reported = conflict;
    }

    fn others(&self) -> Vec<Instance> {
        self.participants.iter().filter(|one| !one.member.is_local).cloned().collect()
    }

    fn collect_answers(&mut self, now: Instant) {
        while let Some(ended) = self.pings.try_join_next() {
            if let Ok(Some((name, sent))) = ended
                && let Some(peer) = self.peers.get_mut(&name)
            {
                peer.answered = peer.answered.max(Some(sent));
            }
        }
        self.peers.retain(|_, peer| now - peer.pinged < LEASE);
    }

    /// Returns the last time since which a majority has answered. This node is a part of it.
    fn majority_answered(&self, now: Instant) -> Option<Instant> {
        let mut answers = vec![now];
        answers.extend(self.peers.values().filter_map(|peer| peer.answered));
        answers.sort_by_key(|at| Reverse(*at));
        answers.get(self.size / 2).copied()
    }

    /// Pings as many participants as a majority needs, those that answered last, or all if that is not enough.
    fn send_pings(&mut self, majority_answered: Option<Instant>, now: Instant) {
        let mut names: Vec<NodeName> =
            self.others().into_iter().map(|one| one.member.name).collect();
        names.sort_by_key(|name| {
            let peer = self.peers.get(name);
            (Reverse(peer.and_then(|peer| peer.answered)), peer.map(|peer| peer.pinged))
        });
        if majority_answered.is_some_and(|at| now - at < RENEW_AFTER + RETRY_AFTER) {
            names.truncate(self.size / 2);
        }
        for name in names {
            let peer = self.peers.get(&name).copied();
            if self.pings.len() >= MAX_PINGS || peer.is_some_and(|peer| !peer.is_due(now)) {
                continue;
            }
            let answered = peer.and_then(|peer| peer.answered);
            self.peers.insert(name.clone(), Peer { pinged: now, answered });
            let cluster = self.cluster.clone();
            self.pings.spawn(async move {
                cluster.ping(name.as_str()).await.ok()?;
                Some((name, now))
            });
        }
    }
}

impl Peer {
    fn is_due(self, now: Instant) -> bool {
        now - self.pinged >= RETRY_AFTER && self.answered.is_none_or(|at| now - at >= RENEW_AFTER)
    }
}

/// Returns whether a member is down, but may still run.
fn is_silent(snapshot: &Snapshot, name: &NodeName) -> bool {
    let Some(member) = snapshot.departed().iter().find(|member| member.name == *name) else {
        return false;
    };
    let reason = member.down_cause.as_ref().map(|cause| cause.reason);
    member.state == MemberState::Down && reason != Some(DownReason::ProcessExited)
}

//! Assigns keys to targets by rendezvous hashing. The parent module states the algorithm.

use std::cmp::Reverse;

use chisme_proto::{MemberState, NameHash, NodeName, Service, selection};

use super::{Target, distinct_id, id, weight};

/// Returns the targets among which [`owner`] chooses, preserving their order. Use this to feed a
/// library that does its own hashing.
///
/// Targets with weight 0 are excluded. So are targets on suspected members, which may hang, unless
/// they are the majority: the fault is then more likely this node's.
///
/// Unlike [`best`](super::best), this keeps a target that only this node cannot reach, and ignores
/// zones. All callers learn of a suspicion within moments, so they still agree about the owners.
pub fn eligible<T: Target>(targets: &[T]) -> Vec<&T> {
    let suspects = Suspects::among(targets);
    targets.iter().filter(|one| weight(one) > 0 && suspects.allow(one)).collect()
}

/// Whether targets on suspected members get keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Suspects {
    Skipped,
    Kept,
}

impl Suspects {
    fn among<T: Target>(targets: &[T]) -> Self {
        let mut total = 0;
        let mut suspected = 0;
        for one in targets.iter().filter(|one| weight(one) > 0) {
            total += 1;
            suspected += usize::from(is_suspected(one));
        }
        if selection::may_skip(suspected, total) { Self::Skipped } else { Self::Kept }
    }

    fn allow(self, target: &impl Target) -> bool {
        self == Self::Kept || !is_suspected(target)
    }
}

/// Also true for a member that is down, in case the caller passes one.
fn is_suspected(target: &impl Target) -> bool {
    target.member().state != MemberState::Alive
}

/// Returns the target that owns `key`: the first of [`ranked`].
///
/// The keys of a suspected target move to the others, and return when it has refuted the suspicion.
/// See [`eligible`].
pub fn owner<T: Target>(targets: &[T], key: impl AsRef<[u8]>) -> Option<&T> {
    let key = KeyHash::of(key.as_ref());
    let suspects = Suspects::among(targets);
    let able = targets.iter().filter(|one| weight(one) > 0 && suspects.allow(one));
    able.max_by_key(|one| rank(*one, key))
}

/// Ranks the targets for `key`: the owner first, then the replicas in order.
///
/// If the owner fails, the next target owns the key. Targets with weight 0 are omitted; other
/// weights have no effect. Suspected targets that are not [`eligible`] come last.
///
/// ```no_run
/// # fn run(cluster: chisme::Cluster) {
/// let caches = cluster.running_instances("cache");
/// for replica in chisme::select::ranked(&caches, "customer-4711").iter().take(2) {
///     println!("store a copy on {}", replica.member.name);
/// }
/// # }
/// ```
pub fn ranked<T: Target>(targets: &[T], key: impl AsRef<[u8]>) -> Vec<&T> {
    let key = KeyHash::of(key.as_ref());
    let mut able: Vec<&T> = targets.iter().filter(|one| weight(one) > 0).collect();
    let suspects = Suspects::among(targets);
    able.sort_by_cached_key(|one| Reverse((suspects.allow(one), rank(*one, key))));
    able
}

/// Like [`ranked`], but a target owns keys in proportion to its weight. The running time grows
/// with the sum of the weights, so keep weights small.
///
/// A target with weight *w* has *w* scores: the SplitMix64 finalizer of its base score plus *i*
/// × 0x9e3779b97f4a7c15, for *i* from 0 to *w* − 1. The highest score counts.
pub fn ranked_by_weight<T: Target>(targets: &[T], key: impl AsRef<[u8]>) -> Vec<&T> {
    const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
    let key = KeyHash::of(key.as_ref());
    let mut able: Vec<&T> = targets.iter().filter(|one| weight(one) > 0).collect();
    let suspects = Suspects::among(targets);
    able.sort_by_cached_key(|one| {
        let (score, name) = rank(*one, key);
        let mut highest = 0;
        for n in 0..u64::from(weight(one)) {
            highest = highest.max(mix(score.wrapping_add(n.wrapping_mul(STEP))));
        }
        Reverse((suspects.allow(one), highest, name))
    });
    able
}

/// Returns a target's sort key: its score for `key`, with the node name as a tie-breaker.
fn rank<T: Target>(target: &T, key: KeyHash) -> (u64, &NodeName) {
    let name = &target.member().name;
    (key.score(hash_seed(name, id(target))), name)
}

/// Returns the part of an instance's scores that does not depend on the key.
pub(crate) fn instance_seed(member: &NodeName, service: &Service) -> u64 {
    hash_seed(member, distinct_id(service))
}

#[inline]
fn hash_seed(member: &NodeName, id: &str) -> u64 {
    // A name carries its hash, so this reads only the id.
    fnv(NameHash::of(member).high(), id.as_bytes())
}

/// The part of a key's scores that does not depend on the target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyHash(u64);

impl KeyHash {
    pub(crate) fn of(key: &[u8]) -> Self {
        const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
        Self(mix(fnv(OFFSET, key)))
    }

    /// Returns the key's score for the target with the given [`instance_seed`].
    #[inline]
    pub(crate) const fn score(self, hash_seed: u64) -> u64 {
        mix(hash_seed ^ self.0)
    }
}

/// Feeds `bytes` into an FNV-1a hash.
#[inline]
fn fnv(mut hash: u64, bytes: &[u8]) -> u64 {
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    for byte in bytes {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
    }
    hash
}

/// The SplitMix64 finalizer. Needed because FNV barely mixes the last input bytes into the high
/// bits.
#[inline]
const fn mix(hash: u64) -> u64 {
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::tests::{instance, name};
    use super::*;
    use crate::{Instance, Member};

    #[test]
    fn removed_instance_moves_only_its_own_keys() {
        let all: Vec<Instance> = (0..5).map(|n| instance(n, 1)).collect();
        let mut fewer = all.clone();
        fewer.remove(2);
        fewer.reverse();
        let mut owned = [0; 5];
        for key in 0..5_000_u32 {
            let key = key.to_be_bytes();
            let before = ranked(&all, key);
            let after = owner(&fewer, key).expect("the key has an owner");
            let next = if name(before[0]) == "n2" { before[1] } else { before[0] };
            assert_eq!(next, after);
            owned[all.iter().position(|one| one == before[0]).expect("one of them")] += 1;
        }
        assert!(owned.iter().all(|&keys| (850..1_150).contains(&keys)), "{owned:?}");
    }

    #[test]
    fn keys_leave_suspected_instances_unless_they_are_the_majority() {
        let healthy: Vec<Instance> = (0..4).map(|n| instance(n, 1)).collect();
        for suspected in 1..=4 {
            let mut all = healthy.clone();
            for one in &mut all[..suspected] {
                Arc::make_mut(&mut one.member).state = MemberState::Suspect;
            }
            let skipped = if suspected <= 2 { suspected } else { 0 };
            assert_eq!(eligible(&all), Vec::from_iter(&all[skipped..]));
            for key in 0..100 {
                let mut expected = ranked(&healthy[skipped..], [key]);
                expected.extend(ranked(&healthy[..skipped], [key]));
                let expected: Vec<&str> = expected.into_iter().map(name).collect();
                let found: Vec<&str> = ranked(&all, [key]).into_iter().map(name).collect();
                assert_eq!(found, expected);
                assert_eq!(owner(&all, [key]).map(name), Some(expected[0]));
                let by_weight = ranked_by_weight(&healthy[skipped..], [key]);
                assert_eq!(name(ranked_by_weight(&all, [key])[0]), name(by_weight[0]));
            }
        }
    }

    /// Names, ids and keys that differ in one character are the hardest input for a weak hash.
    #[test]
    fn similar_keys_are_balanced_over_similar_instances() {
        const INSTANCES: usize = 50;
        const SHARE: usize = 400;
        // Uniformly random owners exceed this with a probability of 0.1 %.
        const MAX_CHI_SQUARED: usize = 85;
        for hosts in [1, 5, INSTANCES] {
            let mut all = Vec::new();
            for n in 0..INSTANCES {
                let member = Member::started(&format!("web@10.0.0.{}", n % hosts), 1);
                let service = Service::new("web", n as u16).with_id(&format!("web-{}", n / hosts));
                all.push(Instance::new(member, service));
            }
            let mut owned = [0_usize; INSTANCES];
            for key in 0..INSTANCES * SHARE {
                let owner = owner(&all, format!("customer-{key}")).expect("the key has an owner");
                owned[usize::from(owner.service.port())] += 1;
            }
            let squares: usize = owned.iter().map(|keys| keys.abs_diff(SHARE).pow(2)).sum();
            assert!(squares / SHARE <= MAX_CHI_SQUARED, "{hosts} hosts: {owned:?}");
        }
    }

    #[test]
    fn keys_are_distributed_by_weight() {
        let all = [instance(0, 1), instance(1, 3), instance(2, 0)];
        let owners = (0..4_000_u32).map(|key| name(ranked_by_weight(&all, key.to_be_bytes())[0]));
        let heavy = owners.filter(|owner| *owner == "n1").count();
        assert!((2_850..3_150).contains(&heavy), "{heavy}");
    }

    /// These test vectors must never change, because nodes of different versions must agree on
    /// owners.
    #[test]
    fn owners_never_change_between_versions() {
        let all: Vec<Instance> = (0..5).map(|n| instance(n, 1 + n as u16 % 3)).collect();
        let order =
            |ranked: Vec<&Instance>| ranked.into_iter().map(name).collect::<Vec<_>>().join(" ");
        let found = ["a", "b", "c", "customer-4711"]
            .map(|key| [order(ranked(&all, key)), order(ranked_by_weight(&all, key))].join(", "));
        let expected = [
            "n2 n4 n0 n1 n3, n0 n4 n1 n2 n3",
            "n4 n3 n2 n1 n0, n1 n2 n4 n3 n0",
            "n3 n0 n2 n4 n1, n4 n2 n3 n1 n0",
            "n1 n2 n0 n4 n3, n2 n0 n3 n1 n4",
        ];
        assert_eq!(found, expected);
        let members = ["n1@h", "n2@h", "n3@h"].map(|name| Member::started(name, 1));
        assert_eq!(ranked(&members, "customer-4711"), [&members[2], &members[1], &members[0]]);
        let (score, _) = rank(&all[0], KeyHash::of(b"a"));
        assert_eq!(format!("{score:016x}"), "a5f618a2c95b6ae4");
        let with_id =
            Instance::new(Arc::clone(&all[0].member), Service::new("web", 80).with_id("w1"));
        let (score, _) = rank(&with_id, KeyHash::of(b"a"));
        assert_eq!(format!("{score:016x}"), "fb119991aa8f85ac");
    }
}

//! Load balancing and sharding: selects among members or service instances. The functions use only
//! their arguments.
//!
//! [`best`] decides which instances get requests. The agent's DNS server, its HTTP APIs and
//! [`Cluster::instances`](crate::Cluster::instances) all follow the same rule.
//!
//! Pass [`Cluster::running_instances`](crate::Cluster::running_instances) to the functions that
//! assign keys. Otherwise callers in different zones, or with different network problems, would
//! disagree about the owners.
//!
//! [`owner`] and [`ranked`] assign keys by rendezvous hashing (Thaler and Ravishankar, *Using
//! name-based mappings to increase hit rates*, 1998). All nodes that see the same targets choose
//! the same owner, in whatever order the targets are. If a target is added or removed, only
//! its own keys move.
//!
//! The highest score wins. With `mix` as the SplitMix64 finalizer, a target's score for a key is
//! `mix(seed ^ mix(fnv(key)))`, where `fnv` is FNV-1a with 64 bits. The seed is the FNV-1a hash of
//! the target's id, starting from the first 64 bits of the SHA-256 of its node name. The
//! algorithm is stable across releases, because nodes of different versions must agree.

mod rendezvous; // assigns keys to targets

use chisme_proto::Service;
use chisme_proto::selection::{self, Selection, Viewpoint};
use rand::RngExt;

use self::private::Sealed;
pub(crate) use self::rendezvous::{KeyHash, instance_seed};
pub use self::rendezvous::{eligible, owner, ranked, ranked_by_weight};
use super::instance::Instance;
use super::member::Member;
pub use super::preference::Preference;

/// What the functions of this module select among: a [`Member`], an [`Instance`], or a reference to
/// either. An instance has the weight of its service, and a member has weight 1.
///
/// This trait is sealed: other crates cannot implement it.
pub trait Target: Sealed {
    /// Returns the member that hosts the instance, or the member itself.
    fn member(&self) -> &Member;

    /// Returns the service of an instance, or `None` for a member.
    fn service(&self) -> Option<&Service>;
}

mod private {
    pub trait Sealed {}
}

impl Sealed for Member {}

impl Target for Member {
    fn member(&self) -> &Member {
        self
    }

    fn service(&self) -> Option<&Service> {
        None
    }
}

impl Sealed for Instance {}

impl Target for Instance {
    #[inline]
    fn member(&self) -> &Member {
        &self.member
    }

    #[inline]
    fn service(&self) -> Option<&Service> {
        Some(&self.service)
    }
}

impl<T: Target> Sealed for &T {}

/// Lets you pass the result of one selection function to another.
impl<T: Target> Target for &T {
    fn member(&self) -> &Member {
        (*self).member()
    }

    fn service(&self) -> Option<&Service> {
        (*self).service()
    }
}

fn weight(target: &impl Target) -> u16 {
    target.service().map_or(1, Service::weight)
}

/// Returns the id that distinguishes targets on the same member.
fn id(target: &impl Target) -> &str {
    target.service().map_or("", distinct_id)
}

/// Returns the service id, or an empty string if the id is the default (the service name).
#[inline]
fn distinct_id(service: &Service) -> &str {
    if service.id() == service.name() { "" } else { service.id() }
}

/// Returns the best non-empty group of targets, preserving their order.
///
/// 1. Targets that take no requests are excluded: those with weight 0, services that are not
///    running, and services at a loopback address of another host.
/// 2. While this node is cut off from all its peers, their targets are only its last known view.
///    They are excluded, unless no other target remains. The nearest of them are then the result.
///    The same holds for targets on members that are down, and for services whose agent has left.
/// 3. Targets [in doubt](Instance::is_in_doubt) are excluded, unless they are the majority: the
///    fault is then more likely this node's (Envoy's panic threshold).
/// 4. [Slow](Service::is_slow) and [lossy](crate::Reachability::Lossy) targets are excluded, unless
///    they are the majority of the rest.
/// 5. A target is excluded if a nearer target is not in doubt.
pub fn best<'a, T: Target>(targets: &'a [T], preference: &Preference) -> Vec<&'a T> {
    selection(targets, preference, &Viewpoint::TIMELESS).offered(targets)
}

pub(super) fn selection<T: Target>(
    targets: &[T],
    preference: &Preference,
    viewpoint: &Viewpoint,
) -> Selection {
    selection::select(
        targets,
        |one| one.member().offer(one.service()),
        |one| preference.distance(one.member()),
        viewpoint,
    )
}

/// Returns the target whose process started first. All nodes that see the same targets agree
/// on it. To elect a leader, use `Cluster::lead` instead, which also handles partitions.
pub fn oldest<T: Target>(targets: &[T]) -> Option<&T> {
    targets.iter().min_by_key(|&one| (one.member().session, &one.member().name, id(one)))
}

/// Picks a random target from the [`best`] group, in proportion to the weights. Returns `None`
/// if no target takes requests.
///
/// The randomness comes from the node that produced the targets, so simulations are
/// reproducible.
pub fn weighted<T: Target>(targets: &[T]) -> Option<&T> {
    by_weight(&best(targets, &Preference::default())).copied()
}

fn by_weight<T: Target>(targets: &[T]) -> Option<&T> {
    let total: u64 = targets.iter().map(|one| u64::from(weight(one))).sum();
    if total == 0 {
        return None;
    }
    let at = targets[0].member().context.rng().random_range(0..total);
    at_weight(targets, at)
}

/// Returns the first target at which the running total of weights exceeds `at`.
fn at_weight<T: Target>(targets: &[T], at: u64) -> Option<&T> {
    let mut end = 0;
    for one in targets {
        end += u64::from(weight(one));
        if at < end {
            return Some(one);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chisme_proto::{MemberState, Reachability, Record};

    use super::*;

    pub(super) fn instance(n: usize, weight: u16) -> Instance {
        let member = Member::started(&format!("n{n}@host"), 1);
        Instance::new(member, Service::new("billing", 80).with_weight(weight))
    }

    pub(super) fn name(instance: &Instance) -> &str {
        instance.member.name.local()
    }

    #[test]
    fn random_choice_follows_weights() {
        let instances = [instance(0, 3), instance(1, 0), instance(2, 1)];
        let chosen: Vec<&str> =
            (0..4).map(|at| name(at_weight(&instances, at).expect("within the sum"))).collect();
        assert_eq!(chosen, ["n0", "n0", "n0", "n2"]);
        for _ in 0..100 {
            assert_ne!(name(weighted(&instances).expect("an instance is picked")), "n1");
        }
        assert_eq!(weighted(&[instance(0, 0)]), None);
        assert_eq!(weighted::<Instance>(&[]), None);
    }

    #[test]
    fn random_choice_avoids_suspected_members() {
        let mut all = [instance(0, 1), instance(1, 1)];
        Arc::make_mut(&mut all[0].member).state = MemberState::Suspect;
        for _ in 0..100 {
            assert_eq!(name(weighted(&all).expect("an instance is picked")), "n1");
        }
        all[1].service = Service::new("billing", 80).with_weight(0).into();
        assert_eq!(weighted(&all), Some(&all[0]), "there is no other");
    }

    /// Runs `best` for a caller in zone `a`. Each word of `instances` is a zone letter followed by
    /// a state: `+` for alive, `s` for suspect, `u` for unreachable, `?` for unverified, `d` for
    /// down and `0` for weight 0.
    fn best_of(instances: &str, keys: &[&str]) -> String {
        let words: Vec<&str> = instances.split(' ').collect();
        let mut all = Vec::new();
        for (n, word) in words.iter().enumerate() {
            let (zone, state) = word.split_at(1);
            let mut one = instance(n, u16::from(state != "0"));
            Arc::make_mut(&mut one.member).record =
                Record::default().with_tags([("zone", zone)].into()).into();
            match state {
                "s" => Arc::make_mut(&mut one.member).state = MemberState::Suspect,
                "d" => Arc::make_mut(&mut one.member).state = MemberState::Down,
                "u" => Arc::make_mut(&mut one.member).reachability = Reachability::Unreachable,
                "?" => Arc::make_mut(&mut one.member).reachability = Reachability::Unverified,
                _ => {}
            }
            all.push(one);
        }
        let mut caller = Member::started("caller@host", 1);
        caller.record = Record::default().with_tags([("zone", "a")].into()).into();
        let keys: Vec<String> = keys.iter().map(ToString::to_string).collect();
        let mut chosen = Vec::new();
        for one in best(&all, &Preference::near(&caller, keys)) {
            chosen.push(words[name(one)[1..].parse::<usize>().expect("a number")]);
        }
        chosen.join(" ")
    }

    #[test]
    fn instances_of_down_members_are_offered_only_if_there_is_no_other() {
        for (all, expected) in [
            ("a+ bd", "a+"),
            ("a+ bd cd", "a+"),
            ("a+ bs cd", "a+"),
            ("as bd", "as"),
            ("a0 bd cd", "bd cd"),
        ] {
            assert_eq!(best_of(all, &[]), expected, "{all}");
        }
    }

    #[test]
    fn preference_selects_the_nearest_healthy_instances() {
        for (all, expected) in [
            ("a+ b+ c+", "a+"),
            ("as b+ c+", "b+ c+"),
            ("a0 b+", "b+"),
            ("a+ bs cs", "a+"),
            ("as bs c+", "as bs c+"),
            ("as bs", "as bs"),
            ("ad bd", "ad"),
            ("ad b+", "b+"),
        ] {
            assert_eq!(best_of(all, &["node", "zone", "region"]), expected, "{all}");
        }
    }

    #[test]
    fn unreachable_member_keeps_a_service_at_another_address() {
        for (address, offered) in [("10.0.0.1", 1), ("0.0.0.0", 1), ("10.0.0.2", 2), ("db.test", 2)]
        {
            let mut all = [instance(0, 1), instance(1, 1)];
            Arc::make_mut(&mut all[0].member).endpoints =
                chisme_proto::Endpoints::one(([10, 0, 0, 1], 4747).into());
            Arc::make_mut(&mut all[0].member).reachability = Reachability::Unreachable;
            all[0].service = Service::new("billing", 80).with_address(address).into();
            assert_eq!(best(&all, &Preference::default()).len(), offered, "{address}");
        }
    }

    #[test]
    fn loopback_address_is_offered_only_on_its_own_host() {
        for address in ["127.0.0.1", "127.1.2.3", "::1", "::ffff:127.0.0.1", "a.LocalHost."] {
            let mut all = [instance(0, 1), instance(1, 1)];
            for one in &mut all {
                one.service = Service::new("billing", 80).with_address(address).into();
            }
            Arc::make_mut(&mut all[1].member).is_on_this_host = true;
            assert_eq!(best(&all, &Preference::default()), [&all[1]], "{address}");
            assert_eq!(all[0].authority(), None);
        }
    }
}

//! The rule for which instances of a service get requests, shared by the library and the simulator.
//! `chisme::select::best` documents it for users.

use std::net::IpAddr;

use crate::types::{Endpoints, MemberState, NodeName, Reachability, Service, has_loopback_address};

/// What the rule reads of a service instance, or of a member, as the calling node sees it.
#[derive(Clone, Copy, Debug)]
pub struct Offer<'a> {
    /// The member's name.
    pub name: &'a NodeName,
    /// The member's state.
    pub state: MemberState,
    /// The member's addresses.
    pub endpoints: &'a Endpoints,
    /// Whether the member answers the calling node directly.
    pub reachability: Reachability,
    /// Whether the member is still up, although the calling node is cut off from all its peers.
    pub is_cut_off: bool,
    /// Whether the member runs on the calling node's host.
    pub is_on_this_host: bool,
    /// The service, or `None` if the member itself is offered.
    pub service: Option<&'a Service>,
    /// The relative share of the requests.
    pub weight: u16,
}

/// Returns the targets that should get requests, in their original order. `distance` is lower
/// for nearer targets, and the same for all if the caller has no preference.
pub fn best<'a, C>(
    targets: &'a [C],
    offer: impl Fn(&'a C) -> Offer<'a>,
    distance: impl Fn(&'a C) -> usize,
) -> Vec<&'a C> {
    let mut group = Vec::with_capacity(targets.len());
    let mut in_doubt = 0;
    let mut last_view = Vec::new();
    for one in targets {
        let offer = offer(one);
        if !offer.takes_requests() {
            continue;
        }
        if offer.is_in_last_view() {
            last_view.push(one);
        } else {
            group.push(one);
            in_doubt += usize::from(offer.is_in_doubt());
        }
    }
    // A lone node cannot know which side has failed. If its peers are dead, the last view is no
    // worse than an empty answer, but it is worse than any other instance.
    if group.is_empty() {
        let nearest = last_view.iter().map(|one| distance(one)).min();
        last_view.retain(|one| Some(distance(one)) == nearest);
        return last_view;
    }
    if may_skip(in_doubt, group.len()) {
        group.retain(|one| !offer(one).is_in_doubt());
    }
    let trusted = group.iter().filter(|one| !offer(one).is_in_doubt());
    if let Some(nearest) = trusted.map(|one| distance(one)).min() {
        group.retain(|one| distance(one) <= nearest);
    }
    group
}

/// Returns whether a caller should skip `doubted` of `total` targets. If it doubts most of them,
/// the fault is more likely its own (Envoy's panic threshold).
pub const fn may_skip(doubted: usize, total: usize) -> bool {
    doubted > 0 && doubted * 2 <= total
}

impl Offer<'_> {
    /// Returns whether the calling node only remembers the member from before it was cut off.
    ///
    /// This holds for all its peers from the moment of the isolation. If a member joined the last
    /// view only with its Down, the answers would shrink to the members that go down last. Only the
    /// agent goes on listing members that are down.
    #[inline]
    pub const fn is_in_last_view(&self) -> bool {
        self.is_cut_off || !self.state.is_up()
    }

    /// Returns whether calls may fail, because the member is suspect or unreachable. The member's
    /// reachability does not matter for a service at a different address.
    #[inline]
    pub fn is_in_doubt(&self) -> bool {
        if self.state != MemberState::Alive || self.is_cut_off {
            return true;
        }
        self.reachability == Reachability::Unreachable && self.is_at_members_address()
    }

    /// Returns whether the service has a loopback address on another host.
    #[inline]
    pub fn is_out_of_reach(&self) -> bool {
        !self.is_on_this_host && self.service.is_some_and(has_loopback_address)
    }

    #[inline]
    fn takes_requests(&self) -> bool {
        if self.weight == 0 || self.is_out_of_reach() {
            return false;
        }
        self.service.is_none_or(|service| service.status.accepts_requests())
    }

    fn is_at_members_address(&self) -> bool {
        let Some(address) = self.service.and_then(Service::address) else { return true };
        match address.parse::<IpAddr>() {
            Ok(ip) => self.endpoints.all().any(|addr| addr.ip() == ip),
            Err(_) => address == self.name.host(),
        }
    }
}

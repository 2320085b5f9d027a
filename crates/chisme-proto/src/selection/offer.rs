//! What the selection rule reads of one instance and its member.

use std::net::IpAddr;
use std::time::Duration;

use super::Reason;
use crate::types::{
    DownCause, DownReason, Endpoints, MemberState, NodeName, Reachability, Service, agent_details,
    is_loopback_address,
};

/// A service instance, or a member, as the calling node sees it.
#[derive(Clone, Copy, Debug)]
pub struct Offer<'a> {
    /// The member's name.
    pub name: &'a NodeName,
    /// The member's state.
    pub state: MemberState,
    /// How and when the member departed, or `None` while it is up.
    pub departure: Option<Departure>,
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
}

/// How and when a member stopped being up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Departure {
    /// How the member departed.
    pub kind: DepartureKind,
    /// When the member went down or left.
    pub at: Duration,
}

/// The ways of departing that the rule distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DepartureKind {
    /// The member announced that it leaves, so its host is up.
    Left,
    /// The member's process has ended without a leave, and its host is up.
    Exited,
    /// The member has stopped answering.
    Silent,
    /// The member is not expected back, for example because an operator has removed it.
    Removed,
}

impl DepartureKind {
    /// Classifies a member that has left, or that is down for `cause`.
    pub const fn of(state: MemberState, cause: Option<&DownCause>) -> Self {
        if matches!(state, MemberState::Left) {
            return Self::Left;
        }
        match cause {
            Some(DownCause {
                reason: DownReason::ProcessExited | DownReason::Restarted, ..
            }) => Self::Exited,
            _ => Self::Silent,
        }
    }
}

impl Offer<'_> {
    /// Returns whether calls may fail, because the member is suspect, unreachable or not up. The
    /// member's reachability does not matter for a service at a different address.
    #[inline]
    pub fn is_in_doubt(&self) -> bool {
        self.doubt().is_some()
    }

    /// Returns whether the service has a loopback address on another host.
    #[inline]
    pub fn is_out_of_reach(&self) -> bool {
        !self.is_on_this_host
            && self.service.and_then(Service::address).is_some_and(is_loopback_address)
    }

    /// Returns whether the member's process has ended, but the service probably still runs. That is
    /// so for a program beside an agent.
    pub fn outlives_member(&self) -> bool {
        let Some(Departure { kind: DepartureKind::Left | DepartureKind::Exited, .. }) =
            self.departure
        else {
            return false;
        };
        self.is_running() && self.service.is_some_and(|one| agent_details(one).outlives_node)
    }

    #[inline]
    pub(super) fn doubt(&self) -> Option<Reason> {
        if self.state != MemberState::Alive {
            return Some(Reason::Suspected);
        }
        let is_unreachable =
            matches!(self.reachability, Reachability::Unreachable | Reachability::Translated)
                && self.is_at_members_address();
        (is_unreachable || self.is_cut_off).then_some(Reason::Unreachable)
    }

    #[inline]
    pub(super) fn is_running(&self) -> bool {
        self.service.is_none_or(|service| service.status.accepts_requests())
    }

    /// Returns why an instance that works would serve its requests badly.
    #[inline]
    pub(super) fn weakness(&self) -> Option<Reason> {
        if self.reachability == Reachability::Lossy && self.is_at_members_address() {
            return Some(Reason::Lossy);
        }
        self.service.is_some_and(Service::is_slow).then_some(Reason::Slow)
    }

    #[inline]
    pub(super) fn weight(&self) -> u16 {
        self.service.map_or(1, Service::weight)
    }

    fn is_at_members_address(&self) -> bool {
        let Some(address) = self.service.and_then(Service::address) else { return true };
        match address.parse::<IpAddr>() {
            Ok(ip) => self.endpoints.all().any(|addr| addr.ip() == ip),
            Err(_) => address == self.name.host(),
        }
    }
}

//! The host probe: distinguishes a frozen process from a dead host by the ICMP reply of the host's kernel.
//!
//! A process may freeze for seconds: it collects garbage, its host swaps, or other processes starve it. The kernel still answers a
//! datagram to a closed port. A dead host answers nothing.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::context::Context;
use crate::limit::OncePer;
use crate::membership::Entry;
use crate::types::ProbeToken;
use crate::{Output, ProbeId, Usage};

/// The pause between two probes to one host. Linux answers six at once, and then one a second.
const HOST_PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The limit of hosts that are probed in one interval.
const MAX_PROBED_HOSTS: usize = 256;

#[derive(Debug)]
pub(super) struct HostProbes {
    probed: OncePer<IpAddr>,
}

impl HostProbes {
    pub(super) const fn new() -> Self {
        Self { probed: OncePer::new(HOST_PROBE_INTERVAL, MAX_PROBED_HOSTS) }
    }

    pub(super) fn usage(&self) -> Usage {
        self.probed.usage("hosts_probed")
    }

    /// Probes the host of a suspect, unless that was done a moment ago. The answer counts for all suspects on the host.
    pub(super) fn probe(&mut self, suspect: &Entry, token: ProbeToken, cx: &mut Context<'_>) {
        if cx.config.detector.busy_timeout.is_zero() {
            return;
        }
        let Some(member) = address_of(suspect, cx) else { return };
        if self.probed.allow(member.ip(), cx.now) {
            let probe = ProbeId { index: suspect.id().index, token };
            cx.output(Output::ProbeHost { member, probe });
        }
    }
}

/// Returns the host of a member. Returns none if the member is behind a NAT, which would answer for a dead host.
pub(super) fn host_of(member: &Entry, cx: &Context<'_>) -> Option<IpAddr> {
    address_of(member, cx).map(|address| address.ip())
}

/// Returns whether another process has the address of a member. Then the host answers, but the member is not frozen.
pub(super) fn is_replaced(member: &Entry, cx: &Context<'_>) -> bool {
    let Some(address) = address_of(member, cx) else { return false };
    if cx.local.endpoints.contains(address) {
        return true;
    }
    let mut others = cx.members.iter().filter(|other| other.is_alive());
    others.any(|other| other.id() != member.id() && other.endpoints().contains(address))
}

fn address_of(member: &Entry, cx: &Context<'_>) -> Option<SocketAddr> {
    cx.local.address_of(member).filter(|address| member.endpoints().contains(*address))
}

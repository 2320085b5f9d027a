//! Logs one tracing event per change, with stable names and fields, inside the node's span.

use chisme_proto::{NodeName, Warning, is_loopback_address};
use tracing::Span;

use crate::{Change, Event, Member, Service};

/// Returns the span that labels log lines with the node name, since a process may run several
/// nodes.
pub(crate) fn span(name: &NodeName) -> Span {
    tracing::error_span!("node", %name)
}

/// Returns the span for one round of seed lookups.
pub(crate) fn lookup_span() -> Span {
    tracing::error_span!("seeds")
}

pub(crate) fn event(event: &Event) {
    match event {
        Event::Up(m) if !m.is_record_known => tracing::warn!(
            peer = %m.name, addr = %m.endpoints,
            "member up, but its tags and services are unknown"
        ),
        Event::Up(m) => tracing::info!(peer = %m.name, addr = %m.endpoints, "member up"),
        Event::Suspect(m) => tracing::info!(peer = %m.name, "member suspected"),
        Event::Busy(m) => tracing::info!(peer = %m.name, "member busy: only its host responds"),
        Event::Recovered(m) => tracing::info!(peer = %m.name, "member recovered"),
        Event::Down(m) => down(m),
        Event::Left(m) => tracing::info!(peer = %m.name, "member left"),
        Event::Updated(m, changes) => updated(m, changes),
        Event::Unreachable(m) => tracing::warn!(
            peer = %m.name, addr = %m.endpoints,
            "member unreachable: it is up, but this node cannot reach any of its addresses, so its services are left out of answers unless most instances are suspected or unreachable"
        ),
        Event::Reachable(m) => {
            tracing::info!(peer = %m.name, addr = %m.endpoints, "member reachable again")
        }
        Event::Lossy(m) => tracing::warn!(
            peer = %m.name, addr = %m.endpoints, loss_percent = m.loss_percent,
            "member lossy: it answers far fewer pings than the other members, so its services are left out of answers unless most instances are lossy or slow"
        ),
        Event::LossEnded(m) => tracing::info!(peer = %m.name, "member no longer lossy"),
        Event::CutOff => tracing::warn!("no member answers: this node may be isolated"),
        Event::Reconnected => tracing::info!("this node is no longer isolated"),
        Event::Warning(warning) => warn(warning),
        // Only a reader's stream has these events.
        Event::Snapshot(_) | Event::Lagged(_) | Event::Stopped(_) => {}
    }
}

fn warn(warning: &Warning) {
    match warning {
        Warning::NameConflict { name, holder, claimant, .. } => {
            tracing::error!(%name, %holder, %claimant, "{warning}");
        }
        Warning::Refused { peer, by_peer: true, .. } => tracing::error!(%peer, "{warning}"),
        Warning::Refused { peer, by_peer: false, .. } => tracing::warn!(%peer, "{warning}"),
        Warning::HighLatency { peer, .. }
        | Warning::UnadvertisedAddress { peer, .. }
        | Warning::Flapping { peer, .. } => {
            tracing::warn!(%peer, "{warning}")
        }
        Warning::Unreached { advertised, .. } => tracing::warn!(%advertised, "{warning}"),
        Warning::Rejected { from, reason, count, .. } => {
            tracing::warn!(%from, %reason, count, "{warning}");
        }
        _ => tracing::warn!("{warning}"),
    }
}

fn updated(member: &Member, changes: &[Change]) {
    let peer = &member.name;
    let addr = &member.endpoints;
    // Every node sees every change of a tag or service, which can be hundreds a second.
    if changes.iter().any(is_about_membership) {
        tracing::info!(%peer, %addr, "member changed: {}", list(changes));
    } else {
        tracing::debug!(%peer, %addr, "member changed: {}", list(changes));
    }
    if member.is_local {
        check_service_addresses(member, changes);
    }
}

const fn is_about_membership(change: &Change) -> bool {
    matches!(change, Change::Addresses | Change::RecordKnown | Change::RecordUnknown)
}

/// Warns about each local service that was just registered with, or moved to, a loopback address.
fn check_service_addresses(local: &Member, changes: &[Change]) {
    for change in changes {
        if let Change::Service { old, new: Some(service), .. } = change
            && old.as_ref().is_none_or(|old| old.address() != service.address())
        {
            warn_if_loopback(local, service);
        }
    }
}

/// Warns if a local service is hidden from other hosts because it has a loopback address.
pub(crate) fn warn_if_loopback(local: &Member, service: &Service) {
    if service.address().is_some_and(is_loopback_address)
        && !local.service_ips().all(|ip| ip.is_loopback())
    {
        tracing::warn!(
            "the service {} has the loopback address {}, so it is offered only on this host: omit the address to offer it to other hosts",
            service.id(),
            service.address().unwrap_or_default()
        );
    }
}

/// Logs a `Down` event with its cause. Omits the `reported_by` field if this node detected the
/// failure.
fn down(member: &Member) {
    let Some(cause) = &member.down_cause else {
        return tracing::warn!(peer = %member.name, addr = %member.endpoints, "member down");
    };
    let reported_by = cause.reported_by.as_ref().map(tracing::field::display);
    tracing::warn!(
        peer = %member.name, addr = %member.endpoints, reason = %cause.reason, reported_by,
        "member down: {cause}"
    );
}

/// Formats the first few changes for a log line, followed by the number of changes omitted.
fn list(changes: &[Change]) -> String {
    const MAX: usize = 8;
    let mut shown: Vec<String> = changes.iter().take(MAX).map(Change::to_string).collect();
    if changes.len() > MAX {
        shown.push(format!("{} more", changes.len() - MAX));
    }
    shown.join("; ")
}

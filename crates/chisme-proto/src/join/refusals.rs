//! Handshake refusals: a protocol version mismatch, a broken clock, or a full cluster.

use std::net::SocketAddr;

use crate::context::{Context, Newcomer};
use crate::membership::Peer;
use crate::wire::{RefusalBody, RefusedStep};
use crate::{Refusal, VersionRange, Warning};

/// Returns the reason to refuse `peer`, if any. Both sides of the handshake run this check.
pub(super) fn incompatibility(
    peer: &Peer,
    theirs: VersionRange,
    cx: &Context<'_>,
) -> Option<Refusal> {
    let by = peer.sender.name.clone();
    let ours = cx.config.versions;
    if ours.common(theirs).is_none() {
        return Some(Refusal::Version { by, theirs, ours });
    }
    if cx.is_too_far_ahead(peer.session) {
        return Some(Refusal::SessionTooFar { name: by });
    }
    if !has_room_for(peer, cx) {
        return Some(Refusal::Full { by: cx.local.name.clone() });
    }
    None
}

fn has_room_for(peer: &Peer, cx: &Context<'_>) -> bool {
    let limit = match cx.members.find(peer.hash) {
        Some(entry) if entry.is_up() => return true,
        // A member that returns in the same session is not a new join, so it may exceed
        // `max_members`.
        Some(entry) if entry.id().session == peer.session => cx.config.room_for_members(),
        _ => cx.config.max_members,
    };
    cx.members.up() < limit
}

/// Returns the reason to refuse a newcomer, if any. Name conflicts with other members are checked
/// separately.
pub(super) fn refusal_for(newcomer: &Newcomer, cx: &Context<'_>) -> Option<Refusal> {
    let Newcomer { peer, proof } = newcomer;
    if peer.hash == cx.local.hash {
        let holder = cx.local.endpoints.of_family(peer.from).unwrap_or(proof.to);
        return Some(Refusal::NameConflict { name: cx.local.name.clone(), holder });
    }
    incompatibility(peer, proof.versions, cx)
}

/// Converts a refusal to its wire form.
pub(super) fn to_wire(reason: &Refusal, step: RefusedStep, cx: &Context<'_>) -> RefusalBody {
    let (code, holder) = match reason {
        Refusal::Version { .. } => (RefusalBody::VERSION, None),
        Refusal::NameConflict { holder, .. } => (RefusalBody::NAME_CONFLICT, Some(*holder)),
        Refusal::SessionTooFar { .. } => (RefusalBody::SESSION_TOO_FAR, None),
        Refusal::Full { .. } => (RefusalBody::FULL, None),
        Refusal::RevokedKey { .. } => (RefusalBody::REVOKED_KEY, None),
        Refusal::Unknown { code } => (*code, None),
    };
    RefusalBody { step, code, versions: cx.config.versions, holder }
}

/// Decodes the wire form of a refusal sent by `peer`.
pub(super) fn from_wire(body: &RefusalBody, peer: &Peer, cx: &Context<'_>) -> Refusal {
    let by = peer.sender.name.clone();
    let name = cx.local.name.clone();
    match body.code {
        RefusalBody::VERSION => {
            Refusal::Version { by, theirs: body.versions, ours: cx.config.versions }
        }
        RefusalBody::NAME_CONFLICT => {
            Refusal::NameConflict { name, holder: body.holder.unwrap_or(peer.from) }
        }
        RefusalBody::SESSION_TOO_FAR => Refusal::SessionTooFar { name },
        RefusalBody::FULL => Refusal::Full { by },
        RefusalBody::REVOKED_KEY => Refusal::RevokedKey { by },
        code => Refusal::Unknown { code },
    }
}

/// Updates the counters and emits an event after this node refuses a peer.
pub(super) fn report_refusal_sent(peer: SocketAddr, reason: Refusal, cx: &mut Context<'_>) {
    cx.counters.refusals += 1;
    if matches!(reason, Refusal::Full { .. }) {
        cx.counters.members_turned_away += 1;
    }
    cx.warn(Warning::Refused { peer, by_peer: false, reason });
}

/// Updates the counters and emits an event after a peer refuses this node.
pub(super) fn report_refusal_received(peer: SocketAddr, reason: Refusal, cx: &mut Context<'_>) {
    cx.counters.refusals += 1;
    cx.warn(Warning::Refused { peer, by_peer: true, reason });
}

//! Keeps a refused node out while the cause lasts, and no longer.
//!
//! The node redials the address that has refused it. Once such a dial meets no refusal, even by
//! timing out, `readiness` lets the refusal expire.
//!
//! A process whose name is taken must not get a peer in any other way. The cluster would see a
//! merge, and the name's holder would have to yield. So a handshake with such a process proceeds
//! only if it is the caller, and asks a node that knows the holder.

use std::net::SocketAddr;

use super::Join;
use super::dial::DialReason;
use crate::context::{Action, Context, Timer};
use crate::membership::Peer;
use crate::membership::readiness::Evidence;
use crate::{ContactResult, Refusal};

impl Join {
    /// Tells the readiness state machine if a dial has met a refusal, or no longer meets one.
    pub(super) fn track_refusal(
        &mut self,
        addr: SocketAddr,
        result: &ContactResult,
        cx: &mut Context<'_>,
    ) {
        // A node that has lost its name stays refused, whatever its dials find.
        if self.has_lost_name {
            return;
        }
        if let ContactResult::Refused(reason) = result {
            self.was_name_taken = matches!(reason, Refusal::NameConflict { .. });
            self.refuser = Some(addr);
            cx.act(Action::Readiness(Evidence::Refused));
        } else if self.refuser == Some(addr) {
            self.lift_refusal(cx);
        }
    }

    /// Lets the last refusal expire, and asks the seeds, which may refuse this node in turn.
    pub(super) fn lift_refusal(&mut self, cx: &mut Context<'_>) {
        self.refuser = None;
        cx.act(Action::Readiness(Evidence::NoLongerRefused));
        cx.timers.set_earlier(Timer::Seeds, cx.now);
    }

    /// Dials the address that has refused this node, which need not be among the seeds any more.
    pub(super) fn redial_refuser(&mut self, cx: &mut Context<'_>) {
        if let Some(refuser) = self.refuser
            && cx.local.readiness.not_ready().is_some()
        {
            self.dial_in_background(refuser, None, DialReason::Seed, cx);
        }
    }

    /// Returns whether this node may dial other seeds than its refuser, which alone is sure to
    /// remember that the name's holder has answered.
    pub(super) fn may_dial_seeds(&self, cx: &Context<'_>) -> bool {
        !self.is_refused_for_name(cx) || self.refuser.is_none()
    }

    /// Returns whether this node may admit `caller`.
    pub(super) fn may_welcome(&self, caller: &Peer, cx: &Context<'_>) -> bool {
        if !self.is_refused_for_name(cx) {
            return true;
        }
        self.refuser.is_none() && caller.sender.flags.is_established
    }

    /// Returns whether this node may ask `peer` for admission.
    pub(super) fn may_prove(&self, peer: &Peer, cx: &Context<'_>) -> bool {
        if peer.hash == cx.local.hash {
            return true;
        }
        let flags = peer.sender.flags;
        // A peer that has just started may not know yet that this node's name is taken.
        if !flags.is_established && self.is_refused_for_name(cx) {
            return false;
        }
        if flags.is_established && !flags.has_had_no_peer {
            return true;
        }
        // The peer may not know that its own name is taken, by a member at another address.
        let Some(holder) = cx.members.find(peer.hash) else { return true };
        !holder.is_up() || holder.id().session >= peer.session || holder.is_at(peer.from)
    }

    /// Returns whether this node is outside the cluster because a member holds its name.
    fn is_refused_for_name(&self, cx: &Context<'_>) -> bool {
        self.was_name_taken && cx.local.readiness.is_refused() && cx.members.up() == 0
    }
}

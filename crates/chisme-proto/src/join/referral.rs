//! Referrals: a seed with many callers passes them on to other members.
//!
//! Otherwise one seed would send the whole member table to each of a thousand newcomers. The referral is only an offer in the
//! HelloAck. If the caller cannot join the other member, it goes on with the seed.

use std::net::SocketAddr;
use std::time::Duration;

use super::Join;
use super::dial::DialReason;
use crate::context::{Context, Timer};
use crate::limit::Rate;
use crate::membership::{Entry, Peer};
use crate::wire::{HelloAck, Nonce};

/// How many Hellos of newcomers a node answers without a referral.
pub(super) const DIRECT_JOIN_RATE: Rate = Rate { per_second: 1, burst: 64 };

/// A node refers callers only while it has room for so many more members. Several members that let newcomers in at the same time
/// could together exceed `max_members`.
const REFERRAL_HEADROOM: usize = 4_096;

/// How long a caller tries the other member before it sends its Proof to the seed. The challenge holds for at least 10 s.
const REFERRAL_TIMEOUT: Duration = Duration::from_secs(4);

impl Join {
    /// The seed's end. Counts a caller. If there are many, returns the address of a random member.
    pub(super) fn refer(&mut self, caller: &Peer, cx: &mut Context<'_>) -> Option<SocketAddr> {
        let is_name_up = cx.members.find(caller.hash).is_some_and(Entry::is_up);
        if is_name_up || caller.hash == cx.local.hash {
            // This node has to ask the holder of the name. Another member may not know the holder yet.
            return None;
        }
        if self.without_referral.allow(cx.now) {
            return None;
        }
        if cx.members.up() + REFERRAL_HEADROOM > cx.config.max_members {
            return None;
        }
        let member = cx.members.random_reached(cx.rng)?;
        // A path that the member does not name, such as a flow of a NAT, works only for this node.
        let addr = member.named_path().or(member.endpoints().iter().next())?;
        if addr.ip().is_loopback() && !caller.from.ip().is_loopback() {
            return None;
        }
        Some(addr)
    }

    /// The caller's end. Dials the member to which a seed refers, and postpones the Proof to the seed. Returns false if the
    /// Proof is due now.
    pub(super) fn follow_referral(&mut self, ack: &HelloAck, cx: &mut Context<'_>) -> bool {
        let Some(addr) = ack.referral else { return false };
        let Some(attempt) = self.attempts.get_mut(&ack.nonce) else { return false };
        if attempt.dial_reason != DialReason::Seed {
            // This node wants exactly that peer, or has followed a referral already.
            return false;
        }
        // If the timer below fires, it sends the first Proof.
        attempt.tries = 0;
        if !self.dial_in_background(addr, None, DialReason::Referred { seed: ack.nonce }, cx) {
            return false;
        }
        cx.timers.set(Timer::Dial(ack.nonce), cx.now + REFERRAL_TIMEOUT);
        true
    }

    /// The member to which a seed has referred has let this node in. The seed gets no Proof.
    pub(super) fn joined_by_referral(&mut self, seed: Nonce, cx: &mut Context<'_>) {
        self.attempts.remove(&seed);
        cx.timers.clear(Timer::Dial(seed));
    }
}

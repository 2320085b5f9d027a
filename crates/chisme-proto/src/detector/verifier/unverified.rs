//! Sweeps unverified members: those that others have reported, and that may not exist.
//!
//! A faulty member may report thousands of invented ones. The probes of foca reach one member a
//! second, so they would take hours to remove them, and would hardly ever reach a real one.
//!
//! A member is verified once it has answered this node. If there are many unverified ones, and one fails, the
//! node probes [`PROBES_PER_FAILURE`] others at once. Each of them that fails allows [`PROBES_PER_FAILURE`] again. So the number of probes
//! grows while most of the members probed do not exist, and the probes cease when most answer.

use std::time::Duration;

use super::{MAX_PROBED, Verifier};
use crate::Instant;
use crate::context::{Context, Timer};
use crate::types::{Id, NameHash};

/// How many members are probed because one failed.
const PROBES_PER_FAILURE: usize = 4;

/// How many members are probed at once to make room for others. So a node that joins thousands knows them after seconds.
const VERIFICATION_BATCH: usize = 64;

/// How often the node probes a verified member while it looks for invented ones.
const SWEEP_INTERVAL: Duration = Duration::from_millis(150);

/// How long the search goes on after the last failure: invented members stay suspects for some time.
const SWEEP_DURATION: Duration = Duration::from_secs(10);

/// From this number on, unverified members may have been invented.
const UNVERIFIED_THRESHOLD: usize = 128;

/// The search for invented members.
#[derive(Debug, Default)]
pub(super) struct UnverifiedSweep {
    /// How many more members may be probed.
    allowed: usize,
    /// When the search ends, unless another member fails.
    until: Instant,
    /// The unverified and the verified member that this node probed last.
    last_unverified: NameHash,
    last_verified: NameHash,
}

impl UnverifiedSweep {
    fn allow(&mut self, members: usize, cx: &mut Context<'_>) {
        self.allowed = members.min(MAX_PROBED);
        self.until = cx.now + SWEEP_DURATION;
        if cx.timers.at(Timer::Unverified).is_none() {
            cx.timers.set(Timer::Unverified, cx.now);
        }
    }

    /// Others have found a member down. That keeps a search going, but begins none: after each crash in a large cluster, all
    /// members would begin one.
    pub(super) fn found_down_by_others(&mut self, id: &Id, cx: &mut Context<'_>) {
        if cx.now < self.until {
            self.member_silent(id, cx);
        }
    }

    /// A member did not answer. If it never has, others may not exist either.
    pub(super) fn member_silent(&mut self, id: &Id, cx: &mut Context<'_>) {
        let are_many = cx.members.up() >= cx.members.answered() + UNVERIFIED_THRESHOLD;
        if !are_many && cx.now >= self.until {
            return;
        }
        if cx.local.health.is_silent(&cx.config.detector, cx.now) {
            // No member can answer.
            return;
        }
        let Some(entry) = cx.members.exactly(id) else { return };
        if !entry.has_answered {
            self.allow(self.allowed + PROBES_PER_FAILURE, cx);
        }
    }
}

impl Verifier {
    /// There is no room for further unverified members. Each one that answers makes room.
    pub(crate) fn start_sweep(&mut self, cx: &mut Context<'_>) {
        self.sweep.allow(VERIFICATION_BATCH.max(self.sweep.allowed), cx);
    }

    pub(crate) fn sweep_due(&mut self, cx: &mut Context<'_>) {
        if cx.now >= self.sweep.until {
            return;
        }
        self.probe_next_verified(cx);
        while self.sweep.allowed > 0 {
            let is_started = self.probe_next_unverified(cx);
            self.sweep.allowed = if is_started { self.sweep.allowed - 1 } else { 0 };
        }
        self.set_timer(cx);
        cx.timers.set(Timer::Unverified, cx.now + SWEEP_INTERVAL);
    }

    /// Probes the next member that is verified: the crash of a real member must not wait until the invented ones are gone. Others
    /// may suspect it already, but that update can get lost among the invented ones.
    fn probe_next_verified(&mut self, cx: &Context<'_>) {
        let mut verified =
            cx.members.up_after(self.sweep.last_verified).filter(|entry| entry.has_answered);
        if let Some(next) = verified.find(|entry| !self.is_probing(&entry.id())) {
            self.sweep.last_verified = next.hash();
            self.start_urgent_verification(next.id(), cx);
        }
    }

    /// Probes the next member that is not verified. Returns false if there is none, or too many are being probed.
    fn probe_next_unverified(&mut self, cx: &Context<'_>) -> bool {
        let mut unverified = cx
            .members
            .after(self.sweep.last_unverified)
            .filter(|entry| entry.is_alive() && !entry.has_answered);
        let next = unverified.find(|entry| !self.is_probing(&entry.id()));
        let Some(next) = next else { return false };
        self.sweep.last_unverified = next.hash();
        self.start_verification(next.id(), cx)
    }
}

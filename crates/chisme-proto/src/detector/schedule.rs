//! The probe period. In one period foca probes a random member, and in the next one the verifier probes the successor of this
//! node on the ring of name hashes.
//!
//! So each member is probed at least in every second period. With random probes alone, the 99th percentile of `crash-one` is
//! 7.7 s instead of 5.3 s.

use rand::RngExt;

use crate::context::{Context, Timer};

/// Who probes in a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Turn {
    #[default]
    Foca,
    Ring,
}

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    next: Turn,
}

impl Schedule {
    /// Starts the probe periods, unless they run. The phase is random, so that nodes that start together do not probe together.
    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        if cx.timers.at(Timer::Probe).is_some() {
            return;
        }
        let phase = cx.config.detector.probe_period * cx.rng.random_range(1..=1_000) / 1_000;
        cx.timers.set(Timer::Probe, cx.now + phase);
        self.next = if cx.rng.random() { Turn::Foca } else { Turn::Ring };
    }

    /// Begins a period. It is the last one if no member is up.
    pub(crate) fn begin_period(&mut self, cx: &mut Context<'_>) -> Turn {
        if cx.members.up() > 0 {
            cx.timers.set(Timer::Probe, cx.now + cx.config.detector.probe_period);
        }
        let turn = self.next;
        self.next = match turn {
            Turn::Foca => Turn::Ring,
            Turn::Ring => Turn::Foca,
        };
        turn
    }
}

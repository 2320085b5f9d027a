//! Times the probe periods. They alternate between foca, which probes a random member, and the
//! verifier, which probes this node's successor on the name hash ring.
//!
//! Every member is therefore probed at least once every two periods. With random probes alone, the
//! 99th percentile detection time in the `power-off-one` scenario rises from 5.3 s to 7.7 s.

use rand::RngExt;

use crate::NodeState;
use crate::context::{Context, Timer};

/// Whether a probe period is used for foca's probe or for a ring probe.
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
    /// Starts the probe timer if it is not running. The phase is randomized so that nodes started
    /// together do not probe in lockstep.
    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        if cx.timers.at(Timer::Probe).is_some() {
            return;
        }
        let phase = cx.config.detector.probe_period * cx.rng.random_range(1..=1_000) / 1_000;
        cx.timers.set(Timer::Probe, cx.now + phase);
        self.next = if cx.rng.random() { Turn::Foca } else { Turn::Ring };
    }

    /// Starts a probe period and returns whose turn it is. The timer stops once no member is up,
    /// and the node knows whether it is cut off.
    pub(crate) fn begin_period(&mut self, cx: &mut Context<'_>) -> Turn {
        if cx.members.up() > 0 || may_become_cut_off(cx) {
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

fn may_become_cut_off(cx: &Context<'_>) -> bool {
    cx.local.state == NodeState::Joined && cx.members.is_any_missing()
}

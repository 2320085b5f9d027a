//! Reduces a failed run to the fewest and shortest faults that give the same failure.

use std::time::Duration;

use super::draw::AIMED_SENDS;
use crate::error::Cause;
use crate::fault::Address;
use crate::run::schedule::{Aim, Begun, Moment, Planned};
use crate::run::{Outcome, run};
use crate::simulation::Describe;

/// The maximum number of runs for shrinking one failure.
const MAX_RUNS: usize = 300;

pub(crate) fn shrink(describe: Describe<'_>, failed: Outcome) -> Outcome {
    let mut shrinker = Shrinker { describe, best: failed, runs: 0 };
    // Begin with a run that lacks the faults which had not begun.
    shrinker.attempt(shrinker.best.plan());
    loop {
        while shrinker.remove_fault() || shrinker.aim_fewer_faults() {}
        for index in 0..shrinker.best.faults.len() {
            shrinker.remove_hosts(index);
            shrinker.keep_address(index);
            shrinker.shorten(index);
        }
        if !shrinker.remove_fault() {
            return shrinker.best;
        }
    }
}

struct Shrinker<'a> {
    describe: Describe<'a>,
    /// The smallest run so far. A run may fail before its last faults begin, so any successful
    /// attempt can shorten its list of faults.
    best: Outcome,
    runs: usize,
}

impl Shrinker<'_> {
    /// Runs a plan, and keeps it if it fails in the same way.
    fn attempt(&mut self, plan: Vec<Planned>) -> bool {
        if self.runs == MAX_RUNS {
            return false;
        }
        self.runs += 1;
        let outcome = run(self.describe, self.best.rng_seed, plan);
        if outcome.cause() == Some(&Cause::Stuck) {
            self.runs = MAX_RUNS;
        }
        let is_same = outcome.fails_like(&self.best);
        if is_same {
            self.best = outcome;
        }
        is_same
    }

    fn remove_fault(&mut self) -> bool {
        for index in (0..self.best.faults.len()).rev() {
            let mut plan = self.best.plan();
            plan.remove(index);
            if self.attempt(plan) {
                return true;
            }
        }
        false
    }

    /// Tries each fault alone, and all but one, with a new aim. A fault often seems necessary only
    /// because it has moved the leadership or the timing that another fault depends on.
    fn aim_fewer_faults(&mut self) -> bool {
        let faults = self.best.faults.clone();
        let mut subsets = Vec::new();
        if faults.len() > 1 {
            subsets.extend(faults.iter().map(|begun| vec![begun.clone()]));
        }
        if faults.len() > 2 {
            for index in 0..faults.len() {
                subsets.push([&faults[..index], &faults[index + 1..]].concat());
            }
        }
        for skip in 0..AIMED_SENDS {
            // Leave enough runs to shorten the faults again.
            if self.runs > MAX_RUNS / 2 {
                break;
            }
            for subset in &subsets {
                if self.attempt(subset.iter().map(|begun| aim_again(begun, skip)).collect()) {
                    return true;
                }
            }
        }
        false
    }

    fn remove_hosts(&mut self, index: usize) {
        let Some(Begun { fault, .. }) = self.best.faults.get(index) else { return };
        for host in [&fault.hosts[..], &fault.peers].concat() {
            let mut plan = self.best.plan();
            let Some(Planned { fault, .. }) = plan.get_mut(index) else { return };
            fault.hosts.retain(|other| *other != host);
            fault.peers.retain(|other| *other != host);
            if !fault.victims().is_empty() {
                self.attempt(plan);
            }
        }
    }

    fn keep_address(&mut self, index: usize) {
        let mut plan = self.best.plan();
        let Some(Planned { fault, .. }) = plan.get_mut(index) else { return };
        if fault.address == Address::New {
            fault.address = Address::Same;
            self.attempt(plan);
        }
    }

    /// Bisects the length of a fault, in tenths of a second and then in whole seconds.
    fn shorten(&mut self, index: usize) {
        let Some(Begun { fault, .. }) = self.best.faults.get(index) else { return };
        let present = fault.length.unwrap_or_default();
        let mut lengths: Vec<Duration> = [100, 200, 500].map(Duration::from_millis).into();
        lengths.extend((1..=present.as_secs()).map(Duration::from_secs));
        lengths.retain(|length| *length < present);

        let mut untried = &lengths[..];
        while !untried.is_empty() {
            let middle = untried.len() / 2;
            let mut plan = self.best.plan();
            let Some(Planned { fault, .. }) = plan.get_mut(index) else { return };
            fault.length = Some(untried[middle]);
            untried = if self.attempt(plan) { &untried[..middle] } else { &untried[middle + 1..] };
        }
    }
}

/// Aims a fault at whoever has its victim's lease. It lasts twice as long, because the omitted
/// faults may have prolonged it.
fn aim_again(begun: &Begun, skip: u32) -> Planned {
    let Begun { mut fault, victim, subject, pause } = begun.clone();
    fault.length = fault.length.map(|length| 2 * length);
    let aim = Aim { victim, subject, moment: Moment::Send { to: None, skip } };
    Planned { fault, aim: Some(aim), pause }
}

//! Shows on a terminal how far a search has come, because it can take minutes.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use crate::world::print_progress;

/// The time between two updates, and before the first. A short search shows nothing.
const INTERVAL: Duration = Duration::from_millis(500);

/// The progress line of one search. Dropping this clears it.
pub(super) struct Progress {
    next_update: Instant,
    is_shown: bool,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self { next_update: Instant::now() + INTERVAL, is_shown: false }
    }

    pub(super) fn show_run(&mut self, rng_seed: u64, all: &RangeInclusive<u64>) {
        if Instant::now() < self.next_update {
            return;
        }
        let number = (rng_seed - all.start()).saturating_add(1);
        let total = (all.end() - all.start()).saturating_add(1);
        self.show(&format!("run {number} of {total}"));
    }

    pub(super) fn show_shrinking(&mut self, rng_seed: u64) {
        self.show(&format!("seed {rng_seed} fails, shrinking its faults"));
    }

    fn show(&mut self, text: &str) {
        // Searches that run in parallel share the line, so each names its test.
        let thread = std::thread::current();
        print_progress(&format!("{text}: {}", thread.name().unwrap_or("fault search")));
        self.next_update = Instant::now() + INTERVAL;
        self.is_shown = true;
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            print_progress("");
        }
    }
}

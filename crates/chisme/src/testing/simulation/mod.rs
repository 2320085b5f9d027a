//! Runs whole processes under faults, and searches for the faults that break them.
//!
//! Each process has a paused tokio runtime. A run advances them in turns, one tick at a time. The
//! modules are listed from the bottom up.

// Values.
pub(super) mod error; // why a run has failed
pub(super) mod fault; // what can go wrong, where and when
mod timeline; // what has happened, and the excerpt that a report shows

// The state that the processes of a run share.
mod leases; // who leads, and who owns keys
mod recovery; // by when the service must work again
mod tcp; // the kernels' side of TCP
mod world; // all of these together

// What the user's code sees.
pub(super) mod description;
pub mod net;
pub(super) mod process;

// One run.
mod capture; // panics and logs
mod run; // the loop
mod schedule; // begins, aims and ends faults
mod supervisor; // starts, freezes and kills the process of one host
mod watchdog; // notices a process that keeps time from advancing

// Many runs.
mod draw; // random faults
pub(super) mod report;
pub(super) mod search;
mod shrink; // fewer and shorter faults

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a process runs before the next one gets its turn. TCP segments arrive between ticks.
const TICK: Duration = Duration::from_millis(5);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

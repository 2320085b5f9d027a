//! Runs the threads of `spawn_blocking` one at a time, so that runs repeat.
//!
//! The runtime hands the turn to a thread when it polls for I/O. The thread keeps the turn until it
//! sleeps, waits for a futex, or ends. A futex is the base of Rust's locks and channels, and
//! whoever wakes a waiter changes the futex's value first. So a waiter can go on when that value
//! has changed, and wake-ups need no simulation.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::thread::{self, Cpu, ThreadKind};
use crate::world::{World, lock};

/// How often the runtime looks whether the watchdog has given up on a thread, in real time.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How many turns the threads of a process get to end, after its run.
const MAX_FINAL_TURNS: usize = 2_000;

/// Returns whether the value of a futex differs from the one that a thread waits on.
pub type HasChanged = Box<dyn Fn() -> bool + Send>;

/// How a wait has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waited {
    /// The condition may have changed.
    Woken,
    /// The time is over.
    TimedOut,
}

pub(super) struct BlockingThreads {
    world: Arc<World>,
    state: Mutex<State>,
    turn_has_moved: Condvar,
}

#[derive(Default)]
struct State {
    turn: Turn,
    /// The clock and the random numbers, while the turn is on its way.
    cpu: Cpu,
    /// Whether the next thread that the process starts is one of `spawn_blocking`.
    expects_thread: bool,
    /// How many threads have not had a turn yet. They are alike, so any of them can go first.
    new_threads: usize,
    /// At most one for each thread, the oldest first.
    waits: Vec<Wait>,
    last_ticket: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Turn {
    #[default]
    Runtime,
    OfferedToNewThread,
    OfferedTo {
        ticket: u64,
    },
    Thread,
}

struct Wait {
    ticket: u64,
    /// `None` for a sleep.
    has_changed: Option<HasChanged>,
    until: Duration,
}

/// The calls of the runtime.
impl BlockingThreads {
    pub(super) fn new(world: Arc<World>) -> Self {
        Self { world, state: Mutex::default(), turn_has_moved: Condvar::new() }
    }

    /// Notes that tokio has chosen a name for a new thread. It calls `pthread_create` next, which
    /// asks [`take_expected_thread`](Self::take_expected_thread).
    pub(super) fn expect_thread(&self) {
        let mut state = self.lock();
        state.expects_thread = true;
        state.new_threads += 1;
    }

    pub(super) fn take_expected_thread(&self) -> bool {
        std::mem::take(&mut self.lock().expects_thread)
    }

    pub(super) fn is_runnable(&self, now: Duration) -> bool {
        let state = self.lock();
        state.new_threads > 0 || state.waits.iter().any(|wait| wait.is_over(now))
    }

    pub(super) fn next_timeout(&self) -> Duration {
        self.lock().waits.iter().map(|wait| wait.until).min().unwrap_or(Duration::MAX)
    }

    /// Gives one thread a turn. Returns false if none can run.
    pub(super) fn run_next(&self) -> bool {
        let mut state = self.lock();
        if state.turn != Turn::Runtime {
            return false;
        }
        if state.new_threads > 0 {
            state.new_threads -= 1;
            state.turn = Turn::OfferedToNewThread;
        } else if let Some(index) = state.waits.iter().position(|wait| wait.is_over(thread::now()))
        {
            state.turn = Turn::OfferedTo { ticket: state.waits.remove(index).ticket };
        } else {
            return false;
        }
        state.cpu = Cpu::save();
        self.turn_has_moved.notify_all();
        while state.turn != Turn::Runtime {
            let waited = self.turn_has_moved.wait_timeout(state, POLL_INTERVAL);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            if self.world.is_stuck() {
                return false;
            }
        }
        state.cpu.load();
        true
    }

    /// Runs the threads while the runtime is blocked, because one of them may be what it waits for.
    pub(super) fn run_until(&self, has_changed: &HasChanged, until: Option<Duration>) {
        while !has_changed() && !self.world.is_stuck() {
            if self.run_next() {
                continue;
            }
            // Only sleeps count, because each idle thread waits for a futex with a timeout.
            let state = self.lock();
            let sleeps = state.waits.iter().filter(|wait| wait.has_changed.is_none());
            match sleeps.map(|wait| wait.until).min() {
                Some(end) if until.is_none_or(|until| end <= until) => thread::advance_to(end),
                _ => return,
            }
        }
    }

    /// Runs the threads until they have ended. Returns false if some have not, which then get no
    /// more turns.
    pub(super) fn finish(&self) -> bool {
        for _ in 0..MAX_FINAL_TURNS {
            if self.run_next() {
                continue;
            }
            match self.next_timeout() {
                Duration::MAX => break,
                timeout => thread::advance_to(timeout),
            }
        }
        self.lock().waits.is_empty()
    }

    /// Locks the state. A new thread may hold the lock for a moment, at any point in real time.
    fn lock(&self) -> MutexGuard<'_, State> {
        let _real_futex = thread::enter_kernel();
        lock(&self.state)
    }
}

/// The calls of a thread.
impl BlockingThreads {
    pub(super) fn start_thread(&self) {
        self.take_turn(self.lock(), Turn::OfferedToNewThread);
    }

    pub(super) fn stop_thread(&self) {
        thread::set_kind(ThreadKind::Own);
        self.give_turn_back(&mut self.lock());
    }

    /// Gives up the turn until the futex has changed, or the time has come.
    pub(super) fn wait(&self, has_changed: Option<HasChanged>, until: Option<Duration>) -> Waited {
        let until = until.unwrap_or(Duration::MAX);
        let mut state = self.lock();
        state.last_ticket += 1;
        let wait = Wait { ticket: state.last_ticket, has_changed, until };
        let offer = Turn::OfferedTo { ticket: wait.ticket };
        state.waits.push(wait);
        self.give_turn_back(&mut state);
        self.take_turn(state, offer);
        if thread::now() >= until { Waited::TimedOut } else { Waited::Woken }
    }

    fn give_turn_back(&self, state: &mut State) {
        state.turn = Turn::Runtime;
        state.cpu = Cpu::save();
        self.turn_has_moved.notify_all();
    }

    fn take_turn(&self, state: MutexGuard<'_, State>, offer: Turn) {
        let waited = self.turn_has_moved.wait_while(state, |state| state.turn != offer);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.turn = Turn::Thread;
        state.cpu.load();
        thread::set_kind(ThreadKind::Blocking);
    }
}

impl Wait {
    fn is_over(&self, now: Duration) -> bool {
        now >= self.until || self.has_changed.as_ref().is_some_and(|has_changed| has_changed())
    }
}

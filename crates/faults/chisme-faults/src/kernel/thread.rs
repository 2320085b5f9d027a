//! The clock and the random numbers of the calling thread.
//!
//! A signal handler or a thread's destructor may read them. So the state is in thread-local
//! integers, which need no lock, no allocation and no destructor.

use std::cell::Cell;
use std::time::{Duration, SystemTime};

use chisme_test::internal::EPOCH;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

/// The monotonic clock at the start of a run. Code may subtract from an `Instant`.
const UPTIME: Duration = Duration::from_hours(30 * 24);

/// After this many readings without a wait, each further one takes [`SPIN_STEP`]. So a loop that
/// waits for the clock ends, such as the calibration of quanta.
const SPIN_READINGS: u32 = 100_000;
const SPIN_STEP: Duration = Duration::from_micros(1);

/// Requests for random bytes have a sequence for each power of two of their length. A `static` is
/// filled only in a program's first run, and should not change the other numbers of that run.
const LENGTH_CLASSES: usize = 8;

/// What a thread is to the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThreadKind {
    /// It has nothing to do with a simulation.
    Real,
    /// It runs the description, the loop of a run, and the runtimes of all processes.
    Run,
    /// It runs the `spawn_blocking` tasks of a process, and takes turns with the runtime.
    Blocking,
    /// It belongs to a process, but runs in real time, and may use no socket.
    Own,
}

/// A clock of libc.
#[derive(Clone, Copy, Debug)]
pub enum Clock {
    /// The time since the host has booted.
    Monotonic,
    /// The time since the Unix epoch.
    Realtime,
}

/// The state that moves with the turn, from thread to thread.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cpu {
    /// The time since the start of the run.
    pub(crate) now: Duration,
    random: Random,
}

#[derive(Clone, Copy, Debug, Default)]
struct Random {
    seed: u64,
    requests: [u32; LENGTH_CLASSES],
}

/// While this exists, the thread gets the real functions of libc.
pub(crate) struct InKernel(());

thread_local! {
    static KIND: Cell<ThreadKind> = const { Cell::new(ThreadKind::Real) };
    static IS_IN_KERNEL: Cell<bool> = const { Cell::new(false) };
    static NOW_NANOS: Cell<u64> = const { Cell::new(0) };
    static READINGS: Cell<u32> = const { Cell::new(0) };
    static RANDOM: Cell<Random> = const { Cell::new(Random { seed: 0, requests: [0; LENGTH_CLASSES] }) };
}

/// Reads a simulated clock. Returns `None` if the thread has the real clocks.
pub fn read_clock(clock: Clock) -> Option<Duration> {
    has_simulated_clock().then_some(())?;
    READINGS.set(READINGS.get().saturating_add(1));
    if READINGS.get() > SPIN_READINGS {
        advance_to(now() + SPIN_STEP);
    }
    match clock {
        Clock::Monotonic => Some(UPTIME + now()),
        Clock::Realtime => Some(EPOCH + now()),
    }
}

/// Returns `len` bytes that repeat with the seed. Returns `None` if the thread gets real ones.
pub fn random_bytes(len: usize) -> Option<impl Iterator<Item = u8>> {
    has_simulated_clock().then_some(())?;
    let class = (len.checked_ilog2().unwrap_or(0) as usize).min(LENGTH_CLASSES - 1);
    let mut random = RANDOM.get();
    random.requests[class] = random.requests[class].wrapping_add(1);
    RANDOM.set(random);
    let request = (class as u64) << 32 | u64::from(random.requests[class]);
    Some(Xoshiro256PlusPlus::seed_from_u64(random.seed ^ request).random_iter().take(len))
}

/// Returns whether the thread's clocks and random numbers are simulated at this moment.
pub fn has_simulated_clock() -> bool {
    matches!(KIND.get(), ThreadKind::Run | ThreadKind::Blocking) && !IS_IN_KERNEL.get()
}

/// Returns whether `chisme-libc` is linked. Call this on the thread of a run.
pub(crate) fn is_libc_replaced() -> bool {
    reset_spin_count();
    _ = SystemTime::now();
    READINGS.get() > 0
}

pub(crate) fn kind() -> ThreadKind {
    KIND.get()
}

pub(crate) fn set_kind(kind: ThreadKind) {
    KIND.set(kind);
}

/// Returns `None` if the thread is in its kernel already.
pub(crate) fn enter_kernel() -> Option<InKernel> {
    if IS_IN_KERNEL.replace(true) { None } else { Some(InKernel(())) }
}

/// Returns the time since the start of the run.
pub(crate) fn now() -> Duration {
    Duration::from_nanos(NOW_NANOS.get())
}

pub(crate) fn advance_to(time: Duration) {
    set_now(time.max(now()));
}

pub(crate) fn set_now(time: Duration) {
    NOW_NANOS.set(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
}

pub(crate) fn reset_spin_count() {
    READINGS.set(0);
}

impl Cpu {
    pub(crate) fn new(now: Duration, rng_seed: u64) -> Self {
        Self { now, random: Random { seed: rng_seed, ..Random::default() } }
    }

    pub(crate) fn save() -> Self {
        Self { now: now(), random: RANDOM.get() }
    }

    pub(crate) fn load(self) {
        set_now(self.now);
        RANDOM.set(self.random);
        reset_spin_count();
    }
}

impl Drop for InKernel {
    fn drop(&mut self) {
        IS_IN_KERNEL.set(false);
    }
}

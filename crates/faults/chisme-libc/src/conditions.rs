//! The condition variables of C. glibc waits for them with a system call that cannot be replaced,
//! and would compare a simulated deadline with the real clock.
//!
//! So a simulated thread waits for a futex of its own instead. A signal wakes all such threads,
//! which POSIX allows.

use std::ptr::null;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU32, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chisme_faults::internal::{Clock, has_simulated_clock, read_clock};
use libc::{c_int, clockid_t, pthread_cond_t, pthread_mutex_t, timespec};

use super::ffi::{to_duration, to_timespec};
use super::time::{futex, to_clock};

/// A condition variable does not reveal its clock, but the simulated clocks are decades apart: the
/// monotonic one shows days, and the wall clock over 50 years.
const LATEST_MONOTONIC: Duration = Duration::from_hours(25 * 365 * 24);

/// The simulated threads that wait, one entry for each.
static WAITERS: Mutex<Vec<Arc<Waiter>>> = Mutex::new(Vec::new());

/// The length of [`WAITERS`], so that a signal takes no lock in a program without them.
static WAITER_COUNT: AtomicUsize = AtomicUsize::new(0);

struct Waiter {
    /// The address of the condition variable.
    condition: usize,
    /// A futex that becomes 1 with the signal.
    is_signalled: AtomicU32,
}

replace! {
    fn pthread_cond_wait(condition: *mut pthread_cond_t, mutex: *mut pthread_mutex_t) -> c_int {
        has_simulated_clock().then_some(())?;
        // SAFETY: The caller holds `mutex`.
        Some(unsafe { wait(condition, mutex, Clock::Monotonic, Duration::MAX) })
    }

    fn pthread_cond_timedwait(
        condition: *mut pthread_cond_t,
        mutex: *mut pthread_mutex_t,
        deadline: *const timespec,
    ) -> c_int {
        has_simulated_clock().then_some(())?;
        // SAFETY: `deadline` is null or valid.
        let deadline = to_duration(unsafe { deadline.as_ref()? })?;
        let clock = if deadline < LATEST_MONOTONIC { Clock::Monotonic } else { Clock::Realtime };
        // SAFETY: The caller holds `mutex`.
        Some(unsafe { wait(condition, mutex, clock, deadline) })
    }

    fn pthread_cond_clockwait(
        condition: *mut pthread_cond_t,
        mutex: *mut pthread_mutex_t,
        clock: clockid_t,
        deadline: *const timespec,
    ) -> c_int {
        has_simulated_clock().then_some(())?;
        // SAFETY: `deadline` is null or valid.
        let deadline = to_duration(unsafe { deadline.as_ref()? })?;
        // SAFETY: The caller holds `mutex`.
        Some(unsafe { wait(condition, mutex, to_clock(clock)?, deadline) })
    }

    fn pthread_cond_signal(condition: *mut pthread_cond_t) -> c_int {
        wake_waiters(condition);
        None
    }

    fn pthread_cond_broadcast(condition: *mut pthread_cond_t) -> c_int {
        wake_waiters(condition);
        None
    }
}

/// Returns 0 after a signal, or `ETIMEDOUT`.
///
/// # Safety
/// The caller must hold `mutex`.
unsafe fn wait(
    condition: *mut pthread_cond_t,
    mutex: *mut pthread_mutex_t,
    clock: Clock,
    deadline: Duration,
) -> c_int {
    let waiter = Arc::new(Waiter { condition: condition.addr(), is_signalled: AtomicU32::new(0) });
    waiters().push(Arc::clone(&waiter));
    WAITER_COUNT.fetch_add(1, SeqCst);
    // SAFETY: See above.
    unsafe { libc::pthread_mutex_unlock(mutex) };
    let result = waiter.wait(clock, deadline);
    waiters().retain(|other| !Arc::ptr_eq(other, &waiter));
    WAITER_COUNT.fetch_sub(1, SeqCst);
    // SAFETY: The mutex is valid until the caller's wait has returned.
    unsafe { libc::pthread_mutex_lock(mutex) };
    result
}

impl Waiter {
    fn wait(&self, clock: Clock, deadline: Duration) -> c_int {
        while self.is_signalled.load(SeqCst) == 0 {
            let time_left = deadline.saturating_sub(read_clock(clock).unwrap_or(deadline));
            if time_left.is_zero() {
                return libc::ETIMEDOUT;
            }
            let time_left = to_timespec(time_left);
            let timeout = if deadline == Duration::MAX { null() } else { &raw const time_left };
            // SAFETY: The futex and the timeout outlive the call.
            unsafe { futex(self.is_signalled.as_ptr(), libc::FUTEX_WAIT, 0, timeout, 0) };
        }
        0
    }
}

fn wake_waiters(condition: *mut pthread_cond_t) {
    if WAITER_COUNT.load(SeqCst) == 0 {
        return;
    }
    for waiter in waiters().iter().filter(|waiter| waiter.condition == condition.addr()) {
        waiter.is_signalled.store(1, SeqCst);
        // SAFETY: The futex is valid, and waking needs no further argument.
        unsafe {
            libc::syscall(libc::SYS_futex, waiter.is_signalled.as_ptr(), libc::FUTEX_WAKE, 1)
        };
    }
}

fn waiters() -> MutexGuard<'static, Vec<Arc<Waiter>>> {
    WAITERS.lock().unwrap_or_else(PoisonError::into_inner)
}

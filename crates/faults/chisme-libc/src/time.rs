//! Clocks, waits and random numbers.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use chisme_faults::internal::{
    Clock, HasChanged, Waited, has_simulated_clock, random_bytes, read_clock, sleep, wait_for_futex,
};
use libc::{c_int, c_long, c_uint, c_void, clockid_t, time_t, timespec, timeval};

use super::ffi::{fail, to_duration, to_timespec};

replace! {
    fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        let now = read_clock(to_clock(clock)?)?;
        // SAFETY: `time` is writable.
        unsafe { time.write(to_timespec(now)) };
        Some(0)
    }

    fn gettimeofday(time: *mut timeval, zone: *mut c_void) -> c_int {
        (!time.is_null()).then_some(())?;
        let now = to_timespec(read_clock(Clock::Realtime)?);
        // SAFETY: `time` is writable. The time zone is obsolete.
        unsafe { time.write(timeval { tv_sec: now.tv_sec, tv_usec: now.tv_nsec / 1_000 }) };
        Some(0)
    }

    fn time(copy: *mut time_t) -> time_t {
        let now = to_timespec(read_clock(Clock::Realtime)?).tv_sec;
        if !copy.is_null() {
            // SAFETY: `copy` is writable.
            unsafe { copy.write(now) };
        }
        Some(now)
    }

    fn nanosleep(time: *const timespec, remainder: *mut timespec) -> c_int {
        // SAFETY: `time` is null or valid.
        sleep(to_duration(unsafe { time.as_ref()? })?).map(|()| 0)
    }

    fn clock_nanosleep(
        clock: clockid_t,
        flags: c_int,
        time: *const timespec,
        remainder: *mut timespec,
    ) -> c_int {
        let now = read_clock(to_clock(clock)?)?;
        // SAFETY: `time` is null or valid.
        let mut time = to_duration(unsafe { time.as_ref()? })?;
        if flags & libc::TIMER_ABSTIME != 0 {
            time = time.saturating_sub(now);
        }
        if sleep(time).is_some() {
            return Some(0);
        }
        // SAFETY: `remainder` is null or writable. The time is relative, so no clock matters.
        Some(unsafe { original::clock_nanosleep(clock, 0, &to_timespec(time), remainder) })
    }

    fn getrandom(buffer: *mut c_void, len: usize, flags: c_uint) -> isize {
        // SAFETY: `buffer` has room for `len` bytes.
        unsafe { fill(buffer, len) }
    }

    fn getentropy(buffer: *mut c_void, len: usize) -> c_int {
        // SAFETY: `buffer` has room for `len` bytes.
        unsafe { fill(buffer, len) }.map(|_| 0)
    }

    fn syscall(
        number: c_long,
        a: *mut c_void,
        b: usize,
        c: usize,
        d: *const timespec,
        e: usize,
        f: usize,
    ) -> c_long {
        has_simulated_clock().then_some(())?;
        match number {
            // SAFETY: The arguments are those of `getrandom`. Version 0.2 of that crate calls this.
            libc::SYS_getrandom => unsafe { fill(a, b) }.map(|len| len as c_long),
            // SAFETY: The arguments are those of futex(2).
            libc::SYS_futex => unsafe { futex(a.cast(), b as c_int, c as u32, d, f as u32) },
            _ => None,
        }
    }
}

/// # Safety
/// `buffer` must have room for `len` bytes. They need not be initialised.
unsafe fn fill(buffer: *mut c_void, len: usize) -> Option<isize> {
    for (index, byte) in random_bytes(len)?.enumerate().take(len) {
        // SAFETY: See above.
        unsafe { buffer.cast::<u8>().add(index).write(byte) };
    }
    Some(len.cast_signed())
}

/// Handles the operations that wait. Their timeouts are in simulated time.
///
/// # Safety
/// As for futex(2).
pub(super) unsafe fn futex(
    word: *mut u32,
    operation: c_int,
    expected: u32,
    timeout: *const timespec,
    bitset: u32,
) -> Option<c_long> {
    let is_realtime = operation & libc::FUTEX_CLOCK_REALTIME != 0;
    let start = match operation & libc::FUTEX_CMD_MASK {
        libc::FUTEX_WAIT => Duration::ZERO,
        libc::FUTEX_WAIT_BITSET if bitset == u32::MAX && is_realtime => {
            read_clock(Clock::Realtime)?
        }
        libc::FUTEX_WAIT_BITSET if bitset == u32::MAX => read_clock(Clock::Monotonic)?,
        _ => return None,
    };
    // SAFETY: For these operations, `timeout` is null or valid.
    let timeout = match unsafe { timeout.as_ref() } {
        Some(timeout) => Some(to_duration(timeout)?.saturating_sub(start)),
        None => None,
    };
    // SAFETY: A futex is an aligned integer with only atomic accesses. It lives until this call
    // returns, and `wait_for_futex` does not use the reference after that.
    let value: &'static AtomicU32 = unsafe { AtomicU32::from_ptr(word) };
    let has_changed: HasChanged = Box::new(move || value.load(Relaxed) != expected);
    let wait = libc::FUTEX_WAIT | (operation & libc::FUTEX_PRIVATE_FLAG);
    let waited = wait_for_futex(has_changed, timeout, |time| {
        let time = to_timespec(time);
        // SAFETY: The futex is the caller's, and `time` outlives the call.
        let result = unsafe {
            original::syscall(
                libc::SYS_futex,
                word.cast(),
                wait as usize,
                expected as usize,
                &time,
                0,
                0,
            )
        };
        let error = io::Error::last_os_error().kind();
        if result < 0 && error == io::ErrorKind::TimedOut {
            Waited::TimedOut
        } else {
            Waited::Woken
        }
    });
    match waited {
        Waited::Woken => Some(0),
        Waited::TimedOut => Some(fail(libc::ETIMEDOUT)),
    }
}

/// Returns `None` for the clocks of CPU time.
pub(super) const fn to_clock(clock: clockid_t) -> Option<Clock> {
    match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE | libc::CLOCK_TAI => {
            Some(Clock::Realtime)
        }
        libc::CLOCK_MONOTONIC
        | libc::CLOCK_MONOTONIC_COARSE
        | libc::CLOCK_MONOTONIC_RAW
        | libc::CLOCK_BOOTTIME => Some(Clock::Monotonic),
        _ => None,
    }
}

//! The locks and times of real files.
//!
//! The run remembers which process has opened a file, to release its locks when that process is
//! killed. It also remembers when a process has changed a file, in simulated time.

use std::io;
use std::time::Duration;

use chisme_faults::internal::{
    Clock, FileId, Kernel, has_simulated_clock, note_described_time, read_clock, system_call,
};
use libc::{c_char, c_int, c_uint, c_void, mode_t, off64_t, statx_timestamp, timespec};

use super::ffi::{to_c, to_duration, to_timespec};

/// On 64-bit systems, `open` is another name for `open64`. It is defined outside `replace!`,
/// because rustc requires its exact, variadic signature.
#[unsafe(no_mangle)]
unsafe extern "C" fn open(path: *const c_char, flags: c_int, mut rest: ...) -> c_int {
    let has_mode = flags & libc::O_CREAT != 0 || flags & libc::O_TMPFILE == libc::O_TMPFILE;
    // SAFETY: With these flags, the caller must pass a mode.
    let mode = if has_mode { unsafe { rest.next_arg() } } else { 0 };
    // SAFETY: The arguments are those of the caller.
    unsafe { open64(path, flags, mode) }
}

replace! {
    fn open64(path: *const c_char, flags: c_int, mode: mode_t) -> c_int {
        // SAFETY: The arguments are those of the caller.
        unsafe { open_file(libc::AT_FDCWD, path, flags, mode) }
    }

    fn openat(folder: c_int, path: *const c_char, flags: c_int, mode: mode_t) -> c_int {
        // SAFETY: The arguments are those of the caller.
        unsafe { open_file(folder, path, flags, mode) }
    }

    fn mkdir(path: *const c_char, mode: mode_t) -> c_int {
        in_process(|kernel| {
            // SAFETY: The arguments are those of the caller.
            check(unsafe { original::mkdir(path, mode) })?;
            // SAFETY: `path` is a C string.
            if let Some(id) = unsafe { identify(libc::AT_FDCWD, path) } {
                kernel.files().note_created(id, kernel.time_of_day());
            }
            Ok(0)
        })
    }

    fn pwrite64(descriptor: c_int, buffer: *const c_void, len: usize, offset: off64_t) -> isize {
        note_write(descriptor);
        None
    }

    fn ftruncate64(descriptor: c_int, len: off64_t) -> c_int {
        note_write(descriptor);
        None
    }

    fn futimens(descriptor: c_int, times: *const [timespec; 2]) -> c_int {
        let now = read_clock(Clock::Realtime)?;
        // SAFETY: The arguments are those of the caller.
        let result = unsafe { original::futimens(descriptor, times) };
        if result == 0 {
            // SAFETY: `times` is null or valid.
            set_modified(identify_open(descriptor), unsafe { times.as_ref() }, now);
        }
        Some(result)
    }

    fn utimensat(
        folder: c_int,
        path: *const c_char,
        times: *const [timespec; 2],
        flags: c_int,
    ) -> c_int {
        let now = read_clock(Clock::Realtime)?;
        // SAFETY: The arguments are those of the caller.
        let result = unsafe { original::utimensat(folder, path, times, flags) };
        if result == 0 {
            // SAFETY: `path` is a C string, and `times` is null or valid.
            unsafe { set_modified(identify(folder, path), times.as_ref(), now) };
        }
        Some(result)
    }

    fn statx(
        folder: c_int,
        path: *const c_char,
        flags: c_int,
        mask: c_uint,
        status: *mut libc::statx,
    ) -> c_int {
        in_process(|kernel| {
            // SAFETY: The arguments are those of the caller.
            check(unsafe { original::statx(folder, path, flags, mask | libc::STATX_INO, status) })?;
            // SAFETY: The original has filled `status` in.
            let status = unsafe { &mut *status };
            let times = kernel.files().times(id_of(status));
            set_timestamp(&mut status.stx_btime, times.created);
            set_timestamp(&mut status.stx_mtime, times.modified);
            set_timestamp(&mut status.stx_ctime, times.modified);
            set_timestamp(&mut status.stx_atime, times.modified);
            Ok(0)
        })
    }

    fn flock(descriptor: c_int, operation: c_int) -> c_int {
        if operation & libc::LOCK_NB != 0 || !has_simulated_clock() {
            return None;
        }
        in_process(|kernel| {
            loop {
                // SAFETY: The call takes no pointer.
                match check(unsafe { original::flock(descriptor, operation | libc::LOCK_NB) }) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    result => return result,
                }
                kernel.wait_for_file_lock()?;
            }
        })
    }
}

pub(super) fn note_write(descriptor: c_int) {
    system_call(|kernel| {
        kernel.note_write(descriptor);
        Ok(())
    });
}

/// Notes the copy of a descriptor, which keeps the file's locks after the original is closed.
pub(super) fn note_copy(kernel: &Kernel, copy: c_int) {
    if let Some(id) = identify_open(copy) {
        kernel.note_open(copy, id, Box::new(move || unlock(copy, id)));
    }
}

pub(super) fn note_close(descriptor: c_int) {
    system_call(|kernel| {
        kernel.files().note_close(descriptor);
        Ok(())
    });
}

/// Makes a call for a simulated process. Returns `None` for any other thread, and for the
/// destructors of a thread, which may still use files.
fn in_process(call: impl FnOnce(&Kernel) -> io::Result<c_int>) -> Option<c_int> {
    system_call(|kernel| Ok(call(kernel)))?.ok().map(to_c)
}

/// # Safety
/// As for `openat`.
unsafe fn open_file(
    folder: c_int,
    path: *const c_char,
    flags: c_int,
    mode: mode_t,
) -> Option<c_int> {
    in_process(|kernel| {
        // SAFETY: See above.
        let is_new = flags & libc::O_CREAT != 0 && unsafe { identify(folder, path) }.is_none();
        // SAFETY: See above.
        let descriptor = check(unsafe { original::openat(folder, path, flags, mode) })?;
        let Some(id) = identify_open(descriptor) else { return Ok(descriptor) };
        if is_new || flags & libc::O_TMPFILE == libc::O_TMPFILE {
            kernel.files().note_created(id, kernel.time_of_day());
        } else if flags & libc::O_TRUNC != 0 {
            kernel.files().note_modified(id, kernel.time_of_day());
        }
        kernel.note_open(descriptor, id, Box::new(move || unlock(descriptor, id)));
        Ok(descriptor)
    })
}

/// Releases both kinds of lock that belong to an open file: those of `flock` and of `F_OFD_SETLK`.
fn unlock(descriptor: c_int, id: FileId) {
    // A raw system call may have closed the descriptor, and another file may have its number.
    if identify_open(descriptor) != Some(id) {
        return;
    }
    let l_type = libc::F_UNLCK as libc::c_short;
    let whole_file = libc::flock { l_type, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    // SAFETY: `whole_file` outlives the call.
    unsafe {
        original::flock(descriptor, libc::LOCK_UN);
        libc::fcntl(descriptor, libc::F_OFD_SETLK, &raw const whole_file);
    }
}

/// Follows a call that sets the times of access and modification. Without them, both are now.
fn set_modified(id: Option<FileId>, times: Option<&[timespec; 2]>, now: Duration) {
    let modified = match times {
        Some([_, modified]) if modified.tv_nsec != libc::UTIME_NOW => to_duration(modified),
        _ => Some(now),
    };
    let (Some(id), Some(modified)) = (id, modified) else { return };
    let noted = system_call(|kernel| {
        kernel.files().note_modified(id, modified);
        Ok(())
    });
    if noted.is_none() {
        note_described_time(id, modified);
    }
}

fn identify_open(descriptor: c_int) -> Option<FileId> {
    // SAFETY: The path is a C string.
    unsafe { identify(descriptor, c"".as_ptr()) }
}

/// Returns `None` if there is no such file. An empty path stands for `folder` itself.
///
/// # Safety
/// `path` must be a C string.
unsafe fn identify(folder: c_int, path: *const c_char) -> Option<FileId> {
    // SAFETY: The struct consists of integers.
    let mut status: libc::statx = unsafe { std::mem::zeroed() };
    let (flags, mask) = (libc::AT_EMPTY_PATH, libc::STATX_INO);
    // SAFETY: See above. `status` is writable.
    check(unsafe { original::statx(folder, path, flags, mask, &raw mut status) }).ok()?;
    Some(id_of(&status))
}

const fn id_of(status: &libc::statx) -> FileId {
    FileId { device: (status.stx_dev_major, status.stx_dev_minor), inode: status.stx_ino }
}

fn set_timestamp(timestamp: &mut statx_timestamp, time: Duration) {
    timestamp.tv_sec = to_timespec(time).tv_sec;
    timestamp.tv_nsec = time.subsec_nanos();
}

/// Turns the result of an original into that of Rust.
fn check(result: c_int) -> io::Result<c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

//! Conversions between the values of C and those of Rust.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicPtr, Ordering::Relaxed};
use std::time::Duration;

use chisme_faults::internal::{Escape, Sockets, is_simulated, system_call};
use libc::{c_int, c_void, iovec, sockaddr, socklen_t, time_t, timespec};
use socket2::SockAddr;

/// A function of the real libc.
pub(super) struct Symbol {
    /// Ends with a NUL.
    name: &'static str,
    address: AtomicPtr<c_void>,
}

impl Symbol {
    pub(super) const fn new(name: &'static str) -> Self {
        Self { name, address: AtomicPtr::new(std::ptr::null_mut()) }
    }

    /// Returns the address. The constructor of another library may ask for it before ours has run.
    pub(super) fn address(&self) -> *mut c_void {
        if self.address.load(Relaxed).is_null() {
            self.look_up();
        }
        let address = self.address.load(Relaxed);
        assert!(!address.is_null(), "libc has no {}: a later glibc is needed", self.name);
        address
    }

    /// Finds the function, if this version of glibc has it.
    pub(super) fn look_up(&self) {
        let name = self.name.as_ptr().cast();
        let mut address = std::ptr::null_mut();
        // On x86-64, `dlsym` may return an older version of these, which has another data layout.
        if self.name.starts_with("pthread_cond_") {
            // SAFETY: Both names end with a NUL.
            address = unsafe { libc::dlvsym(libc::RTLD_NEXT, name, c"GLIBC_2.3.2".as_ptr()) };
        }
        if address.is_null() {
            // SAFETY: The name ends with a NUL.
            address = unsafe { libc::dlsym(libc::RTLD_NEXT, name) };
        }
        self.address.store(address, Relaxed);
    }
}

/// Makes a call on a simulated socket, and returns its C result. Returns `None` for a real
/// descriptor.
pub(super) fn on_socket<T: From<i8>>(
    descriptor: c_int,
    call: impl FnOnce(&Sockets) -> io::Result<T>,
) -> Option<T> {
    if !is_simulated(descriptor) {
        return None;
    }
    system_call(|kernel| call(kernel.sockets()?)).map(to_c)
}

/// Fails the run, and returns -1. Returns `None` for a real descriptor.
pub(super) fn refuse<T: From<i8>>(descriptor: c_int, escape: Escape) -> Option<T> {
    if !is_simulated(descriptor) {
        return None;
    }
    system_call(|kernel| Err(kernel.refuse(escape))).map(to_c)
}

/// Returns the value, or -1 with `errno` set.
pub(super) fn to_c<T: From<i8>>(result: io::Result<T>) -> T {
    result.unwrap_or_else(|error| fail(error.raw_os_error().unwrap_or(errno_of(error.kind()))))
}

/// Sets `errno`, and returns -1.
pub(super) fn fail<T: From<i8>>(errno: c_int) -> T {
    // SAFETY: Each thread has its own valid `errno`.
    unsafe { *libc::__errno_location() = errno };
    T::from(-1)
}

pub(super) const fn errno_of(kind: ErrorKind) -> c_int {
    match kind {
        ErrorKind::AddrInUse => libc::EADDRINUSE,
        ErrorKind::BrokenPipe => libc::EPIPE,
        ErrorKind::ConnectionRefused => libc::ECONNREFUSED,
        ErrorKind::ConnectionReset => libc::ECONNRESET,
        ErrorKind::InvalidInput => libc::EINVAL,
        ErrorKind::NetworkUnreachable => libc::ENETUNREACH,
        ErrorKind::NotConnected => libc::ENOTCONN,
        ErrorKind::PermissionDenied => libc::EPERM,
        ErrorKind::QuotaExceeded => libc::EMFILE,
        ErrorKind::TimedOut => libc::ETIMEDOUT,
        ErrorKind::Unsupported => libc::EOPNOTSUPP,
        ErrorKind::WouldBlock => libc::EAGAIN,
        _ => libc::EIO,
    }
}

/// Returns the bytes of a buffer, which may be null if it is empty.
///
/// # Safety
/// `buffer` must have `len` readable bytes for as long as the result is used.
pub(super) const unsafe fn bytes<'a>(buffer: *const c_void, len: usize) -> &'a [u8] {
    if buffer.is_null() {
        return &[];
    }
    // SAFETY: See above.
    unsafe { std::slice::from_raw_parts(buffer.cast(), len) }
}

/// Copies as much of `value` as fits, and returns how much that was.
///
/// # Safety
/// `buffer` must have room for `capacity` bytes. They need not be initialised.
pub(super) unsafe fn copy(value: &[u8], buffer: *mut c_void, capacity: usize) -> usize {
    let len = value.len().min(capacity);
    // SAFETY: See above. A copy of no bytes allows a null pointer.
    unsafe { buffer.cast::<u8>().copy_from_nonoverlapping(value.as_ptr(), len) };
    len
}

/// Copies as much of `value` as fits into `parts`, and returns how much that was.
///
/// # Safety
/// The buffers of `parts` must be writable.
pub(super) unsafe fn scatter(value: &[u8], parts: &[iovec]) -> usize {
    let mut len = 0;
    for part in parts {
        // SAFETY: See above.
        len += unsafe { copy(&value[len..], part.iov_base, part.iov_len) };
    }
    len
}

/// # Safety
/// `addr` must have `len` readable bytes.
pub(super) unsafe fn read_addr(addr: *const sockaddr, len: socklen_t) -> io::Result<SocketAddr> {
    // SAFETY: See above. The storage is zeroed, and has the capacity that `try_init` passes.
    let ((), addr) = unsafe {
        SockAddr::try_init(|storage, capacity| {
            copy(bytes(addr.cast(), len as usize), storage.cast(), *capacity as usize);
            Ok(())
        })
    }?;
    addr.as_socket().ok_or(ErrorKind::InvalidInput.into())
}

/// Writes an address as `getsockname` does: truncated to `*len`, which becomes its full length.
///
/// # Safety
/// Unless `addr` is null, `len` must be valid, and `addr` must have room for `*len` bytes.
pub(super) unsafe fn write_addr(value: SocketAddr, addr: *mut sockaddr, len: *mut socklen_t) {
    if addr.is_null() {
        return;
    }
    let value = SockAddr::from(value);
    // SAFETY: See above. `value` has `value.len()` initialised bytes.
    unsafe {
        copy(bytes(value.as_ptr().cast(), value.len() as usize), addr.cast(), *len as usize);
        *len = value.len();
    }
}

/// Returns `None` for an invalid time, which the original then rejects.
pub(super) fn to_duration(time: &timespec) -> Option<Duration> {
    let nanos = u32::try_from(time.tv_nsec).ok().filter(|nanos| *nanos < 1_000_000_000)?;
    Some(Duration::new(u64::try_from(time.tv_sec).ok()?, nanos))
}

pub(super) fn to_timespec(time: Duration) -> timespec {
    let tv_sec = time_t::try_from(time.as_secs()).unwrap_or(time_t::MAX);
    timespec { tv_sec, tv_nsec: time.subsec_nanos().into() }
}

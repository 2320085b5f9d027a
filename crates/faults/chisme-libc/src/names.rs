//! Name lookups, and what a process can learn about its host.

use std::ffi::{CStr, CString};
use std::ptr::null_mut;

use chisme_faults::internal::{Notice, system_call};
use libc::{addrinfo, c_char, c_int, ifaddrs, utsname};

use super::ffi::{copy, fail};
use super::process::note;

replace! {
    fn getaddrinfo(
        host: *const c_char,
        port: *const c_char,
        hints: *const addrinfo,
        list: *mut *mut addrinfo,
    ) -> c_int {
        // SAFETY: `host` is null, or a C string.
        let name = unsafe { CStr::from_ptr(host.as_ref()?) };
        let Ok(ips) = system_call(|kernel| kernel.resolve(&name.to_string_lossy()))? else {
            return Some(libc::EAI_NONAME);
        };
        // SAFETY: `hints` is null or valid, and all-zero hints are valid too.
        let mut hints = unsafe { hints.as_ref().copied().unwrap_or(std::mem::zeroed()) };
        hints.ai_flags = libc::AI_NUMERICHOST;
        // The original builds the entries, so that `freeaddrinfo` can free them. glibc allocates
        // each entry on its own, so its lists can be joined.
        let mut first = null_mut();
        let mut tail = &raw mut first;
        for ip in ips {
            let ip = CString::new(ip.to_string()).unwrap_or_default();
            // SAFETY: `tail` points to `first`, or to the null link of the last entry. The original
            // leaves it alone if it fails, as for an address of another family.
            unsafe {
                original::getaddrinfo(ip.as_ptr(), port, &hints, tail);
                while !(*tail).is_null() {
                    tail = &raw mut (**tail).ai_next;
                }
            }
        }
        if first.is_null() {
            return Some(libc::EAI_NONAME);
        }
        // SAFETY: `list` is valid.
        unsafe { *list = first };
        Some(0)
    }

    fn gethostname(buffer: *mut c_char, capacity: usize) -> c_int {
        let name = system_call(|kernel| Ok(format!("{}\0", kernel.host_name())))?.ok()?;
        // SAFETY: `buffer` has room for `capacity` bytes.
        let len = unsafe { copy(name.as_bytes(), buffer.cast(), capacity) };
        Some(if len < name.len() { fail(libc::ENAMETOOLONG) } else { 0 })
    }

    fn uname(system: *mut utsname) -> c_int {
        let name = system_call(|kernel| Ok(kernel.host_name().to_owned()))?.ok()?;
        // SAFETY: The argument is that of the caller.
        if unsafe { original::uname(system) } != 0 {
            return Some(-1);
        }
        // SAFETY: The original has filled `system` in.
        let field = unsafe { &mut (*system).nodename };
        field.fill(0);
        // SAFETY: The field has room for that many bytes, and keeps its last NUL.
        unsafe { copy(name.as_bytes(), field.as_mut_ptr().cast(), field.len() - 1) };
        Some(0)
    }

    fn getifaddrs(list: *mut *mut ifaddrs) -> c_int {
        note(Notice::Interfaces);
        None
    }
}

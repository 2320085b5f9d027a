#![doc = include_str!("../README.md")]
//!
//! # How it works
//!
//! This crate defines functions of libc, and the linker prefers them to those of glibc.
//!
//! Each function only converts its arguments for the safe code in `chisme_faults::internal`, and
//! calls the original unless the caller is part of a simulation.
//!
//! # Safety
//!
//! These arguments hold for all functions. Each `unsafe` block adds its own.
//!
//! - **Pointers.** The caller keeps the contract of the C function. A replacement reads and writes
//!   no more than the original would, and assumes no alignment of buffers.
//! - **Panics.** `system_call` turns a panic into an error. Any other panic would abort the program
//!   at the `extern "C"` boundary, so none unwinds into C.
//! - **Signal handlers.** Clocks and random numbers take no lock and do not allocate. I/O on real
//!   descriptors allocates only for files, in a simulated process. The originals are looked up
//!   before `main`. A handler that interrupts a simulated call gets the real functions, so it does
//!   not wait for that call's locks.
//! - **Destructors of threads.** The state for clocks and random numbers has no destructor. Once
//!   the rest is gone, closing a simulated socket succeeds, and other socket calls fail.
//! - **Variadic functions.** `syscall`, `open64`, `openat`, `fcntl` and `ioctl` are defined with
//!   fixed integer arguments. Linux passes these in the same registers on both architectures, and a
//!   missing one is only passed on.

// A static program has no original to look up.
#![cfg(all(
    target_os = "linux",
    target_env = "gnu",
    target_pointer_width = "64",
    any(target_arch = "x86_64", target_arch = "aarch64"),
    not(target_feature = "crt-static"),
    not(chisme_portable),
))]

/// Defines functions of libc, and the module `original` with the real ones. Where a body returns
/// `None`, the original is called.
macro_rules! replace {
    ($(fn $name:ident($($arg:ident: $type:ty),* $(,)?) -> $result:ty $body:block)*) => {
        $(
            #[unsafe(no_mangle)]
            unsafe extern "C" fn $name($($arg: $type),*) -> $result {
                #[allow(unused_variables)]
                unsafe fn simulate($($arg: $type),*) -> Option<$result> $body

                // SAFETY: The caller keeps the contract of the C function.
                unsafe { simulate($($arg),*).unwrap_or_else(|| original::$name($($arg),*)) }
            }
        )*

        #[allow(clippy::wildcard_imports)]
        mod original {
            use std::mem::transmute;

            use super::*;

            #[allow(non_upper_case_globals)]
            mod symbol {
                use crate::ffi::Symbol;

                $(
                    pub(super) static $name: Symbol =
                        Symbol::new(concat!(stringify!($name), "\0"));
                )*
            }

            $(
                pub(super) unsafe fn $name($($arg: $type),*) -> $result {
                    type Function = unsafe extern "C" fn($($type),*) -> $result;
                    let address = symbol::$name.address();
                    // SAFETY: The symbol is the function of libc that has this signature.
                    unsafe { transmute::<*mut libc::c_void, Function>(address)($($arg),*) }
                }
            )*

            #[used]
            #[unsafe(link_section = ".init_array")]
            static BEFORE_MAIN: extern "C" fn() = {
                extern "C" fn look_up() {
                    $(symbol::$name.look_up();)*
                }
                look_up
            };
        }
    };
}

// Layer 1: what all replacements share.
mod ffi; // conversions between C and Rust

// Layer 2: the replacements that report what escapes the simulation.
mod process; // threads, signals, children and the exit

// Layer 3: the replacements that others build on.
mod datagrams; // sending and receiving over UDP
mod files; // the locks and times of real files
mod time; // clocks, waits and random numbers

// Layer 4: the other replacements.
mod conditions; // the condition variables of C
mod descriptors; // reading, writing, closing and polling
mod names; // DNS and the host's name
mod options; // socket options
mod sockets; // listening and connecting

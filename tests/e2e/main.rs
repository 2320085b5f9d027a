//! End-to-end tests of the built binary, with real processes, sockets, networks and name servers.
//!
//! Tests that need Linux are in modules with a `cfg`, which are named `linux` if they are inline.
//! All others also run on macOS. A test that needs root or another program, or is slow, has
//! `#[ignore]` with the reason.

// Some helpers are only used by Linux-only tests.
#[cfg_attr(any(not(target_os = "linux"), chisme_portable), allow(dead_code, unused_imports))]
mod harness;

mod agent;
mod basics;
mod chaos_checkers;
mod cli;
mod cluster;
mod discovery;
mod docs;
mod interop;
mod packaging;
mod security;

// These tests need network namespaces.
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod networks;

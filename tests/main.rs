//! End-to-end tests of the built binary, with real processes, sockets, networks and name servers.
//!
//! Tests on loopback run everywhere. Tests with network namespaces need root, `ip`, `nft` and
//! `dnsmasq`. Where these are missing, the tests print that they are skipped. With
//! `CHISME_REQUIRE_NETNS=1` they fail instead.

mod harness;

mod agent;
mod cli;
mod cluster;
mod discovery;
mod docs;
mod interop;
mod networks;
mod packaging;
mod security;

/// The rest of this folder is a program of its own, in Python.
mod chaos {
    mod checkers;
}

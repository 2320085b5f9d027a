//! End-to-end tests of the built binary, with real processes, sockets, networks and name servers.
//!
//! Tests on loopback run everywhere. Tests with network namespaces need root, `ip`, `nft` and
//! `dnsmasq`. Where these are missing, the tests print that they are skipped. With
//! `CHISME_REQUIRE_NETNS=1` they fail instead.

mod harness;

mod addresses;
mod api;
mod bad_input;
mod chaos_checkers;
mod clocks;
mod containers;
mod control_socket;
mod cookies;
mod demo;
mod discovery;
mod dns;
mod dns_faults;
mod examples;
mod failure;
mod form;
mod guide;
mod hostile_clients;
mod idle;
mod interop;
mod keys;
mod messages;
mod names;
mod networks;
mod operations;
mod partition;
mod readers;
mod records;
mod runtime_dir;
mod security;
mod services;
mod settings;

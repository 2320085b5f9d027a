//! Cookies, encryption, and attacks on real agents.

mod cookie_files;
mod cookie_handling;
mod encryption;
mod fixtures;
mod foreign_text;
mod garbage_datagrams;
mod hostile_clients;
mod http_tokens;
mod key_rotation;
mod replay_protection;

// These tests need several loopback addresses.
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod allowed_networks;

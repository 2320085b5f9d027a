//! Cookies, encryption, and attacks on real agents.

mod allowed_networks;
mod cookie_handling;
mod encryption;
mod fixtures;
mod garbage_datagrams;
mod hostile_clients;
mod key_rotation;
mod replay_protection;

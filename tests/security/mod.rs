//! Cookies, encryption, and attacks on real agents.

mod cookie_handling;
mod garbage_datagrams;
mod hostile_clients;
mod key_rotation;

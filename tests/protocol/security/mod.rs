//! Authentication, key rotation, and attacks with and without the cookie.

mod authentication;
mod garbage_datagrams;
mod handshake_rate_limit;
mod insider;
mod join_under_attack;
mod key_rotation;
mod replay_protection;

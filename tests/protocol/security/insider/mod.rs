//! A faulty or malicious member that has the cookie. `forger` builds its datagrams.

mod forged_identities;
mod forged_numbers;
mod forged_suspicions;
mod forger;
mod malformed_datagrams;
mod request_floods;

//! Integration tests for the crate's public API and module structure.

mod anti_entropy;
mod assumed_members;
mod handshake;
mod lost_datagrams;
mod network;
mod process_crashes;
mod protocol_document;
mod seeds;

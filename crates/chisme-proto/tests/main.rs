//! What users of the crate rely on, and the rules of its own structure.

mod anti_entropy;
mod assumed_members;
mod component_isolation;
mod handshake;
mod process_crashes;
mod protocol_document;
mod seeds;

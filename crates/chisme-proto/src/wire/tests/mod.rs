//! Tests of the wire format: golden vectors fix the bytes, and property tests feed the parser hostile input.

mod fuzz;
mod fuzz_sync;
pub(crate) mod golden;
mod golden_messages;
mod golden_records;
mod golden_sync;

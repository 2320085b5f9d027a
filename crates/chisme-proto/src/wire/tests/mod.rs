//! Wire format tests: golden vectors pin the exact bytes, and property tests feed the parser
//! hostile input.

mod frozen;
pub(crate) mod fuzz;
mod fuzz_sync;
mod fuzz_updates;
pub(crate) mod golden;
mod golden_detector;
mod golden_lease;
mod golden_sync;
mod golden_transfer;
mod records;

use super::{Malformed, Published};
use crate::Record;

fn read_record(bytes: &[u8]) -> Result<Record, Malformed> {
    Published::read(1, bytes.to_vec()).map(|published| Record::clone(&published.record))
}

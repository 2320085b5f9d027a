//! Fuzzes Transfer datagrams, which carry records and messages.
#![no_main]

use chisme_fuzz::Member;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| Member::start().receive(0, chisme_proto::Kind::Transfer as u8, bytes));

//! Fuzzes foca packets from an authenticated member.
#![no_main]

use chisme_fuzz::Member;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| Member::start().receive(0, 6, bytes));

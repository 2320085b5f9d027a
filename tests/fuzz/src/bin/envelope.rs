//! Fuzzes envelope parsing. The input is first delivered unauthenticated, which must have no
//! effect, and then as the sections of an authenticated datagram.
#![no_main]

use chisme_fuzz::Member;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let mut member = Member::start();
    member.expect_silence(bytes);
    if let [kind, sections @ ..] = bytes {
        member.receive_sections(1, *kind, sections);
    }
});

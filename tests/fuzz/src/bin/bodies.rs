//! Fuzzes the bodies of authenticated datagrams. The first input byte selects the datagram kind.
#![no_main]

use chisme_fuzz::Member;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let [kind, body @ ..] = bytes {
        Member::start().receive(0, *kind, body);
    }
});

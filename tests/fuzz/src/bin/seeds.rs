//! Fuzzes the seed parser and checks that valid seeds round-trip.
#![no_main]

use chisme::internal::Seed;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    if let Ok(seed) = text.parse::<Seed>() {
        assert_eq!(seed.to_string().parse().as_ref(), Ok(&seed));
    }
});

//! Fuzzes the scenario parser and checks that valid scenarios round-trip.
#![no_main]

use chisme_sim::scenario::Scenario;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    if let Ok(scenario) = Scenario::parse("fuzz", text) {
        let written = scenario.to_toml();
        let again = Scenario::parse("fuzz", &written).expect("a scenario that was written by us");
        assert_eq!(written, again.to_toml());
    }
});

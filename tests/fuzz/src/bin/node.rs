//! Fuzzes a node with arbitrary sequences of datagrams, commands and timeouts.
#![no_main]

use chisme_fuzz::{Member, Step};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|steps: Vec<Step>| Member::start().run_steps(&steps));

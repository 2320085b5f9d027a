//! Fuzzes the agent's HTTP API. libFuzzer reports every panic, even if the agent would survive it.
#![no_main]

use std::sync::{LazyLock, Mutex};

use chisme_fuzz::api::Api;
use libfuzzer_sys::fuzz_target;

static API: LazyLock<Mutex<Api>> = LazyLock::new(|| Mutex::new(Api::start()));

fuzz_target!(|input: &[u8]| API.lock().expect("a panic ends the process").fuzz(input));

//! Fuzzes the agent's DNS server.
#![no_main]

use std::sync::LazyLock;

use chisme_cli::fuzzing::NameServer;
use libfuzzer_sys::fuzz_target;

static SERVER: LazyLock<NameServer> = LazyLock::new(NameServer::start);

fuzz_target!(|message: &[u8]| SERVER.ask(message));

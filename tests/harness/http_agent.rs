//! Starts agents that serve HTTP over TCP, and the Python example that registers with them.

use std::process::Command;

use super::http::Api;
use super::{Agent, Loopback, Program, Spec};

/// Starts an agent that serves its API over TCP.
pub(crate) fn agent(loopback: &Loopback, number: u8, more: &[&str]) -> (Agent, Api) {
    let http = loopback.http(number).to_string();
    let spec = Spec::named(&format!("n{number}")).bind(&loopback.at(number));
    let spec = if number == 1 { spec.no_seeds() } else { spec.seeds(&[&loopback.at(1)]) };
    (spec.args(&["--http", &http]).args(more).start_ready(), Api::Tcp(http))
}

pub(crate) const SIDECAR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/sidecar.py");

/// Starts the `sidecar.py` example, which registers a service on `port` with `agent`.
pub(crate) fn sidecar(agent: &Api, port: u16) -> Program {
    let Api::Tcp(agent) = agent else { unreachable!("it has an address") };
    Program::start(Command::new("python3").args([SIDECAR, agent, &port.to_string()]))
}

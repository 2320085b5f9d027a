//! Tests port conflicts: the agent fails if an explicit port is taken, but skips a taken default
//! port.

use std::net::{SocketAddr, UdpSocket};

use crate::harness::loopback::{INTERFACE, default_port};
use crate::harness::{Agent, Loopback, Spec};

fn bare(arguments: &[&str]) -> Spec {
    Spec::plain("nobody").args(arguments)
}

fn with_cookie(arguments: &[&str]) -> Spec {
    bare(arguments).cookie("a cookie that only the tests know")
}

#[test]
fn requested_port_in_use_is_an_error() {
    let loopback = Loopback::new();
    let _taken = UdpSocket::bind(loopback.at(1)).expect("bind the socket");
    let run = with_cookie(&["--sname", "n1", "--bind", &loopback.at(1), "--connect", "none"]).run();
    assert!(!run.succeeded() && run.status.is_some(), "{run}");
    assert!(run.stderr.contains(&loopback.at(1)), "{run}");
    assert!(run.stderr.contains("omit --bind to use the next free port"), "{run}");
    assert_eq!(run.stdout, "", "{run}");
    let foreign = ["--sname", "n1", "--bind", "198.51.100.7:4747", "--connect", "none"];
    let run = with_cookie(&foreign).run();
    let error = format!("no address 198.51.100.7; it has {INTERFACE} (127.0.0.1)");
    assert!(run.stderr.contains(&error), "{run}");
}

#[test]
fn default_port_in_use_is_skipped() {
    let _port = default_port();
    let first = Spec::named("n1").cookie("for the test of default ports").no_seeds().start_ready();
    let second = Spec::named("n2").cookie("for the test of default ports").no_seeds().start_ready();
    let ports: Vec<_> = [&first, &second].iter().map(|agent| port(agent)).collect();
    assert_ne!(ports[0], ports[1]);
    assert!(ports.iter().all(|port| (4747..=4762).contains(port)), "{ports:?}");
}

fn port(agent: &Agent) -> u16 {
    let status = agent.status();
    let bound = status["bound"][0].as_str().unwrap_or_else(|| panic!("no address in {status}"));
    bound.parse::<SocketAddr>().expect("an address").port()
}

//! The lifelines of members that are down leave room for other connections.

use std::io::Read;
use std::net::TcpStream;

use crate::harness::wait::DEADLINE;
use crate::harness::{Loopback, Spec, until};

/// Frozen agents close no connection, like hosts that have vanished. They share one address, which
/// may have 16 connections.
#[test]
#[ignore = "slow: waits for 21 agents to go down"]
fn node_still_greets_after_many_members_have_vanished() {
    let fast = ["--down-after", "1s", "--max-freeze", "1s"];
    let loopback = Loopback::new();
    let seed = loopback.at(1);
    let survivor = Spec::named("n").no_seeds().bind(&seed).args(&fast).start_ready();
    let mut vanished = Vec::new();
    for wave in 0..7 {
        let ports = Loopback::new();
        let agents = [1, 2, 3].map(|host| {
            let spec = Spec::named(&format!("w{wave}-{host}")).bind(&ports.at(host));
            spec.seeds(&[&seed]).args(&fast).start_ready()
        });
        until("each has a lifeline to the survivor", || {
            agents.iter().all(|agent| agent.counter("lifelines_opened") >= 3)
        });
        for agent in &agents {
            agent.freeze();
        }
        survivor.expect_view(&[]);
        vanished.push((agents, ports));
    }

    // Without the greeting, a node with a wrong cookie would found a cluster of its own.
    until("a newcomer is greeted", || {
        let mut newcomer = TcpStream::connect(&seed).expect("connect");
        newcomer.set_read_timeout(Some(DEADLINE)).expect("set the timeout");
        newcomer.read_exact(&mut [0]).is_ok()
    });
}

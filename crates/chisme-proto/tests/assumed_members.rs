//! `Command::Assume`: the embedder adds members without a handshake.

use chisme_proto::{Command, Endpoints, Event, Identity, Input, Session};

use crate::network::Network;
use crate::network::setup::{identity, millis};

fn member(n: u8, session: u64) -> Identity {
    Identity { session: Session::from_u64(session), ..identity(n) }
}

#[test]
fn assumed_members_are_up_without_updates() {
    let mut net = Network::default();
    net.start_with(1, |setup| setup.identity = member(1, 10));
    net.command(1, Command::Assume(vec![member(2, 20), member(3, 30)]));
    let ups = net.events.iter().filter(|(_, _, event)| matches!(event, Event::Up(_)));
    assert_eq!(ups.count(), 2, "{:?}", net.events);
    // Advance far enough that any pending broadcast would have been sent.
    net.run_for(millis(250));
    assert!(net.sent.is_empty(), "the node disseminates assumed members");
    assert_eq!(net.node(1).members().len(), 2);
}

#[test]
fn outdated_assumed_members_are_ignored() {
    let mut net = Network::default();
    net.start_with(1, |setup| setup.identity = member(1, 10));
    net.command(1, Command::Assume(vec![member(2, 20)]));

    let nowhere = Identity { endpoints: Endpoints::default(), ..member(4, 40) };
    let outdated = vec![member(1, 99), member(2, 19), member(2, 20), nowhere];
    let now = net.now;
    let node = net.node_mut(1);
    node.handle_input(Input::Command(Command::Assume(outdated)), now);
    assert!(node.poll_output().is_none());
    let sessions: Vec<Session> = node.members().iter().map(|member| member.session).collect();
    assert_eq!(sessions, [Session::from_u64(20)]);
}

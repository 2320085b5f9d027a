//! `Command::Assume`: the embedder adds members without a handshake.

use std::net::SocketAddr;

use chisme_proto::{
    ClusterName, Command, Config, Cookie, Endpoints, Event, Identity, Input, Instant, KeyRing,
    Node, NodeName, Output, Session, StretchedCookie,
};

const NOW: Instant = Instant::from_nanos(1);

fn member(n: u8, session: u64) -> Identity {
    Identity {
        name: NodeName::parse(&format!("n{n}@host")).expect("valid"),
        session: Session::from_u64(session),
        endpoints: Endpoints::one(SocketAddr::from(([10, 0, 0, n], 4747))),
    }
}

fn node() -> Node {
    let cookie = Cookie::new(&"5a".repeat(32)).expect("valid");
    let cluster = ClusterName::default();
    let keys = KeyRing::new(&StretchedCookie::stretch(&cookie), &cluster);
    let mut node = Node::new(Config::new(keys), member(1, 10), [1; 32], NOW).expect("valid");
    while node.poll_output().is_some() {}
    node
}

/// Sends `Command::Assume` and returns the node's outputs.
fn assume(node: &mut Node, members: &[Identity]) -> Vec<Output> {
    node.handle_input(Input::Command(Command::Assume(members.to_vec())), NOW);
    std::iter::from_fn(|| node.poll_output()).collect()
}

#[test]
fn assumed_members_are_up_without_updates() {
    let mut node = node();
    let outputs = assume(&mut node, &[member(2, 20), member(3, 30)]);
    let up = |output: &Output| matches!(output, Output::Event(Event::Up(_)));
    assert_eq!(outputs.iter().filter(|output| up(output)).count(), 2, "{outputs:?}");
    assert!(!outputs.iter().any(|output| matches!(output, Output::Transmit { .. })));
    // Advance far enough that any pending broadcast would have been sent.
    node.handle_input(Input::Timeout, NOW + std::time::Duration::from_millis(250));
    let sent = std::iter::from_fn(|| node.poll_output())
        .any(|output| matches!(output, Output::Transmit { .. }));
    assert!(!sent, "the node disseminates assumed members");
    assert_eq!(node.members().len(), 2);
}

#[test]
fn outdated_assumed_members_are_ignored() {
    let mut node = node();
    assume(&mut node, &[member(2, 20)]);
    let nowhere = Identity { endpoints: Endpoints::default(), ..member(4, 40) };
    assert!(assume(&mut node, &[member(1, 99), member(2, 19), member(2, 20), nowhere]).is_empty());
    let sessions: Vec<Session> = node.members().iter().map(|member| member.session).collect();
    assert_eq!(sessions, [Session::from_u64(20)]);
}

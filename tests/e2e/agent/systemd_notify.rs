//! Tests that the agent reports its state to systemd.

use std::os::unix::net::UnixDatagram;

use rustix::process::Signal;

use crate::harness::wait::DEADLINE;
use crate::harness::{Loopback, Spec, temp_dir, until};

#[test]
fn agent_notifies_systemd_of_its_state() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("bind the socket");
    socket.set_read_timeout(Some(DEADLINE)).expect("set the timeout");
    let next = || {
        let mut news = [0; 512];
        let len = socket.recv(&mut news).expect("the agent reports");
        String::from_utf8_lossy(&news[..len]).into_owned()
    };
    let mut agent = Spec::named("n1")
        .bind(&loopback.at(1))
        .no_seeds()
        .env("NOTIFY_SOCKET", path.to_str().expect("valid UTF-8"))
        .env("WATCHDOG_USEC", "300000")
        .start();
    assert_eq!(next(), "READY=1\n");
    for _ in 0..3 {
        assert_eq!(next(), "WATCHDOG=1\nSTATUS=1 members alive, 0 suspected\n");
    }
    agent.signal(Signal::TERM);
    until("the agent reports its leave", || next() == "STOPPING=1\n");
    assert_eq!(agent.expect_end(), Some(0));
}

//! `chisme wait` blocks until the expected members and services are up.

use crate::harness::http_agent::agent;
use crate::harness::{Loopback, chisme, until};

#[test]
fn wait_blocks_until_members_and_services_are_up() {
    let loopback = Loopback::new();
    let (n1, _) = agent(&loopback, 1, &[]);
    let args = ["wait", "--members", "2", "--service", "billing", "--timeout"];
    // Retry, because on a busy machine the command may time out before the agent responds.
    until("the command tells what is missing", || {
        let early = chisme(n1.dir(), &[&args[..], &["300ms"]].concat());
        assert_eq!(early.status, Some(1), "{early}");
        early.stderr.contains("1 of 2 members are up; no instance of billing")
    });
    let dir = n1.dir().to_owned();
    let waiting = std::thread::spawn(move || chisme(&dir, &[&args[..], &["1h"]].concat()));
    let (n2, _) = agent(&loopback, 2, &[]);
    assert!(!waiting.is_finished());
    n2.run(&["services", "register", "billing", "--port", "80"]).expect_success();
    waiting.join().expect("no panic").expect_success();
}

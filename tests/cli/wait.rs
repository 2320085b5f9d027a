//! `chisme wait` ends when the cluster is complete.

use crate::harness::http_agent::agent;
use crate::harness::{Loopback, chisme, until};

#[test]
fn wait_ends_when_the_cluster_is_complete() {
    let loopback = Loopback::new();
    let (n1, _) = agent(&loopback, 1, &[]);
    let args = ["wait", "--members", "2", "--service", "billing", "--timeout"];
    // On a busy machine the time may be up before the agent has answered.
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

//! Tests that a program needs no tokio runtime, and that calls are timed on the node's side.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use chisme::{
    Cluster, Cookie, ErrorKind, MemberState, PublishError, Received, Service, StopReason,
};

use crate::{TIMEOUT, node, port};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// An executor without timers or I/O.
fn block_on<F: Future>(future: F) -> F::Output {
    let deadline = Instant::now() + TIMEOUT;
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        thread::park_timeout(deadline.saturating_duration_since(Instant::now()));
        assert!(Instant::now() < deadline, "the call does not return");
    }
}

fn start(name: &str) -> Cluster {
    block_on(node(name, "127.0.0.1").start()).expect("start the node")
}

#[test]
fn synchronous_program_joins_publishes_and_leaves() {
    let (a, b) = (start("a@h"), start("b@h"));
    let _web = block_on(b.register(Service::new("web", 80))).expect("register");
    block_on(a.connect(&format!("localhost:{}", port(&b)))).expect("join");
    block_on(a.wait_for_services(&["web"], TIMEOUT)).expect("the service appears");
    block_on(b.wait_for_members(2, TIMEOUT)).expect("the peer appears");

    let mut messages = b.subscribe("jobs");
    block_on(a.publish("jobs", "done")).expect("the peer confirms");
    while !matches!(block_on(messages.next()).expect("the node runs"), Received::Message(_)) {}
    let (_, members) = block_on(a.keyring().add(Cookie::random())).expect("add a key");
    assert_eq!(members.len(), 2);

    block_on(a.leave());
    assert_eq!(a.snapshot().local().state, MemberState::Left);
    block_on(b.stop());
    assert_eq!(block_on(b.stopped()), StopReason::Stopped);
}

#[test]
fn wait_times_out_while_the_callers_runtime_fires_no_timer() {
    let cluster = start("a@h");
    let idle = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let idle = idle.expect("a runtime");
    let _context = idle.enter();
    let error =
        block_on(cluster.wait_for_members(2, Duration::from_millis(10))).expect_err("alone");
    assert_eq!(error.kind(), ErrorKind::TimedOut);
}

#[test]
fn calls_on_a_stopped_node_fail_at_once() {
    let cluster = start("a@h");
    block_on(cluster.stop());
    block_on(cluster.leave());
    assert_eq!(block_on(cluster.publish("jobs", "late")), Err(PublishError::Stopped));
    let waited = block_on(cluster.wait_for_members(2, Duration::MAX)).expect_err("stopped");
    let connected = block_on(cluster.connect("localhost")).expect_err("stopped");
    assert_eq!([waited.kind(), connected.kind()], [ErrorKind::Stopped; 2]);
}

#[test]
fn publishers_that_are_not_polled_do_not_block_another_thread() {
    let (a, b) = (start("a@h"), start("b@h"));
    block_on(a.connect(&b.local_addrs()[0].to_string())).expect("join");
    let mut stalled = Vec::new();
    for _ in 0..200 {
        let mut call = Box::pin(a.publish("jobs", "stalled"));
        _ = call.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        stalled.push(call);
    }
    assert_ne!(block_on(a.publish("jobs", "next")), Err(PublishError::Busy));
}

#[tokio::test]
async fn task_that_has_used_up_its_budget_can_block_on_leave() {
    let cluster = start("a@h");
    let mut context = Context::from_waker(Waker::noop());
    while pin!(tokio::task::coop::consume_budget()).poll(&mut context).is_ready() {}
    block_on(cluster.leave());
}

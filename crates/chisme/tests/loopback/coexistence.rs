//! Tests that a node coexists with the application's own seed source, TCP server and executor.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::pin::pin;
use std::sync::{Mutex, mpsc};
use std::task::{Context, Poll, Waker};

use chisme::Service;
use chisme::internal::ClusterExt;
use chisme::seed::{SeedFuture, SeedSource};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::timeout;

use super::ports::unused_addr;
use super::{TIMEOUT, cookie, join, lifelines_opened, node, node_at, started, until};

/// A seed source that blocks its thread until the test drops the sender of `release`.
struct Blocking {
    entered: UnboundedSender<()>,
    release: Mutex<mpsc::Receiver<()>>,
}

impl SeedSource for Blocking {
    fn name(&self) -> String {
        "registry".to_owned()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        Box::pin(async {
            _ = self.entered.send(());
            _ = self.release.lock().expect("one caller").recv();
            Ok(Vec::new())
        })
    }
}

#[tokio::test]
async fn node_answers_while_its_seed_source_blocks() {
    let (entered, mut has_entered) = unbounded_channel();
    let (_release, release) = mpsc::channel();
    let source = Blocking { entered, release: release.into() };
    let a = node("a@h", "127.0.0.1").seed_source(source).start().await.expect("start the node");
    timeout(TIMEOUT, has_entered.recv()).await.expect("the source is called");
    let b = started("b@h").await;
    join(&b, &a).await;
    a.leave().await;
    until(&b, |b| b.members().len() == 1).await;
}

#[tokio::test]
async fn peers_do_not_connect_to_another_server_on_the_gossip_port() {
    let addr = unused_addr("127.0.0.1");
    let server = TcpListener::bind(addr).expect("the port is free");
    server.set_nonblocking(true).expect("set non-blocking mode");
    let a = node_at("a@h", addr).start().await.expect("the node starts without the TCP port");
    let b = started("b@h").await;
    join(&b, &a).await;
    // Start a third node and wait until `b` opens a lifeline to it. If `b` were going to connect to
    // `a`'s TCP port, it would have done so by then.
    let c = started("c@h").await;
    join(&c, &a).await;
    lifelines_opened(&b, 1).await;
    assert_eq!(server.accept().map(drop).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
}

/// Polls a future on this thread, outside of any runtime.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
        std::thread::yield_now();
    }
}

#[test]
fn methods_that_do_not_mention_a_runtime_work_without_one() {
    let a = block_on(started("a@h"));

    let (mut events, mut members, mut instances) = (a.events(), a.watch_members(), a.watch("web"));
    block_on(a.edit_tags(|tags| tags.insert("zone", "eu-1"))).expect("a valid tag");
    let registration = block_on(a.register(Service::new("web", 80))).expect("a valid service");
    assert!(block_on(events.next()).is_some());
    assert_eq!(block_on(members.next()).map(|list| list.len()), Some(1));
    assert_eq!(block_on(instances.next()).map(|list| list.len()), Some(1));
    block_on(registration.drain()).expect("the service is registered");
    block_on(a.status()).expect("the node is running");
    assert!(block_on(a.ping("nobody@h")).is_err());
    block_on(a.keyring().id_of(cookie()));
}

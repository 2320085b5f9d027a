//! Tests the `tower` feature on real nodes.

use std::assert_matches;
use std::future::poll_fn;
use std::pin::Pin;

use chisme::{Instance, Service};
use futures_core::Stream;
use tower::discover::Change;

use super::{TIMEOUT, started};

#[tokio::test]
async fn instances_become_endpoints() {
    let (a, b) = (started("a@h").await, started("b@h").await);
    b.connect(&a.local_addrs()[0].to_string()).await.expect("connect");
    let mut endpoints = a.discover("billing", Instance::addr);
    let mut next = async || {
        let next = poll_fn(|cx| Pin::new(&mut endpoints).poll_next(cx));
        tokio::time::timeout(TIMEOUT, next).await.expect("in time").expect("the node is running")
    };
    let billing = b.register(Service::new("billing", 80)).await.expect("register the service");
    let Ok(Change::Insert((name, _id), addr)) = next().await else { panic!("nothing was removed") };
    assert_eq!((name.as_str(), addr.map(|addr| addr.port())), ("b@h", Some(80)));
    billing.drain().await.expect("drain the service");
    assert_matches!(next().await, Ok(Change::Remove((name, _id))) if name == "b@h");
}

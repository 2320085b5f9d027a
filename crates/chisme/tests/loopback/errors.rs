//! Tests that `?` converts each error into `chisme::Error`.

use std::assert_matches;
use std::error::Error as _;
use std::net::UdpSocket;

use chisme::{Cluster, Cookie, Error, ErrorKind, NotReady, PublishError, StartError};

use crate::{node_at, started};

#[tokio::test]
async fn start_error_keeps_its_message_and_can_be_downcast() {
    let taken = UdpSocket::bind("127.0.0.1:0").expect("bind the socket");
    let addr = taken.local_addr().expect("an address");
    let error = Error::from(node_at("a@h", addr).start().await.expect_err("the port is taken"));
    assert_eq!(error.kind(), ErrorKind::System);
    assert!(error.to_string().contains(&addr.to_string()), "{error}");
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    assert_matches!(inner, Some(StartError::Bind { .. }));
    assert!(error.source().is_none(), "a report would repeat the cause");

    let error = Error::from(Cluster::builder("a@h").start().await.expect_err("no cookie"));
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
    assert_eq!(Error::from("".parse::<Cookie>().expect_err("empty")).kind(), error.kind());
}

#[tokio::test]
async fn errors_of_a_stopped_node_have_the_same_kind() {
    let cluster = started("a@h").await;
    cluster.stop().await;
    let published = Error::from(cluster.publish("topic", "").await.expect_err("stopped"));
    let ready = Error::from(cluster.readiness().expect_err("stopped"));
    assert_eq!([published.kind(), ready.kind()], [ErrorKind::Stopped; 2]);
    assert_eq!(Error::from(NotReady::SeedsSilent).kind(), ErrorKind::NotReady);
}

#[test]
fn only_a_message_that_may_have_been_delivered_is_not_confirmed() {
    for (original, kind) in [
        (PublishError::Topic, ErrorKind::InvalidInput),
        (PublishError::TooLong(1 << 20), ErrorKind::InvalidInput),
        (PublishError::Busy, ErrorKind::Busy),
        (PublishError::NotJoined, ErrorKind::NotReady),
        (PublishError::Stalled, ErrorKind::Stalled),
        (PublishError::NotConfirmed, ErrorKind::NotConfirmed),
    ] {
        let error = Error::from(original);
        assert_eq!(error.kind(), kind);
        assert_eq!(error.get_ref().and_then(|inner| inner.downcast_ref()), Some(&original));
    }
}

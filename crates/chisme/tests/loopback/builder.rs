//! Tests the builder's settings.

use chisme::Cookie;

use crate::{TIMEOUT, node, started};

#[tokio::test]
async fn list_of_seeds_may_have_spaces_and_blank_entries() {
    let (a, b) = (started("a@h").await, started("b@h").await);
    let list = format!("{}, {},", a.local_addrs()[0], b.local_addrs()[0]);
    let c = node("c@h", "127.0.0.1").seeds(list.split(',')).start().await.expect("start the node");
    c.wait_for_members(3, TIMEOUT).await.expect("the node joins both seeds");
}

#[tokio::test]
async fn short_name_gets_a_host() {
    let cluster = started("web").await;
    assert_eq!(cluster.name().local(), "web");
    assert!(!cluster.name().host().contains('.'));
}

#[test]
fn ninth_accepted_cookie_is_an_error() {
    let mut builder = node("a@h", "127.0.0.1");
    for _ in 0..8 {
        builder = builder.accept_cookie(Cookie::random());
    }
    builder.check().expect("eight cookies fit");
    let error = builder.accept_cookie(Cookie::random()).check().expect_err("too many");
    assert!(error.to_string().contains("at most 8"), "{error}");
}

//! Tests that tags and services propagate between real nodes.

use std::assert_matches;
use std::time::Duration;

use chisme::internal::ClusterExt;
use chisme::{Cluster, ErrorKind, Event, Service, ServiceStatus};
use chisme_proto::Record;
use tokio::time::timeout;

use super::{TIMEOUT, join, node, started, until};

fn nodes(cluster: &Cluster, service: &str) -> Vec<String> {
    cluster.instances(service).iter().map(|instance| instance.member.name.to_string()).collect()
}

#[tokio::test]
async fn tags_reach_own_snapshot_and_peers() {
    let a = node("a@h", "127.0.0.1").tag("zone", "eu-1").start().await.expect("start the node");
    let b = started("b@h").await;
    join(&b, &a).await;
    let tag_of_a = |cluster: &Cluster, key: &str| {
        let member = cluster.snapshot().member("a@h").cloned();
        member.and_then(|member| member.tag(key).map(str::to_owned))
    };
    until(&b, |b| tag_of_a(b, "zone").as_deref() == Some("eu-1")).await;

    let mut events = b.events();
    assert_matches!(events.next().await, Some(Event::Snapshot(_)));
    a.edit_tags(|tags| tags.insert("rack", "b7")).await.expect("a tag");
    assert_eq!(a.snapshot().local().tag("rack"), Some("b7"));
    until(&b, |b| tag_of_a(b, "rack").is_some()).await;
    let updated = async {
        while !matches!(events.next().await, Some(Event::Updated(m, _)) if m.tags().len() == 2) {}
    };
    timeout(TIMEOUT, updated).await.expect("an Updated");
    a.edit_tags(|tags| tags.remove("zone")).await.expect("a tag");
    until(&b, |b| tag_of_a(b, "zone").is_none()).await;
    assert_eq!(tag_of_a(&b, "rack").as_deref(), Some("b7"));
}

#[tokio::test]
async fn service_is_found_while_registered_and_running() {
    let (a, b) = (started("a@h").await, started("b@h").await);
    join(&b, &a).await;
    let billing =
        Service::new("billing", 8080).with_version("2.3").with_status(ServiceStatus::Starting);
    let registration = a.register(billing).await.expect("a service");
    until(&b, |b| b.snapshot().services().contains_key("billing")).await;
    assert_eq!(nodes(&b, "billing"), [""; 0], "it is starting");

    let mut watch = b.watch("billing");
    assert_eq!(watch.next().await, Some(Vec::new()));
    registration.set_status(ServiceStatus::Running).await.expect("set the status");
    let found = timeout(TIMEOUT, watch.next()).await.expect("in time").expect("the node runs");
    assert_eq!(found[0].addr(), Some("127.0.0.1:8080".parse().expect("an address")));
    b.wait_for_services(&["billing"], TIMEOUT).await.expect("the service is running");

    let second = b.register(Service::new("billing", 9090)).await.expect("another node");
    assert_eq!(nodes(&b, "billing"), ["b@h", "a@h"], "the local one first");
    drop(second);
    until(&b, |b| nodes(b, "billing") == ["a@h"]).await;
    drop(registration);
    until(&b, |b| b.snapshot().services().is_empty()).await;
}

#[tokio::test]
async fn stale_guard_does_not_affect_a_newer_registration() {
    let a = started("a@h").await;
    let old = a.register(Service::new("billing", 8080)).await.expect("a service");
    a.replace_record(Record::default())
        .await
        .expect("the node runs")
        .expect("deregister the service");
    let new = a.register(Service::new("billing", 9090)).await.expect("a service");
    let error = old.drain().await.expect_err("the service belongs to another guard");
    assert_eq!(error.kind(), ErrorKind::NotFound);
    drop(old);
    // Use a tag change as a barrier. The node handles requests in order, so once this call returns,
    // it has also handled the request sent by dropping `old`.
    a.edit_tags(|tags| tags.insert("x", "y")).await.expect("a tag");
    assert_eq!(a.instances("billing")[0].service.port(), 9090);
    assert_eq!(a.instances("billing")[0].service.status(), ServiceStatus::Running);
    drop(new);
    until(&a, |a| a.snapshot().services().is_empty()).await;
}

#[tokio::test]
async fn cancelled_registration_leaves_no_service() {
    let a = started("a@h").await;
    for n in 0..100 {
        // Cancel the registration early with a zero timeout.
        let register = a.register(Service::new("billing", 8080 + n));
        let _ = timeout(Duration::ZERO, register).await;
    }
    a.edit_tags(|tags| tags.insert("x", "y")).await.expect("a tag");
    assert!(a.snapshot().services().is_empty(), "{:?}", a.snapshot().services());
}

#[tokio::test]
async fn leaving_member_removes_its_instances() {
    let service = Service::new("billing", 8080);
    let a = node("a@h", "127.0.0.1").service(service).start().await.expect("start the node");
    let b = started("b@h").await;
    join(&b, &a).await;
    b.wait_for_services(&["billing"], TIMEOUT).await.expect("the service is running");
    a.leave().await;
    until(&b, |b| b.snapshot().members().len() == 1).await;
    assert_eq!(nodes(&b, "billing"), [""; 0]);
    let error = b.wait_for_services(&["billing", "mail"], Duration::ZERO).await;
    let error = error.expect_err("gone").to_string();
    assert_eq!(error, "no running instance of billing, mail after 0ns");
}

#[tokio::test]
async fn invalid_change_is_rejected_with_details() {
    let a = started("a@h").await;
    let _kept = a.register(Service::new("billing", 8080)).await.expect("a service");
    let again = a.register(Service::new("billing", 8081)).await.expect_err("twice");
    assert_eq!(again.kind(), ErrorKind::AlreadyExists);
    let long: Vec<(String, String)> = (0..5).map(|n| (n.to_string(), "x".repeat(14_000))).collect();
    let error = a.edit_tags(|tags| tags.extend(long)).await.expect_err("too long").to_string();
    assert!(error.contains("would have 70") && error.contains("65536"), "{error}");
    assert_eq!((a.snapshot().local().tags().len(), a.snapshot().services().len()), (0, 1));
}

#[tokio::test]
async fn concurrent_tag_edits_lose_no_update() {
    let a = node("a@h", "127.0.0.1").tag("count", "0").start().await.expect("start the node");
    let mut edits = tokio::task::JoinSet::new();
    for _ in 0..50 {
        let a = a.clone();
        edits.spawn(async move { a.edit_tags(increment).await.expect("a valid tag") });
    }
    edits.join_all().await;
    assert_eq!(a.snapshot().local().tag("count"), Some("50"));
}

#[tokio::test]
async fn tag_edit_builds_on_a_cancelled_one() {
    let a = node("a@h", "127.0.0.1").tag("count", "0").start().await.expect("start the node");
    for _ in 0..10 {
        // Drop the call as soon as it has sent its edit. It may have to wait for its turn first.
        let (edited, has_edited) = tokio::sync::oneshot::channel();
        let cancelled = a.edit_tags(|tags| {
            increment(tags);
            _ = edited.send(());
        });
        tokio::select! {
            biased;
            _ = cancelled => {}
            _ = has_edited => {}
        }
        a.edit_tags(increment).await.expect("a valid tag");
    }
    assert_eq!(a.snapshot().local().tag("count"), Some("20"));
}

fn increment(tags: &mut chisme::Tags) {
    let count: u32 = tags["count"].parse().expect("a number");
    tags.insert("count", &(count + 1).to_string());
}

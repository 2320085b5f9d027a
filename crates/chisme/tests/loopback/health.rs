//! Tests the health and readiness that a node reports.

use std::time::{Duration, Instant};

use chisme::Cluster;
use chisme::internal::ClusterExt;

use super::{TIMEOUT, join, lifelines_opened, node, started, until};

/// Starts a node with the default `down_after`, which also determines how soon the node considers
/// itself isolated.
async fn with_default_timeouts(name: &str) -> Cluster {
    node(name, "127.0.0.1")
        .down_after(Duration::from_secs(4))
        .start()
        .await
        .expect("start the node")
}

#[tokio::test]
async fn refused_or_stopped_node_is_never_ready() {
    let (a, b) = (started("a@h").await, started("b@h").await);
    // Sleep so that the impostor's session is newer than `a`'s; sessions created in the same
    // millisecond are ordered randomly. With an older session, the impostor would be told about the
    // newer one instead of being refused.
    tokio::time::sleep(Duration::from_millis(2)).await;
    let impostor = started("a@h").await;
    assert!(a.readiness().is_ok(), "a node without seeds is the first one");
    join(&b, &a).await;
    assert!(a.readiness().is_ok() && b.readiness().is_ok());
    let seed = b.local_addrs()[0].to_string();
    impostor.connect(&seed).await.expect_err("the name is taken");
    assert!(impostor.connectivity().is_refused);
    assert_eq!(impostor.readiness(), Err(chisme::NotReady::Refused));
    let error = impostor.wait_for_members(1, Duration::ZERO).await.expect_err("it is refused");
    assert!(error.to_string().contains("the name a@h is taken"), "{error}");
    a.leave().await;
    assert_eq!(a.readiness(), Err(chisme::NotReady::Stopped));
}

#[tokio::test]
async fn node_remembers_contact_and_is_not_cut_off_by_a_crash() {
    let (a, b) = (with_default_timeouts("a@h").await, started("b@h").await);
    assert!(!a.state().has_joined());
    assert_eq!(a.diagnostics().await.expect("the node runs").last_heard, None);
    let before = Instant::now();
    join(&b, &a).await;
    b.wait_for_members(2, TIMEOUT).await.expect("they have met");
    assert_eq!((a.members().len(), a.state()), (2, chisme::NodeState::Joined));
    let diagnostics = a.diagnostics().await.expect("the node runs");
    assert!(diagnostics.last_heard.is_some_and(|since| since <= before.elapsed()));
    assert!(diagnostics.counters.values().any(|&count| count > 0));
    // Without ICMP, only an open lifeline reveals the exit. Its TCP handshake takes one round trip,
    // so it is complete once a later ping has been answered.
    lifelines_opened(&a, 1).await;
    a.ping("b@h").await.expect("the peer responds");
    // Crash the only peer. Node `a` knows that the process exited, so it must not report isolation.
    drop(b);
    until(&a, |a| a.snapshot().members().len() == 1).await;
    // Wait as long as it would take `a` to report isolation if its peer had merely gone silent.
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(a.snapshot().departed()[0].state, chisme::MemberState::Down);
    assert_eq!(a.state(), chisme::NodeState::Joined);
}

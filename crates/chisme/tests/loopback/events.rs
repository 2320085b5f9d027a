//! Tests the content and order of the event stream.

use std::assert_matches;

use chisme::{Event, Events, MemberState};
use tokio::time::timeout;

use super::{TIMEOUT, join, started};

/// Returns the next event. Skips suspicions, which a busy machine can cause at any time.
async fn next(events: &mut Events) -> Event {
    loop {
        let event = timeout(TIMEOUT, events.next()).await.expect("in time").expect("the node runs");
        if !matches!(event, Event::Suspect(_) | Event::Busy(_) | Event::Recovered(_)) {
            return event;
        }
    }
}

#[tokio::test]
async fn stream_starts_with_snapshot_then_changes() {
    let (a, b) = (started("a@h").await, started("b@h").await);
    let mut early = a.events();
    assert_matches!(next(&mut early).await, Event::Snapshot(s) if s.members().len() == 1);
    join(&b, &a).await;
    let Event::Up(up) = next(&mut early).await else { panic!("not an Up") };
    assert_eq!((up.name.as_str(), up.state, up.is_local), ("b@h", MemberState::Alive, false));

    // A late subscriber finds the member in its snapshot and gets no `Up` event for it.
    let mut late = a.events();
    assert_matches!(next(&mut late).await, Event::Snapshot(s) if s.members().len() == 2);
    b.leave().await;
    assert_matches!(next(&mut late).await, Event::Left(m) if m.name == "b@h");
    assert_matches!(next(&mut early).await, Event::Left(_));
}

#[tokio::test]
async fn snapshot_changes_before_the_event() {
    let a = started("a@h").await;
    let mut events = a.events();
    next(&mut events).await;
    for round in 0..10 {
        let b = started("b@h").await;
        join(&b, &a).await;
        let Event::Up(m) = next(&mut events).await else { panic!("not an Up") };
        assert!(a.snapshot().member(&m.name).is_some(), "round {round}");
        b.leave().await;
        let Event::Left(m) = next(&mut events).await else { panic!("not a Left") };
        let snapshot = a.snapshot();
        assert!(snapshot.member(&m.name).is_none());
        assert!(
            snapshot.departed().iter().any(|d| d.name == m.name && d.state == MemberState::Left)
        );
    }
}

#[tokio::test]
async fn slow_reader_gets_lagged_then_snapshot() {
    let a = started("a@h").await;
    let mut slow = a.events();
    next(&mut slow).await;
    let b = started("b@h").await;
    join(&b, &a).await;
    // Overflow the idle reader's queue, with one event per tag change.
    for n in 0..1_100 {
        a.edit_tags(|tags| tags.extend([("n", n.to_string())])).await.expect("a valid tag");
    }
    assert_matches!(next(&mut slow).await, Event::Lagged(lost) if lost > 0);
    assert_matches!(next(&mut slow).await, Event::Snapshot(s) if s.members().len() == 2);
}

#[tokio::test]
async fn the_stream_ends_with_the_node() {
    let a = started("a@h").await;
    let mut events = a.events();
    next(&mut events).await;
    a.leave().await;
    assert_matches!(next(&mut events).await, Event::Stopped(chisme::StopReason::Left));
    drop(a);
    assert!(timeout(TIMEOUT, events.next()).await.expect("in time").is_none());
}

#[tokio::test]
async fn late_reader_still_gets_stopped() {
    let (a, b) = (started("a@h").await, started("b@h").await);
    join(&b, &a).await;
    let mut late = a.events();
    assert_matches!(next(&mut late).await, Event::Snapshot(s) if s.members().len() == 2);
    a.leave().await;
    assert_matches!(next(&mut late).await, Event::Stopped(chisme::StopReason::Left));
}

#[tokio::test]
async fn member_that_joins_before_the_first_read_gets_an_up() {
    let (a, b) = (started("a@h").await, started("b@h").await);
    let mut events = a.events();
    join(&b, &a).await;
    assert_matches!(next(&mut events).await, Event::Snapshot(s) if s.members().len() == 1);
    assert_matches!(next(&mut events).await, Event::Up(m) if m.name == "b@h");
}

#[tokio::test]
async fn subscribing_to_a_stopped_node_yields_stopped() {
    let a = started("a@h").await;
    a.stop().await;
    let mut events = a.events();
    assert_matches!(next(&mut events).await, Event::Snapshot(s) if s.members().is_empty());
    assert_matches!(next(&mut events).await, Event::Stopped(chisme::StopReason::Stopped));
    assert!(events.next().await.is_none());
}

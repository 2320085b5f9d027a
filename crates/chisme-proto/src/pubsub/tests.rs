//! Tests of the log and of latest messages. `chisme-sim/tests/protocol/data/pubsub.rs` tests the protocol.

use super::latest::{Latest, Put};
use super::log::Log;
use crate::types::NameHash;
use crate::wire::{MessagePart, MissingRange, Origin};
use crate::{Instant, NodeName, Session};

const fn at(ms: u64) -> Instant {
    Instant::from_nanos(ms * 1_000_000)
}

fn name(text: &str) -> NodeName {
    NodeName::parse(text).expect("valid")
}

fn sent(number: u64, version: u64, len: usize) -> MessagePart {
    let origin = Origin { hash: NameHash::of(&name("a@h")), session: Session::from_u64(7) };
    MessagePart {
        origin,
        number,
        parts_before: 0,
        parts_after: 0,
        version,
        topic: "t".to_owned(),
        data: vec![0; len].into(),
    }
}

fn ranges(all: &[MissingRange]) -> Vec<(u64, u64)> {
    all.iter().map(|range| (range.first, range.last)).collect()
}

#[test]
fn log_names_gaps_and_forgets_old_messages() {
    let mut log = Log::default();
    for number in [2, 3, 6] {
        log.add(sent(number, 0, 10), at(number * 1_000));
    }
    let all = MissingRange { origin: sent(1, 0, 0).origin, first: 1, last: 8 };
    assert_eq!(ranges(&log.missing(&all)), [(1, 1), (4, 5), (7, 8)]);
    log.tidy(at(63_000));
    assert_eq!(ranges(&log.missing(&all)), [(1, 5), (7, 8)]);
}

#[test]
fn log_has_a_limit_of_bytes() {
    let mut log = Log::default();
    for number in 1..=2_000 {
        log.add(sent(number, 0, 999), at(number));
        assert!(!log.usage().is_over());
    }
    let all = MissingRange { origin: sent(1, 0, 0).origin, first: 1, last: 2_000 };
    let [(1, last)] = ranges(&log.missing(&all))[..] else { panic!("not one gap") };
    assert!((900..1_100).contains(&last), "{last}");
}

#[test]
fn higher_version_and_then_higher_name_is_the_latest() {
    let mut latest = Latest::default();
    assert_eq!(latest.put(&name("b@h"), &sent(1, 1, 1)), Put::Latest);
    assert_eq!(latest.put(&name("a@h"), &sent(1, 1, 1)), Put::Outdated);
    assert_eq!(latest.put(&name("b@h"), &sent(1, 1, 1)), Put::Outdated, "the same again");
    assert_eq!(latest.put(&name("c@h"), &sent(1, 1, 1)), Put::Latest);
    assert_eq!(latest.put(&name("a@h"), &sent(2, 2, 1)), Put::Latest);
    assert_eq!(latest.next_version("t"), 3);
}

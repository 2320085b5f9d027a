//! Records: encoding, limits, edits, and fetches with lost or reordered fragments.

use std::collections::BTreeMap;

use proptest::collection::{btree_map, vec};
use proptest::prelude::{Just, Strategy, any, prop_oneof, proptest};

use super::fetch::{
    FETCH_RETRY_INTERVAL, Fetches, InsertOutcome, MAX_FETCHES, MAX_LARGE_FETCHES, StartOutcome,
};
use crate::types::{Id, Index, NameHash};
use crate::wire::{
    FRAGMENT_BYTES, Published, RecordKey, RecordPart, RecordRow, Stamp, fragments,
    record_from_bytes, record_to_bytes,
};
use crate::{
    Instant, MAX_KEY_BYTES, MAX_RECORD_BYTES, MAX_VALUE_BYTES, Record, RecordEdit, RecordError,
    Service, ServiceStatus, Session,
};

fn hash(n: u128) -> NameHash {
    NameHash::from_bytes(n.to_be_bytes())
}

fn member(n: u32) -> Id {
    Id { session: Session::from_u64(1), index: Index::first(n) }
}

const fn stamp(session: u64, version: u64) -> Stamp {
    Stamp { session: Session::from_u64(session), version }
}

fn row(n: u128, stamp: Stamp, len: u16) -> RecordRow {
    RecordRow { key: RecordKey { hash: hash(n), stamp }, len }
}

fn part(row: RecordRow, index: u8, bytes: &[u8]) -> RecordPart {
    RecordPart { row, index, bytes: bytes.into() }
}

const fn at(ms: u64) -> Instant {
    Instant::from_nanos(ms * 1_000_000)
}

fn published(len: usize) -> Published {
    let encoded = (0..len).map(|n| n.to_le_bytes()[0] ^ n.to_le_bytes()[1]).collect();
    Published { stamp: stamp(7, 3), record: Record::nothing(), encoded }
}

fn tag(key: &str, value: &str) -> BTreeMap<String, String> {
    [(key.to_owned(), value.to_owned())].into()
}

fn a_map() -> impl Strategy<Value = BTreeMap<String, String>> {
    btree_map("[a-z0-9_.-]{1,20}", ".{0,40}", 0..6)
}

fn a_record() -> impl Strategy<Value = Record> {
    let status = prop_oneof![
        Just(ServiceStatus::Starting),
        Just(ServiceStatus::Running),
        Just(ServiceStatus::Draining),
        Just(ServiceStatus::Paused),
    ];
    let service = ("[a-z]{1,9}", ".{0,9}", any::<(u16, u16)>(), status, a_map()).prop_map(
        |(name, version, (port, weight), status, metadata)| {
            let service = Service::new(&name, port).version(&version).status(status).weight(weight);
            Service { metadata, ..service }
        },
    );
    (a_map(), vec(service, 0..4)).prop_map(|(tags, services)| {
        services.into_iter().fold(Record::default().with_tags(tags), Record::with_service)
    })
}

proptest! {
    #[test]
    fn encoded_record_reads_back(record in a_record()) {
        assert_eq!(record.check(), Ok(()));
        let bytes = record_to_bytes(&record);
        assert_eq!(bytes.len(), record.encoded_len());
        assert_eq!(record_from_bytes(&bytes), Ok(record));
    }

    #[test]
    fn random_bytes_respect_record_limits(bytes in vec(any::<u8>(), 0..600)) {
        if let Ok(record) = record_from_bytes(&bytes) {
            assert_eq!(record.check(), Ok(()));
            assert!(record.encoded_len() <= bytes.len());
        }
    }

    /// A damaged record is another record or none.
    #[test]
    fn damaged_record_respects_limits(
        record in a_record(),
        damage in vec((any::<usize>(), any::<u8>()), 1..5),
    ) {
        let mut bytes = record_to_bytes(&record);
        for (at, mask) in damage {
            let at = at % bytes.len();
            bytes[at] ^= mask;
        }
        if let Ok(record) = record_from_bytes(&bytes) {
            assert_eq!(record.check(), Ok(()));
        }
    }

    /// Fragments may be lost, reordered or duplicated. After each round the missing ones are requested again.
    #[test]
    fn record_survives_fragment_reordering_and_loss(
        len in 1..=MAX_RECORD_BYTES,
        fates in vec((any::<u32>(), 0_u8..3), 400),
    ) {
        let published = published(len);
        let row = |stamp| row(9, stamp, published.len());
        let mut fetches = Fetches::default();
        let StartOutcome::Request(mut wanted) =
            fetches.begin(row(published.stamp), member(1), true, at(0))
        else {
            panic!("there is room");
        };
        let mut fates = fates.into_iter().cycle();
        let mut whole = None;
        for round in 1.. {
            assert!(round < 100, "it never ends");
            let requested_at = (0..fragments(published.len())).filter(|n| wanted.missing >> n & 1 == 1);
            let mut coming: Vec<(u32, u8)> = Vec::new();
            for index in requested_at {
                let (order, copies) = fates.next().expect("a cycle");
                coming.extend((0..copies).map(|copy| (order.wrapping_mul(copy.into()), index)));
            }
            coming.sort_unstable();
            for (_, index) in coming {
                let bytes = published.fragment(index).expect("it was asked for");
                // Fragments that are too short or of another version are ignored.
                let wrong = &bytes[..bytes.len() - 1];
                let now = at(1_000 * round);
                let wrong = part(row(published.stamp), index, wrong);
                assert_eq!(fetches.put(&wrong, now), InsertOutcome::Useless);
                let older = part(row(stamp(7, 2)), index, bytes);
                assert_eq!(fetches.put(&older, now), InsertOutcome::Useless);
                match fetches.put(&part(row(published.stamp), index, bytes), now) {
                    InsertOutcome::Whole { bytes, spread } => {
                        assert!(spread);
                        whole = Some(bytes);
                    }
                    InsertOutcome::Taken | InsertOutcome::Useless => {}
                }
            }
            if whole.is_some() {
                break;
            }
            let (again, given_up) = fetches.overdue(at(1_000 * round) + FETCH_RETRY_INTERVAL);
            if given_up > 0 {
                // All fragments were lost eight times in a row.
                return Ok(());
            }
            wanted = again[0].1;
        }
        assert_eq!(whole.as_deref(), Some(&*published.encoded));
        assert!(fetches.is_empty());
    }
}

#[test]
fn fragments_cover_the_whole_record() {
    for len in [0, 1, FRAGMENT_BYTES, FRAGMENT_BYTES + 1, MAX_RECORD_BYTES] {
        let published = published(len);
        let pieces = fragments(published.len());
        let whole: Vec<u8> =
            (0..pieces).flat_map(|n| published.fragment(n).expect("within").to_vec()).collect();
        assert_eq!(*whole, *published.encoded);
        assert_eq!(published.fragment(pieces), None);
    }
    // A request has 32 bits for fragments.
    assert_eq!(fragments(u16::try_from(MAX_RECORD_BYTES).expect("fits")), 22);
}

#[test]
fn fetch_alternates_sources_and_gives_up() {
    let mut fetches = Fetches::default();
    let begin = |fetches: &mut Fetches, from| {
        fetches.begin(row(9, stamp(1, 1), 900), member(from), false, at(0))
    };
    assert!(
        matches!(begin(&mut fetches, 1), StartOutcome::Request(wanted) if wanted.missing == 0b11)
    );
    assert_eq!(begin(&mut fetches, 2), StartOutcome::InFlight);
    assert_eq!(fetches.overdue(at(199)), (vec![], 0), "not yet");
    let mut requested_at = Vec::new();
    for round in 1.. {
        let (again, given_up) = fetches.overdue(at(200 * round));
        if given_up == 1 {
            break;
        }
        requested_at.push(again[0].0.index.place());
    }
    assert_eq!(requested_at, [2, 1, 2, 1, 2, 1, 2]);
    assert!(fetches.is_empty());
}

#[test]
fn newer_version_replaces_a_running_fetch() {
    let mut fetches = Fetches::default();
    let (old, new) = (published(900), published(900).encoded);
    fetches.begin(row(9, stamp(1, 1), 900), member(1), false, at(0));
    assert!(matches!(
        fetches.begin(row(9, stamp(1, 2), 900), member(1), false, at(0)),
        StartOutcome::Request(_)
    ));
    assert_eq!(
        fetches.begin(row(9, stamp(1, 1), 900), member(1), false, at(0)),
        StartOutcome::InFlight,
        "an older one is no offers"
    );
    let first = old.fragment(0).expect("there");
    let first = part(row(9, stamp(1, 1), 900), 0, first);
    assert_eq!(fetches.put(&first, at(0)), InsertOutcome::Useless);
    let first = part(row(9, stamp(1, 2), 900), 0, &new[..FRAGMENT_BYTES]);
    assert_eq!(fetches.put(&first, at(0)), InsertOutcome::Taken);
}

#[test]
fn concurrent_fetches_are_limited() {
    let mut fetches = Fetches::default();
    let mut requested_at = |n: usize, len| {
        let begun = fetches.begin(row(n as u128, stamp(1, 1), len), member(1), false, at(0));
        matches!(begun, StartOutcome::Request(_))
    };
    assert_eq!((0..100).filter(|&n| requested_at(n, 16_000)).count(), MAX_LARGE_FETCHES);
    assert_eq!(
        (100..500).filter(|&n| requested_at(n, 10)).count(),
        MAX_FETCHES - MAX_LARGE_FETCHES
    );
}

#[test]
fn limit_errors_name_the_cause() {
    let check = |record: Record| record.check().expect_err("too much").to_string();
    let tags = |map| Record::default().with_tags(map);
    let service = |service: Service| Record::default().with_service(service);
    let long = "k".repeat(MAX_KEY_BYTES + 1);
    assert!(check(tags(tag("", "x"))).contains("a tag may not be empty"));
    assert!(check(tags(tag(&long, "x"))).contains("128 bytes, this one has 129"));
    assert!(check(tags(tag("a=b", "x"))).contains("\"a=b\" is no tag: '='"));
    let value = "v".repeat(MAX_VALUE_BYTES + 1);
    assert!(check(tags(tag("a", &value))).contains("a value may have 4096 bytes"));
    assert!(
        check(service(Service::new("b c", 1))).contains("\"b c\" is no name of a service: ' '")
    );
    let version = Service::new("b", 1).version(&"1".repeat(129));
    assert!(check(service(version)).contains("version of a service"));
    assert!(check(service(Service::new("b", 1).metadata("x\n", ""))).contains("metadata key"));

    let many = (0..5).map(|n| (n.to_string(), "v".repeat(4_000))).collect();
    let error = Record::default().edited(RecordEdit::SetTags(many)).expect_err("too long");
    assert!(matches!(error, RecordError::TooLarge { bytes } if bytes > 20_000), "{error}");
    assert!(error.to_string().contains(&MAX_RECORD_BYTES.to_string()));
}

#[test]
fn edits_change_only_named_entries() {
    let record = Record::default().with_tags(tag("a", "1"));
    let edited = |edit| record.edited(edit);
    assert_eq!(edited(RecordEdit::MergeTags(tag("b", "2"))).expect("fine").tags.len(), 2);
    assert_eq!(edited(RecordEdit::SetTags(tag("b", "2"))).expect("fine").tags, tag("b", "2"));
    let gone = edited(RecordEdit::RemoveTags(vec!["a".to_owned(), "z".to_owned()]));
    assert!(gone.expect("fine").is_empty());
    let with = edited(RecordEdit::Register(Service::new("b", 1))).expect("fine");
    let again = RecordEdit::Register(Service::new("b", 2));
    assert_eq!(with.edited(again), Err(RecordError::AlreadyRegistered("b".to_owned())));
    let put = with.edited(RecordEdit::Put(Service::new("b", 2))).expect("fine");
    assert_eq!((put.services["b"].port, put.tags.len()), (2, 1));
    let status = RecordEdit::SetStatus { name: "b".to_owned(), status: ServiceStatus::Paused };
    assert_eq!(
        put.edited(status.clone()).expect("fine").services["b"].status,
        ServiceStatus::Paused
    );
    assert_eq!(record.edited(status), Err(RecordError::NotRegistered("b".to_owned())));
    assert_eq!(put.edited(RecordEdit::Deregister("b".to_owned())), Ok(record.clone()));
    assert!("up".parse::<ServiceStatus>().is_err());
}

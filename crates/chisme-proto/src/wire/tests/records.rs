//! Records: encoding, limits and edits.

use std::assert_matches;
use std::collections::BTreeMap;

use proptest::collection::{btree_map, vec};
use proptest::prelude::{Just, Strategy, any, prop_oneof, proptest};

use super::read_record;
use crate::wire::record_to_bytes;
use crate::{
    MAX_KEY_BYTES, MAX_RECORD_BYTES, Record, RecordEdit, RecordError, Service, ServiceStatus, Tags,
};

fn tag(key: &str, value: &str) -> BTreeMap<String, String> {
    [(key.to_owned(), value.to_owned())].into()
}

fn a_map() -> impl Strategy<Value = Tags> {
    btree_map("[a-z0-9_.-]{1,20}", ".{0,40}", 0..6).prop_map(|map| Tags::from(&map))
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
            let service = Service::new(&name, port)
                .with_version(&version)
                .with_status(status)
                .with_weight(weight);
            Service { metadata, ..service }
        },
    );
    (a_map(), vec(service, 0..4)).prop_map(|(tags, services)| {
        services.into_iter().fold(Record::default().with_tags(tags), Record::with_service)
    })
}

proptest! {
    #[test]
    fn encoded_record_round_trips(record in a_record()) {
        assert_eq!(record.check(), Ok(()));
        let bytes = record_to_bytes(&record, None);
        // Three bytes say that there is no maintenance, no candidacy and no address.
        assert_eq!(bytes.len(), record.encoded_len() + 3);
        assert_eq!(read_record(&bytes), Ok(record));
    }

    #[test]
    fn random_bytes_respect_record_limits(bytes in vec(any::<u8>(), 0..600)) {
        if let Ok(record) = read_record(&bytes) {
            assert_eq!(record.check(), Ok(()));
            assert!(record.encoded_len() <= bytes.len());
        }
    }

    /// A corrupted record either fails to decode or decodes to a valid record.
    #[test]
    fn damaged_record_respects_limits(
        record in a_record(),
        damage in vec((any::<usize>(), any::<u8>()), 1..5),
    ) {
        let mut bytes = record_to_bytes(&record, None);
        for (at, mask) in damage {
            let at = at % bytes.len();
            bytes[at] ^= mask;
        }
        if let Ok(record) = read_record(&bytes) {
            assert_eq!(record.check(), Ok(()));
        }
    }
}

#[test]
fn limit_errors_name_the_cause() {
    let check = |record: Record| record.check().expect_err("too much").to_string();
    let tags = |map| Record::default().with_tags(Tags::from(&map));
    let service = |service: Service| Record::default().with_service(service);
    let long = "k".repeat(MAX_KEY_BYTES + 1);
    assert!(check(tags(tag("", "x"))).contains("a tag must not be empty"));
    assert!(check(tags(tag(&long, "x"))).contains("128 bytes, but has 129"));
    assert!(check(tags(tag("a=b", "x"))).contains("\"a=b\" is not a valid tag: '='"));
    assert!(
        check(service(Service::new("b c", 1))).contains("\"b c\" is not a valid service name: ' '")
    );
    let version = Service::new("b", 1).with_version(&"1".repeat(129));
    assert!(check(service(version)).contains("version of a service"));
    assert!(check(service(Service::new("b", 1).with_metadata("x\n", ""))).contains("metadata key"));

    let many = (0..5).map(|n| (n.to_string(), "v".repeat(14_000))).collect();
    let error = Record::default().edited(RecordEdit::SetTags(many)).expect_err("too long");
    assert_matches!(error, RecordError::TooLarge { bytes } if bytes > 70_000);
    assert!(error.to_string().contains(&MAX_RECORD_BYTES.to_string()));
}

#[test]
fn one_value_may_use_the_whole_record() {
    // The tag and service counts, the key and the two length prefixes take up 7 bytes.
    let longest = "v".repeat(MAX_RECORD_BYTES - 7);
    let record = Record::default().edited(RecordEdit::SetTags(tag("a", &longest))).expect("fits");
    assert!(read_record(&record_to_bytes(&record, None)) == Ok(record));

    let longer = Record::default().with_tags([("a", longest + "v")].into());
    assert_eq!(longer.check(), Err(RecordError::TooLarge { bytes: MAX_RECORD_BYTES + 1 }));
    assert!(read_record(&record_to_bytes(&longer, None)).is_err());
}

#[test]
fn full_record_keeps_the_flags_of_its_services() {
    let mut record = Record::default();
    for id in 0..3_000 {
        let mut service = Service::new(&format!("{id:04}"), 80);
        service.agent.outlives_node = true;
        service.agent.is_unchecked = true;
        record.services.insert(service);
    }
    let padding = "v".repeat(MAX_RECORD_BYTES - record.encoded_len() - 5);
    record.tags.insert("a", &padding);
    assert_eq!(record.encoded_len(), MAX_RECORD_BYTES);
    assert!(read_record(&record_to_bytes(&record, None)) == Ok(record), "it is another");
}

#[test]
fn edits_change_only_named_entries() {
    let record = Record::default().with_tags([("a", "1")].into());
    let edited = |edit| record.edited(edit);
    assert_eq!(edited(RecordEdit::MergeTags(tag("b", "2"))).expect("valid").tags.len(), 2);
    assert_eq!(
        edited(RecordEdit::SetTags(tag("b", "2"))).expect("valid").tags.to_map(),
        tag("b", "2")
    );
    let gone = edited(RecordEdit::RemoveTags(vec!["a".to_owned(), "z".to_owned()]));
    assert!(gone.expect("valid").is_empty());
    let with = edited(RecordEdit::Register(Service::new("b", 1))).expect("valid");
    let again = RecordEdit::Register(Service::new("b", 2));
    assert_eq!(with.edited(again), Err(RecordError::AlreadyRegistered("b".to_owned())));
    let put = with.edited(RecordEdit::Put(Service::new("b", 2))).expect("valid");
    assert_eq!((put.services["b"].port, put.tags.len()), (2, 1));
    let status = RecordEdit::SetStatus { name: "b".to_owned(), status: ServiceStatus::Paused };
    assert_eq!(
        put.edited(status.clone()).expect("valid").services["b"].status,
        ServiceStatus::Paused
    );
    assert_eq!(record.edited(status), Err(RecordError::NotRegistered("b".to_owned())));
    assert_eq!(put.edited(RecordEdit::Deregister("b".to_owned())), Ok(record.clone()));
    assert!("up".parse::<ServiceStatus>().is_err());
}

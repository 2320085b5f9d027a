//! Golden vectors of records, messages and Transfer bodies, in `golden_transfer.txt`.

use super::golden::{check, check_body_in, hex, sender};
use super::read_record;
use crate::types::{MAX_PUBLISHED_BYTES, NameHash};
use crate::wire::envelope::{self, HEADER_LEN, MAX_BODY, MAX_DATAGRAM, MIN_DATAGRAM};
use crate::wire::{
    Body, Checkpoint, ContentId, Fragment, FragmentSet, Item, Kind, Origin, Request, apply_delta,
    delta_between, message_from_bytes, message_to_bytes, parse, record_to_bytes,
};
use crate::{
    AgentDetails, Location, MAX_MESSAGE_BYTES, MAX_NAME_LEN, NodeAddresses, Record, Service,
    ServiceStatus, Session,
};

const FIXTURE: &str = include_str!("golden_transfer.txt");

fn origin() -> Origin {
    Origin { hash: NameHash::of(&sender().name), session: Session::from_u64(0x5152_5354_5556_5758) }
}

fn check_items(name: &str, items: Vec<Item>) {
    check_body_in(FIXTURE, name, &sender(), &Body::Transfer(items));
}

fn is_valid(items: Vec<Item>) -> bool {
    let mut datagram = envelope::start();
    Body::Transfer(items).append_to(&sender(), &mut datagram);
    parse(Kind::Transfer, &datagram[HEADER_LEN..]).is_ok()
}

#[test]
fn record_content() {
    let tags = [("zone", "eu-1")].into();
    let billing = Service::new("billing", 8080)
        .with_id("b-1")
        .with_address("db")
        .with_tag("v")
        .with_version("2.3")
        .with_status(ServiceStatus::Draining)
        .with_weight(7)
        .with_metadata("proto", "grpc");
    let record = Record::default().with_tags(tags).with_service(billing);
    let bytes = record_to_bytes(&record, None);
    check(FIXTURE, "content", &hex(&bytes));
    assert_eq!(read_record(&bytes), Ok(record.clone()));
    // A later release may append fields, and may add a status, which is read as Paused.
    let mut longer = bytes.clone();
    longer.extend([0, 9]);
    assert_eq!(read_record(&longer), Ok(record));
    let status = bytes.windows(2).position(|pair| pair == [2, 7]).expect("draining, weight 7");
    longer[status] = 200;
    let read = read_record(&longer).expect("a record");
    assert_eq!(read.services["b-1"].status, ServiceStatus::Paused);
}

#[test]
fn record_of_an_agent() {
    let mut lines = Vec::new();
    for agent in [
        AgentDetails { outlives_node: true, ..AgentDetails::default() },
        AgentDetails { is_unchecked: true, ..AgentDetails::default() },
        AgentDetails { is_slow: true, ..AgentDetails::default() },
        AgentDetails { reason: Some("HTTP status 500".into()), ..AgentDetails::default() },
        AgentDetails { extension: [1, 2, 3].into(), ..AgentDetails::default() },
    ] {
        lines.push(round_trip(Record::default().with_service(Service { agent, ..web() })));
    }
    check(FIXTURE, "content: each detail of an agent", &lines.join("\n"));

    let maintenance = Record { maintenance: Some("disk".to_owned()), ..Record::default() };
    check(FIXTURE, "content: maintenance", &round_trip(maintenance));
}

#[test]
fn service_locations() {
    let mut lines = Vec::new();
    for &addresses in NodeAddresses::ALL {
        let service = Service { location: Location::Node(addresses), ..web() };
        lines.push(round_trip(Record::default().with_service(service)));
    }
    check(FIXTURE, "content: each choice of the node's addresses", &lines.join("\n"));
}

#[test]
fn wildcard_is_not_read_as_an_address_of_its_own() {
    let service = Service { location: Location::Own("0.0.0.0".to_owned()), ..web() };
    let read = read_record(&record_to_bytes(&Record::default().with_service(service), None));
    let location = &read.expect("a record").services["web"].location;
    assert_eq!(*location, Location::Node(NodeAddresses::Ipv4));
}

#[test]
fn later_release_can_add_a_field_and_a_flag_to_a_service() {
    let record = Record::default().with_service(web()).with_service(web().with_id("web-2"));
    let mut bytes = record_to_bytes(&record, None);
    // The first service's length follows the counts of tags and services. The service ends with its
    // flags.
    let end = 3 + usize::from(bytes[2]);
    bytes[end - 1] |= 0x40;
    bytes.splice(end..end, [7, 7]);
    bytes[2] += 2;
    assert_eq!(read_record(&bytes), Ok(record));
}

fn web() -> Service {
    Service::new("web", 80)
}

/// Checks that a record is read as it was written, and returns its bytes as hexadecimal digits.
fn round_trip(record: Record) -> String {
    let bytes = record_to_bytes(&record, None);
    assert_eq!(read_record(&bytes), Ok(record));
    hex(&bytes)
}

#[test]
fn service_statuses() {
    let mut lines = Vec::new();
    for &status in ServiceStatus::ALL {
        lines.push(round_trip(Record::default().with_service(web().with_status(status))));
    }
    check(FIXTURE, "content: each service status", &lines.join("\n"));
}

#[test]
fn delta_content() {
    let old = b"thirty-two bytes that are kept: old";
    let new = b"thirty-two bytes that are kept: new";
    let delta = delta_between(old, new);
    check(FIXTURE, "delta content", &hex(&delta));
    assert_eq!(apply_delta(old, &delta), Ok(new.to_vec()));
    check_items("transfer: delta", Item::broadcast_of(ContentId::delta(origin(), 2), &delta));
}

#[test]
fn message_content() {
    let bytes = message_to_bytes("cache", &[1, 2, 3]);
    check(FIXTURE, "message content", &hex(&bytes));
    assert_eq!(message_from_bytes(&bytes), Ok(("cache", &[1, 2, 3][..])));
    for malformed in [&[][..], &[0, 1], &[2, b'a'], &[1, 0xff], &[129; 200]] {
        assert!(message_from_bytes(malformed).is_err(), "{malformed:?}");
    }
}

#[test]
fn items() {
    let message = ContentId::message(origin(), 1);
    check_items(
        "transfer: new",
        Item::broadcast_of(message, &message_to_bytes("cache", &[1, 2, 3])),
    );
    let record = ContentId::record(origin(), 300);
    let last = Fragment::all(record, &[7; 275]).last().expect("the record has two fragments");
    check_items("transfer: requested", vec![Item::Requested(last)]);
    let request = Request { id: record, received: FragmentSet(vec![0b101, 1]), limit: 64 };
    check_items("transfer: request and ack", vec![Item::Request(request), Item::Ack(300)]);
    let checkpoint = Checkpoint { name: sender().name, session: origin().session, number: 7 };
    check_items("transfer: checkpoint", vec![Item::Checkpoint(checkpoint)]);
}

#[test]
fn content_of_more_than_three_fragments_is_offered() {
    let id = ContentId::message(origin(), 1);
    for (len, items) in [(1, 1), (272, 1), (273, 2), (816, 3)] {
        assert_eq!(Item::offer_if_long(id, &vec![0; len]).len(), items, "{len} bytes");
    }
    check_items("transfer: offer", Item::offer_if_long(id, &[0; 817]));
}

fn first_fragment(id: ContentId, len: usize) -> Vec<Item> {
    Fragment::all(id, &vec![0; len]).take(1).map(Item::Requested).collect()
}

#[test]
fn content_beyond_its_limit_is_malformed() {
    let limits = [
        (ContentId::record(origin(), 1), MAX_PUBLISHED_BYTES),
        (ContentId::delta(origin(), 2), MAX_PUBLISHED_BYTES),
        (ContentId::message(origin(), 1), MAX_MESSAGE_BYTES + 1),
    ];
    for (id, limit) in limits {
        assert!(is_valid(first_fragment(id, limit)));
        assert!(!is_valid(first_fragment(id, limit + 1)));
    }
}

#[test]
fn inconsistent_fragment_is_malformed() {
    let id = ContentId::message(origin(), 1);
    for (id, len, index, bytes) in [
        (id, 0, 0, 0),
        (id, 272, 1, 0),
        (id, 300, 0, 271),
        (id, 300, 1, 29),
        (ContentId { number: 0, ..id }, 1, 0, 1),
        (ContentId { number: 1 << 62, ..id }, 1, 0, 1),
    ] {
        let fragment = Fragment { id, len, index, bytes: vec![0; bytes].into() };
        assert!(!is_valid(vec![Item::New(fragment.clone())]), "{fragment:?}");
    }
}

#[test]
fn longest_fragment_fits_the_shortest_datagram() {
    let mut sender = sender();
    sender.name = format!("{}@h", "n".repeat(MAX_NAME_LEN - 2)).parse().expect("valid");
    sender.endpoints.set("[2001:db8::7]:4747".parse().expect("valid"));
    sender.incarnation = u16::MAX;
    let id = ContentId::record(origin(), (1 << 62) - 1);
    let items = vec![Item::Requested(Fragment::of(id, &vec![0; MAX_PUBLISHED_BYTES], 270))];
    let mut sections = Vec::new();
    Body::Transfer(items).append_to(&sender, &mut sections);
    assert!(sections.len() + MAX_DATAGRAM - MAX_BODY <= MIN_DATAGRAM);
}

#[test]
fn record_with_many_tags_round_trips() {
    let tags = (0..10_000).map(|n| (format!("{n:x}"), String::new())).collect();
    let record = Record::default().with_tags(tags);
    assert_eq!(record.check(), Ok(()));
    assert!(read_record(&record_to_bytes(&record, None)) == Ok(record), "it is another");
}

//! Golden vectors of Record bodies, in `golden_records.txt`.

use super::golden::{check, check_body_in, hex, sender};
use crate::types::NameHash;
use crate::wire::{
    Body, Kind, RecordBody, RecordKey, RecordPart, RecordRequest, RecordRow, Stamp, parse,
    record_from_bytes, record_to_bytes,
};
use crate::{Record, Service, ServiceStatus, Session};

const FIXTURE: &str = include_str!("golden_records.txt");

fn row(first: u8, version: u64, len: u16) -> RecordRow {
    let mut hash = [0x77; 16];
    hash[0] = first;
    let stamp = Stamp { session: Session::from_u64(0x5152_5354_5556_5758), version };
    RecordRow { key: RecordKey { hash: NameHash::from_bytes(hash), stamp }, len }
}

fn check_body(name: &str, body: RecordBody) {
    check_body_in(FIXTURE, name, &sender(), &Body::Record(body));
}

#[test]
fn record_content() {
    let tags = [("zone".to_owned(), "eu-1".to_owned())].into();
    let billing = Service::new("billing", 8080)
        .version("2.3")
        .status(ServiceStatus::Draining)
        .weight(7)
        .metadata("proto", "grpc");
    let record = Record::default().with_tags(tags).with_service(billing);
    let bytes = record_to_bytes(&record);
    check(FIXTURE, "content", &hex(&bytes));
    assert_eq!(record_from_bytes(&bytes), Ok(record.clone()));
    // Later versions may append fields. An unknown status is read as Paused.
    let mut longer = bytes.clone();
    longer.push(9);
    assert_eq!(record_from_bytes(&longer), Ok(record));
    let status = bytes.iter().rposition(|&byte| byte == 2).expect("draining");
    longer[status] = 200;
    let read = record_from_bytes(&longer).expect("a record");
    assert_eq!(read.services["billing"].status, ServiceStatus::Paused);
}

#[test]
fn parts() {
    let parts = vec![RecordPart { row: row(1, 300, 3), index: 0, bytes: [1, 2, 3].into() }];
    check_body("record: parts", RecordBody { parts, ..RecordBody::default() });
}

#[test]
fn offers_and_requests() {
    let offers = vec![row(1, 2, 16_000)];
    let requests = vec![RecordRequest { key: row(2, 1, 0).key, missing: 0x1f_ffff }];
    check_body(
        "record: offers and questions",
        RecordBody { offers, requests, ..RecordBody::default() },
    );
}

#[test]
fn inconsistent_numbers_are_malformed() {
    let bad = [
        RecordBody {
            parts: (vec![RecordPart { row: row(1, 1, 16_385), index: 0, bytes: [].into() }]),
            ..RecordBody::default()
        },
        RecordBody {
            parts: (vec![RecordPart { row: row(1, 1, 768), index: 1, bytes: [].into() }]),
            ..RecordBody::default()
        },
        RecordBody { offers: (vec![row(1, 1, u16::MAX)]), ..RecordBody::default() },
    ];
    for body in bad {
        let mut datagram = crate::wire::envelope::start();
        Body::Record(body).append_to(&sender(), &mut datagram);
        assert!(parse(Kind::Record, &datagram[30..]).is_err());
    }
}

/// A full datagram is accepted, even if its content needs more space in memory.
#[test]
fn datagram_of_small_parts_is_read() {
    let part = |n| RecordPart { row: row(n, 1, 1), index: 0, bytes: [n].into() };
    let parts = (0..38).map(part).collect();
    let mut datagram = crate::wire::envelope::start();
    let body = Body::Record(RecordBody { parts, ..RecordBody::default() });
    body.append_to(&sender(), &mut datagram);
    assert!((1_100..=1_216).contains(&datagram.len()), "{}", datagram.len());
    assert_eq!(parse(Kind::Record, &datagram[30..]).expect("well formed").body, body);
}

#[test]
fn record_of_many_tags_is_read() {
    let tags = (0..2_500).map(|n| (format!("{n:x}"), String::new())).collect();
    let record = Record::default().with_tags(tags);
    assert_eq!(record.check(), Ok(()));
    assert!(record_from_bytes(&record_to_bytes(&record)) == Ok(record), "it is another");
}

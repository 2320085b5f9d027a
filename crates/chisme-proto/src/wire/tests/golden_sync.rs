//! Golden vectors of Sync bodies, in `golden_sync.txt`.

use super::fuzz_sync::written;
use super::golden::{addr, check, check_body_in, hex, sender};
use crate::types::{BucketBits, BucketSet, Digests, NameHash, Progress, Status};
use crate::wire::envelope::HEADER_LEN;
use crate::wire::{
    Body, Kind, SyncBody, SyncPage, SyncRow, Update, attach_digest, attach_revoked, parse,
};
use crate::{Endpoints, KeyId, MemberState, NodeName, Session};

const FIXTURE: &str = include_str!("golden_sync.txt");

fn check_body(name: &str, body: SyncBody) {
    check_body_in(FIXTURE, name, &sender(), &Body::Sync(body));
}

fn row(name: &str, incarnation: u16, state: MemberState) -> SyncRow {
    let update = Update::new(
        NodeName::parse(name).expect("valid"),
        Session::from_u64(0x5152_5354_5556_5758),
        Endpoints::one(addr("10.0.0.2:4747")),
        Status::new(state, incarnation),
    );
    SyncRow { update, progress: Progress::default() }
}

#[test]
fn digest() {
    check_body("sync: digest", SyncBody::Digest(0x0102_0304_0506_0708));
}

#[test]
fn probe_carries_digest() {
    let mut datagram = crate::wire::envelope::start();
    Body::Swim([0, 9][..].into()).append_to(&sender(), &mut datagram);
    let without = datagram.len();
    attach_digest(0x0102_0304_0506_0708, &mut datagram);
    let parsed = parse(Kind::Swim, &datagram[HEADER_LEN..]).expect("well formed");
    assert_eq!((parsed.digest, parsed.unknown_sections), (Some(0x0102_0304_0506_0708), 0));
    check(FIXTURE, "digest on a swim datagram", &hex(&datagram[without..]));
    let without = datagram.len();
    attach_revoked(&[], &mut datagram);
    assert_eq!(datagram.len(), without);
    attach_revoked(&[KeyId(0x8157_f998)], &mut datagram);
    let parsed = parse(Kind::Swim, &datagram[HEADER_LEN..]).expect("well formed");
    assert_eq!((parsed.revoked, parsed.unknown_sections), (vec![KeyId(0x8157_f998)], 0));
    check(FIXTURE, "revoked key on a swim datagram", &hex(&datagram[without..]));
    datagram.resize(1_232 - 16 - 11, 0);
    attach_digest(0x0102_0304_0506_0708, &mut datagram);
    assert_eq!(datagram.len(), 1_232 - 16 - 11, "there is no room for it");
}

#[test]
fn buckets_and_next() {
    for (name, members) in [("sync: digests of 64", 1), ("sync: digests of 512", 10_000)] {
        let digests = one_member().shortened(BucketBits::for_members(members), 0x1234);
        check_body(name, SyncBody::Buckets(Box::new(digests), 1_232));
    }
    let above = NameHash::from_bytes([0xab; 16]);
    let next = SyncBody::Next { buckets: first_and_last(), above, longest: 1_232 };
    check_body("sync: next", next);
}

/// Returns a set containing the first and last of 64 buckets.
fn first_and_last() -> BucketSet {
    BucketSet::from_words(&[1 << 63 | 1]).expect("one word is possible")
}

/// Returns the digests of a table that contains only `n2@host`.
fn one_member() -> Digests {
    let mut digests = Digests::default();
    let hash = NameHash::of(&NodeName::parse("n2@host").expect("valid"));
    digests.add(
        hash,
        Session::from_u64(0x5152_5354_5556_5758),
        Progress { version: 4, checkpoint: 300 },
    );
    digests
}

#[test]
fn page() {
    let page = SyncPage {
        buckets: first_and_last(),
        above: Some(NameHash::from_bytes([1; 16])),
        up_to: NameHash::MAX,
        waits_for_request: false,
        rows: (vec![
            SyncRow {
                progress: Progress { version: 4, checkpoint: 300 },
                ..row("n2@host", 3, MemberState::Alive)
            },
            row("n3@host", 4, MemberState::Left),
        ]),
    };
    check_body("sync: page", SyncBody::Page(page));
}

#[test]
fn query_and_rows() {
    let answer = row("n2@host", 3, MemberState::Left);
    check_body("sync: query", SyncBody::Query { member: answer.update.hash(), longest: 1_232 });
    check_body("sync: rows", SyncBody::Rows(vec![answer.clone()]));
    let page = SyncPage {
        buckets: BucketSet::smallest_with(answer.update.hash()),
        above: None,
        up_to: NameHash::MAX,
        waits_for_request: false,
        rows: vec![answer],
    };
    check_body("sync: query page", SyncBody::QueryPage(page));
}

/// The digest formula is part of the wire protocol.
#[test]
fn member_digest() {
    check(FIXTURE, "member digest", &format!("{:016x}", one_member().all.to_u64()));
}

#[test]
fn name_hash() {
    let hash = NameHash::of(&NodeName::parse("N2@Host.example").expect("valid"));
    check(FIXTURE, "name hash", &hex(&hash.to_bytes()));
}

/// Members share buckets here, so these vectors also pin down how digests are summed.
#[test]
fn buckets_of_many_members() {
    let mut digests = Digests::default();
    for n in 0..100 {
        let hash = NameHash::of(&NodeName::parse(&format!("n{n}@host")).expect("valid"));
        digests.add(hash, Session::from_u64(n + 1), Progress { version: n, checkpoint: 2 * n });
    }
    check(FIXTURE, "digest of 100 members", &format!("{:016x}", digests.all.to_u64()));
    for (name, bits) in [("sync: digests of 128", 1), ("sync: digests of 256", 2)] {
        let short = digests.shortened(BucketBits::from_u8(bits).expect("at most 3"), 0x1234);
        check_body(name, SyncBody::Buckets(Box::new(short), 1_232));
    }
}

#[test]
fn page_with_invalid_row_is_malformed() {
    let mut nowhere = row("n2@host", 0, MemberState::Alive);
    nowhere.update.endpoints = Endpoints::default();
    let too_high = SyncRow {
        progress: Progress { version: 1, checkpoint: 1 << 62 },
        ..row("n2@host", 0, MemberState::Alive)
    };
    for bad in [nowhere, too_high] {
        assert!(parse(Kind::Sync, &page_with(bad.clone())).is_err());
        assert!(parse(Kind::Sync, &written(&SyncBody::Rows(vec![bad]))).is_err());
    }

    let mut datagram = page_with(row("n2@host", 0, MemberState::Left));
    assert!(parse(Kind::Sync, &datagram).is_ok());
    // Four one-byte fields follow the state: the last message number and record version, and the
    // row's version and checkpoint.
    let state = datagram.len() - 5;
    assert_eq!(datagram[state], 4);
    datagram[state] = 5;
    assert!(parse(Kind::Sync, &datagram).is_err(), "Left is the last state");
}

/// Returns the encoded sections of a Sync datagram whose page contains only `row`.
fn page_with(row: SyncRow) -> Vec<u8> {
    let page = SyncPage {
        buckets: first_and_last(),
        above: None,
        up_to: NameHash::default(),
        waits_for_request: false,
        rows: vec![row],
    };
    written(&SyncBody::Page(page))
}

//! Property tests for Sync bodies: no input causes a panic, and encoded bodies round-trip.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::{Strategy, any, prop, prop_oneof, proptest};
use proptest::sample::Index;

use super::fuzz::{SHORT_NAME, a_hash, an_update};
use super::golden::sender;
use crate::types::{BucketBits, BucketSet, Digests, Progress};
use crate::wire::{Body, Kind, SyncBody, SyncPage, SyncRow, parse};

fn a_row() -> impl Strategy<Value = SyncRow> {
    (an_update(SHORT_NAME), 0..1_u64 << 62, 0..1_u64 << 62).prop_map(
        |(update, version, checkpoint)| SyncRow {
            update,
            progress: Progress { version, checkpoint },
        },
    )
}

fn some_buckets() -> impl Strategy<Value = BucketSet> {
    (0..4_u32, vec(any::<u64>(), 8)).prop_map(|(bucket_bits, words)| {
        BucketSet::from_words(&words[..1 << bucket_bits]).expect("a possible number of words")
    })
}

fn a_page() -> impl Strategy<Value = SyncPage> {
    let range = (some_buckets(), option::of(a_hash()), a_hash());
    (any::<bool>(), range, vec(a_row(), 0..6)).prop_map(
        |(waits_for_request, (buckets, above, up_to), rows)| SyncPage {
            buckets,
            above,
            up_to,
            waits_for_request,
            rows,
        },
    )
}

fn a_body() -> impl Strategy<Value = SyncBody> {
    let digests = (0..20_000_usize, any::<(u16, u16)>()).prop_map(|(members, (salt, longest))| {
        let digests = Digests::default().shortened(BucketBits::for_members(members), salt);
        SyncBody::Buckets(Box::new(digests), longest)
    });
    let next = (some_buckets(), a_hash(), any::<u16>())
        .prop_map(|(buckets, above, longest)| SyncBody::Next { buckets, above, longest });
    prop_oneof![
        any::<u64>().prop_map(SyncBody::Digest),
        digests,
        a_page().prop_map(SyncBody::Page),
        a_page().prop_map(SyncBody::QueryPage),
        next,
        vec(a_row(), 0..6).prop_map(SyncBody::Rows),
        (a_hash(), any::<u16>()).prop_map(|(member, longest)| SyncBody::Query { member, longest }),
    ]
}

pub(super) fn written(body: &SyncBody) -> Vec<u8> {
    let mut datagram = Vec::new();
    Body::Sync(body.clone()).append_to(&sender(), &mut datagram);
    datagram
}

proptest! {
    #[test]
    fn sync_bodies_round_trip(body in a_body()) {
        let datagram = written(&body);
        let parsed = parse(Kind::Sync, &datagram).expect("well formed");
        assert_eq!(parsed.body, Body::Sync(body));
        assert_eq!(parsed.unknown_sections, 0);
    }

    #[test]
    fn damaged_sync_bodies_do_not_panic(
        body in a_body(),
        damage in vec((any::<Index>(), any::<u8>()), 1..8),
        cut in prop::option::of(any::<Index>()),
    ) {
        let mut datagram = written(&body);
        for (at, byte) in damage {
            let at = at.index(datagram.len());
            datagram[at] = byte;
        }
        if let Some(cut) = cut {
            datagram.truncate(cut.index(datagram.len()));
        }
        if let Ok(parsed) = parse(Kind::Sync, &datagram)
            && let Body::Sync(body) = parsed.body
        {
            // A corrupted count must not yield more rows than the datagram could hold.
            assert!(body.rows().len() * 21 <= datagram.len());
            assert!(body.rows().iter().all(|row| row.update.is_valid()));
        }
    }
}

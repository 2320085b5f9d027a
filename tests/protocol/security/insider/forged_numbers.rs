//! A faulty member forges record versions and message numbers for `n1`. The cluster must recover
//! within 30 s.

use chisme_proto::{Received, RecordEdit};
use chisme_sim::{SimCluster, few_seeds, secs};
use sha2::{Digest as _, Sha256};

use super::forger::{BODY, Forger, TRANSFER, cluster_with_forger, section};

const NEW: u8 = 0;
const REQUESTED: u8 = 1;
const CHECKPOINT: u8 = 4;
const RECORD: u8 = 0;
const MESSAGE: u8 = 1;
const DELTA: u8 = 2;

fn varint(number: u64) -> Vec<u8> {
    [&[253][..], &number.to_le_bytes()].concat()
}

/// Encodes a Transfer item that holds a single-fragment record, delta or message from `n1`.
fn fragment(item: u8, session: u64, kind: u8, number: u64, content: &[u8]) -> Vec<u8> {
    let len = u8::try_from(content.len()).expect("short");
    let hash = Sha256::digest("n1@sim");
    [
        &[item],
        &hash[..16],
        &session.to_be_bytes(),
        &[kind],
        &varint(number),
        &[len, 0, len],
        content,
    ]
    .concat()
}

fn checkpoint(session: u64, number: u64) -> Vec<u8> {
    [&[CHECKPOINT, 6][..], b"n1@sim", &session.to_be_bytes(), &varint(number)].concat()
}

/// Sends a forged Transfer item to `n2` only, then crashes the faulty member `mad`.
fn forge(cluster: &mut SimCluster, forger: &mut Forger, item: &[u8]) {
    let body = [forger.sender.clone(), section(BODY, &[&[1], item].concat())].concat();
    let forged = forger.seal(TRANSFER, &cluster.session("n2").to_u64().to_be_bytes(), &body);
    cluster.inject(forger.from, "n2", &forged);
    let latency = cluster.network().latency_max;
    cluster.run_for(latency);
    cluster.power_off("mad");
}

#[test]
#[ignore = "slow: a long simulation"]
fn forged_message_number_does_not_block_delivery() {
    const HOUR: u64 = 3_600_000 << 22;
    for seed in few_seeds(1, 5) {
        for attack in 0..5 {
            let (mut cluster, mut forger, _) = cluster_with_forger(seed);
            let session = cluster.session("n1").to_u64();
            let item = match attack {
                0 => fragment(NEW, session, MESSAGE, 2, b"\x01tforged"),
                1 => fragment(NEW, session, MESSAGE, 1 << 19, b"\x01tforged"),
                2 => fragment(NEW, session + HOUR, MESSAGE, 1, b"\x01tforged"),
                3 => checkpoint(session, (1 << 62) - 1),
                _ => checkpoint(session + HOUR, 5),
            };
            forge(&mut cluster, &mut forger, &item);
            for _ in 0..30 {
                cluster.run_for(secs(1));
                cluster.publish("n1", "cache", "steady");
            }
            cluster.publish("n1", "cache", "last");
            cluster.run_for(secs(1));
            cluster.assert_complete();
            // n1 recovers by starting a new session, except in attacks 2 and 4, which do not target
            // its current session.
            let has_new_session = cluster.session("n1").to_u64() != session;
            assert_eq!(
                has_new_session,
                [0, 1, 3].contains(&attack),
                "attack {attack}, seed {seed}"
            );
            for label in cluster.running() {
                let (_, last) =
                    cluster.received_by(&label).last().expect("the node has received something");
                let is_last =
                    matches!(last, Received::Message(message) if message.text() == "last");
                assert!(is_last, "attack {attack}, seed {seed}: {label} has {last:?}");
            }
            cluster.assert_delivered(secs(1));
        }
    }
}

/// Waits 30 s, then checks that a new message from `n1` reaches every node.
fn assert_heard_after_30_s(cluster: &mut SimCluster) {
    cluster.run_for(secs(30));
    cluster.publish("n1", "cache", "real");
    cluster.run_for(secs(5));
    for label in cluster.running() {
        let last = cluster.received_by(&label).last().map(|(_, last)| last);
        let is_real = matches!(last, Some(Received::Message(message)) if message.text() == "real");
        assert!(is_real, "{label} has {last:?}");
    }
}

#[test]
fn number_forged_during_a_partition_does_not_block_delivery() {
    for seed in few_seeds(1, 5) {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        cluster.run_for(secs(10));
        cluster.isolate("n1");
        let item = fragment(NEW, cluster.session("n1").to_u64(), MESSAGE, 1 << 19, b"\x01tforged");
        forge(&mut cluster, &mut forger, &item);
        cluster.run_for(secs(25));
        cluster.heal();
        cluster.expect_complete_within(secs(30));
        assert_heard_after_30_s(&mut cluster);
    }
}

/// The forged message poses as a response to a request, so its receiver does not forward it. It
/// also leaves no gap in the message numbers. As a result, `n1` can only learn of the forgery from
/// the receiver's checkpoint.
#[test]
fn forged_response_does_not_block_delivery() {
    for seed in few_seeds(1, 5) {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        cluster.run_for(secs(10));
        let item = fragment(REQUESTED, cluster.session("n1").to_u64(), MESSAGE, 2, b"\x01tforged");
        forge(&mut cluster, &mut forger, &item);
        assert_heard_after_30_s(&mut cluster);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn forged_record_version_does_not_last() {
    // An encoded record with the tag `port=false` and nothing else.
    const FORGED: &[u8] = b"\x01\x04port\x05false\x00\x00\x00\x00";
    for seed in few_seeds(2, 10) {
        for (item, version) in [(NEW, 2), (NEW, 1 << 61), (REQUESTED, 2), (REQUESTED, 1 << 61)] {
            let (mut cluster, mut forger, _) = cluster_with_forger(seed);
            let tags = [("port".to_owned(), "true".to_owned())].into();
            cluster.edit_record("n1", RecordEdit::SetTags(tags));
            cluster.run_for(secs(40));
            let item = fragment(item, cluster.session("n1").to_u64(), RECORD, version, FORGED);
            forge(&mut cluster, &mut forger, &item);
            assert_eq!(&cluster.known_of("n2", "n1").tags["port"], "false", "the attack works");
            cluster.run_for(secs(30));
            for label in ["n0", "n2", "n3", "n4"] {
                assert_eq!(
                    &cluster.known_of(label, "n1").tags["port"],
                    "true",
                    "{label}, seed {seed}"
                );
            }
        }
    }
}

/// A receiver drops a forged delta that cannot be applied to its copy of the record. If the delta
/// can be applied, the record's author must supersede the forged result with a newer version.
#[test]
fn forged_delta_does_not_last() {
    const FORGED: &[u8] = b"\x01\x04port\x05false\x00\x00\x00\x00";
    let checksum = &Sha256::digest(FORGED)[..8];
    let adds_record = [checksum, b"\x01\x01\x10", FORGED].concat();
    let copies_too_much = [checksum, b"\x01\x00\x00\xfa"].concat();
    for seed in few_seeds(1, 5) {
        for (delta, version) in [(&adds_record, 2), (&adds_record, 3), (&copies_too_much, 2)] {
            let (mut cluster, mut forger, _) = cluster_with_forger(seed);
            let tags = |port: &str| {
                let long = ("long".to_owned(), "x".repeat(100));
                RecordEdit::SetTags([long, ("port".to_owned(), port.to_owned())].into())
            };
            cluster.edit_record("n1", tags("1"));
            cluster.run_for(secs(40));
            let item = fragment(NEW, cluster.session("n1").to_u64(), DELTA, version, delta);
            forge(&mut cluster, &mut forger, &item);
            for port in ["2", "3"] {
                cluster.edit_record("n1", tags(port));
                cluster.run_for(secs(30));
                for label in ["n0", "n2", "n3", "n4"] {
                    let known = cluster.known_of(label, "n1");
                    assert_eq!(&known.tags["port"], port, "{label}, {delta:?}, seed {seed}");
                }
            }
        }
    }
}

/// The forgery reuses a real version number, so the author does not notice it. The author's next
/// delta is then applied to the altered bytes, and the receiver must recover.
#[test]
fn altered_record_is_repaired_by_the_next_change() {
    let (mut cluster, mut forger, _) = cluster_with_forger(1);
    let set =
        |key: &str, value: &str| RecordEdit::MergeTags([(key.to_owned(), value.to_owned())].into());
    cluster.edit_record("n1", set("long", &"x".repeat(100)));
    let altered = [b"\x01\x04long\x64", &[b'y'; 100][..], &[0; 4]].concat();
    let item = fragment(REQUESTED, cluster.session("n1").to_u64(), RECORD, 1, &altered);
    // Deliver the forgery before n1 has broadcast the real version 1.
    forge(&mut cluster, &mut forger, &item);
    cluster.run_for(secs(30));
    assert_eq!(&cluster.known_of("n2", "n1").tags["long"], "y".repeat(100), "the attack works");
    cluster.edit_record("n1", set("short", "1"));
    cluster.run_for(secs(2));
    assert_eq!(cluster.known_of("n2", "n1"), cluster.known_of("n1", "n1"));
}

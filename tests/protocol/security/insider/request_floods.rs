//! A member that has the cookie floods others with anti-entropy and record requests.

use chisme_sim::{SimCluster, millis, secs};
use sha2::{Digest as _, Sha256};

use super::forger::{BODY, DIGEST, Forger, SWIM, TRANSFER, cluster_with_forger, section, sections};

/// Counts the Transfer datagrams that `n0` sent to the forger, starting at index `from` of the
/// recording.
fn transfers_to_forger(cluster: &SimCluster, from: usize, forger: &Forger) -> usize {
    let of_n0 = cluster.address("n0");
    let drawn = cluster.recorded()[from..].iter();
    drawn.filter(|d| d.from == of_n0 && d.to == forger.from && d.bytes[1] == TRANSFER).count()
}

const SYNC: u8 = 0x40;
const ROWS: u8 = 4;

/// Returns a request for ten of the 15 fragments of n4's record.
fn ask_for_n4(cluster: &SimCluster) -> Vec<u8> {
    // The item count (1) and the item kind (2, Request).
    let mut ask = vec![1, 2];
    ask.extend_from_slice(&Sha256::digest("n4@sim")[..16]);
    ask.extend_from_slice(&cluster.session("n4").to_u64().to_be_bytes());
    // The content kind (record), its version, a bitmap of received fragments, and the response
    // limit.
    ask.extend_from_slice(&[0, 2, 1, 0x1f, 64]);
    ask
}

#[test]
fn record_requests_are_rate_limited() {
    let (mut cluster, mut forger, _) = cluster_with_forger(1);
    cluster.freeze("mad");
    let receiver = cluster.session("n0").to_u64().to_be_bytes();
    // Request fragments of n4's large record. Send a single request first, then a burst of 100.
    let ask = ask_for_n4(&cluster);
    let mut flood = |cluster: &mut SimCluster, times: usize| {
        let from = cluster.recorded().len();
        for _ in 0..times {
            let body = [forger.sender.clone(), section(BODY, &ask)].concat();
            let forged = forger.seal(TRANSFER, &receiver, &body);
            cluster.inject(forger.from, "n0", &forged);
        }
        cluster.run_for(millis(10));
        transfers_to_forger(cluster, from, &forger)
    };
    assert_eq!(flood(&mut cluster, 1), 5, "two fragments in each datagram");
    let drawn = flood(&mut cluster, 100);
    assert!((1..=140).contains(&drawn), "{drawn} fragments");
    let limited = cluster.counters("n0").transfers_limited;
    assert!(limited > 70, "{limited} withheld, {drawn} sent");
}

#[test]
fn empty_page_is_answered_with_missing_members() {
    let (mut cluster, mut forger, _) = cluster_with_forger(1);
    cluster.freeze("mad");
    let receiver = cluster.session("n0").to_u64().to_be_bytes();
    let is_answered = |cluster: &mut SimCluster, forger: &mut Forger, buckets: &[u8]| {
        let from = cluster.recorded().len();
        // Encode an empty anti-entropy page that covers all name hashes in `buckets`.
        let page = [&[2], buckets, &[0], &[0xff; 16], &[0, 0]].concat();
        let body = [forger.sender.clone(), section(BODY, &page)].concat();
        let forged = forger.seal(SYNC, &receiver, &body);
        cluster.inject(forger.from, "n0", &forged);
        cluster.run_for(millis(5));
        let mut drawn = cluster.recorded()[from..].iter().filter(|d| d.to == forger.from);
        drawn.any(|d| d.bytes[1] == SYNC && sections(d)[1][3] == ROWS)
    };
    // A bucket bitmap of one 64-bit word, with all bits set.
    let all = [&[1, 253][..], &[0xff; 8]].concat();
    assert!(is_answered(&mut cluster, &mut forger, &all));
    assert!(!is_answered(&mut cluster, &mut forger, &[1, 0]), "the page covers no bucket");
}

#[test]
#[ignore = "slow: a long simulation"]
fn fruitless_syncs_become_rare() {
    let mut comparisons = 0;
    for seed in 0..100 {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        cluster.run_for(secs(15));
        // Freeze the impersonated process. Otherwise its datagrams would trigger new handshakes,
        // because their sequence numbers lag behind the forged ones.
        cluster.freeze("mad");
        let receiver = cluster.session("n0").to_u64().to_be_bytes();
        let before = cluster.counters("n0").sync_comparisons;
        // Send n0 a mismatching digest eight times in two seconds.
        for _ in 0..8 {
            let gossip = [forger.gossip(&cluster, "n0", &[]), section(DIGEST, &[7])].concat();
            let forged = forger.seal(SWIM, &receiver, &[forger.sender.clone(), gossip].concat());
            cluster.inject(forger.from, "n0", &forged);
            cluster.run_for(millis(260));
        }
        comparisons += cluster.counters("n0").sync_comparisons - before;
    }
    // Most of the eight forged digests in a run must not trigger a comparison. The upper bound
    // leaves room for regularly scheduled comparisons.
    assert!((100..=400).contains(&comparisons), "{comparisons} syncs in a hundred runs");
}

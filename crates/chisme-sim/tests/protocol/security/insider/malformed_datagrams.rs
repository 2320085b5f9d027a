//! A faulty member that has the key sends forged datagrams. No node may panic, and the views must converge
//! when the member stops sending.

use super::forger::{BODY, DIGEST, Forger, cluster_with_forger, section, sections};
use chisme_proto::Rejection;
use chisme_sim::{Cluster, Datagram, few_seeds, millis, secs};
use rand::seq::IndexedRandom;
use sha2::{Digest as _, Sha256};

#[test]
fn valid_forged_datagram_is_accepted() {
    let (mut cluster, mut forger, recorded) = cluster_with_forger(1);
    let target = cluster.address("n0");
    let session = cluster.session("n0").to_u64().to_be_bytes();
    let model = recorded.iter().rev().find(|d| d.to == target && d.bytes[14..22] == session);
    let body = [forger.sender.clone(), section(BODY, &[])].concat();
    // Its own datagrams would be taken for replays after the forged one.
    cluster.crash("mad");
    cluster.run_for(millis(20));
    let kind_leaving_ack = 10;
    let before = cluster.counters("n0");
    let forged = forger.seal(kind_leaving_ack, &model.expect("one").bytes[14..22], &body);
    cluster.inject(forger.from, "n0", &forged);
    cluster.run_for(millis(3));
    let after = cluster.counters("n0");
    let rejected = |c: &chisme_proto::Counters| c.rejections().map(|(_, n)| n).sum::<u64>();
    assert_eq!(rejected(&before), rejected(&after), "{after:?}");
    assert!(after.datagrams_accepted > before.datagrams_accepted);
}

#[test]
fn malformed_datagram_is_counted_once() {
    let (mut cluster, mut forger, recorded) = cluster_with_forger(1);
    let target = cluster.address("n0");
    let model = recorded.iter().rev().find(|d| d.to == target && d.bytes[1] == 6).expect("one");
    let mut body = forger.sender.clone();
    body.extend_from_slice(&[BODY, 0, 1, 255]);
    let forged = forger.seal(6, &model.bytes[14..22], &body);
    let counted = |cluster: &Cluster| {
        let c = cluster.counters("n0");
        let rejected = c.rejections().map(|(_, n)| n).sum::<u64>();
        (c.rejected(Rejection::Malformed), c.datagrams_received - c.datagrams_accepted - rejected)
    };
    let (malformed, uncounted) = counted(&cluster);
    cluster.inject(forger.from, "n0", &forged);
    cluster.run_for(millis(3));
    assert_eq!(counted(&cluster), (malformed + 1, uncounted));
}

#[test]
fn views_recover_from_forged_datagrams() {
    for seed in few_seeds(10, 100) {
        let (mut cluster, mut forger, recorded) = cluster_with_forger(seed);
        cluster.crash("mad");
        for round in 0..3_000 {
            // Forged datagrams may stop a node by claiming its name, because members trust each other.
            let running = cluster.running();
            let Some(label) = running.choose(&mut forger.rng).cloned() else { break };
            let (to, session) = (cluster.address(&label), cluster.session(&label));
            let wanted = session.to_u64().to_be_bytes();
            let models: Vec<&Datagram> =
                recorded.iter().filter(|d| d.to == to && d.bytes[14..22] == wanted).collect();
            let Some(&model) = models.choose(&mut forger.rng) else { continue };
            let forged = forger.forge(model);
            cluster.inject(forger.from, &label, &forged);
            if round % 4 == 0 {
                cluster.run_for(millis(25));
            }
        }
        // The last forged datagrams are still in flight, and may add members that never existed.
        cluster.run_for(millis(100));
        let alive = cluster.running();
        cluster.expect_complete_within(secs(300));
        // A forged source may have changed the path of a member. Nodes try its first address again every 200 s.
        cluster.run_for(secs(210));
        let since = cluster.now();
        cluster.run_for(secs(60));
        cluster.assert_complete();
        cluster.assert_quiet(since, &[]);
        assert_eq!(cluster.running(), alive);
    }
}

/// Returns the number of Record datagrams from `n0` to the forger since index `from`.
fn records_drawn(cluster: &Cluster, from: usize, forger: &Forger) -> usize {
    let of_n0 = cluster.address("n0");
    let drawn = cluster.recorded()[from..].iter();
    drawn.filter(|d| d.from == of_n0 && d.to == forger.from && d.bytes[1] == RECORD).count()
}

const SWIM: u8 = 6;
const SYNC: u8 = 0x40;
const RECORD: u8 = 0x60;

/// Returns a request for five of the six fragments of n4's record.
fn ask_for_n4(cluster: &Cluster) -> Vec<u8> {
    // No announcements, no parts, one request.
    let mut ask = vec![0, 0, 1];
    ask.extend_from_slice(&Sha256::digest("n4@sim")[..16]);
    ask.extend_from_slice(&cluster.session("n4").to_u64().to_be_bytes());
    ask.extend_from_slice(&[1, 0x1f]);
    ask
}

#[test]
fn record_requests_are_rate_limited() {
    let (mut cluster, mut forger, _) = cluster_with_forger(1);
    cluster.freeze("mad");
    let receiver = cluster.session("n0").to_u64().to_be_bytes();
    // Request fragments of the large record of n4 once, and then a hundred times at the same time.
    let ask = ask_for_n4(&cluster);
    let mut flood = |cluster: &mut Cluster, times: usize| {
        let from = cluster.recorded().len();
        for _ in 0..times {
            let body = [forger.sender.clone(), section(BODY, &ask)].concat();
            let forged = forger.seal(RECORD, &receiver, &body);
            cluster.inject(forger.from, "n0", &forged);
        }
        cluster.run_for(millis(10));
        records_drawn(cluster, from, &forger)
    };
    assert_eq!(flood(&mut cluster, 1), 5, "five of its six fragments");
    let drawn = flood(&mut cluster, 100);
    assert!((1..=140).contains(&drawn), "{drawn} fragments");
    let limited = cluster.counters("n0").record_fragments_limited;
    assert!(limited > 300, "{limited} withheld, {drawn} sent");
}

#[test]
fn empty_page_is_answered_with_missing_members() {
    let (mut cluster, mut forger, _) = cluster_with_forger(1);
    cluster.freeze("mad");
    let receiver = cluster.session("n0").to_u64().to_be_bytes();
    let is_answered = |cluster: &mut Cluster, forger: &mut Forger, buckets: &[u8]| {
        let from = cluster.recorded().len();
        // An empty page that covers all name hashes in these buckets.
        let page = [&[2], buckets, &[0], &[0xff; 16], &[1, 0, 0]].concat();
        let body = [forger.sender.clone(), section(BODY, &page)].concat();
        let forged = forger.seal(SYNC, &receiver, &body);
        cluster.inject(forger.from, "n0", &forged);
        cluster.run_for(millis(5));
        let mut drawn = cluster.recorded()[from..].iter().filter(|d| d.to == forger.from);
        drawn.any(|d| d.bytes[1] == SYNC && sections(d)[1][3] == 2)
    };
    // One word of 64 bits.
    let all = [&[1, 253][..], &[0xff; 8]].concat();
    assert!(is_answered(&mut cluster, &mut forger, &all));
    assert!(!is_answered(&mut cluster, &mut forger, &[1, 0]), "the page covers no bucket");
}

#[test]
fn fruitless_syncs_become_rare() {
    let mut comparisons = 0;
    for seed in 0..100 {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        cluster.run_for(secs(15));
        let receiver = cluster.session("n0").to_u64().to_be_bytes();
        let before = cluster.counters("n0").sync_comparisons;
        // A peer sends a different digest eight times in two seconds.
        for _ in 0..8 {
            let gossip = [section(BODY, &[6]), section(DIGEST, &[7])].concat();
            let forged = forger.seal(SWIM, &receiver, &[forger.sender.clone(), gossip].concat());
            cluster.inject(forger.from, "n0", &forged);
            cluster.run_for(millis(260));
        }
        comparisons += cluster.counters("n0").sync_comparisons - before;
    }
    // A regular comparison may fall into these two seconds.
    assert!((100..=400).contains(&comparisons), "{comparisons} syncs in a hundred runs");
}

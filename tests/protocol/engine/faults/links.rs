//! Link faults: corrupted, duplicated, replayed and delayed datagrams.

use std::time::Duration;

use chisme_proto::{Counters, Rejection};
use chisme_sim::{SimCluster, millis, secs};

use super::fixtures::{
    MAX_LATENCY, cluster_of, cluster_of_two, growth, received, rejected, replayed,
};

fn accepted(counters: &Counters) -> u64 {
    counters.datagrams_accepted
}

#[test]
fn damaged_datagrams_are_rejected_on_arrival() {
    let kinds = [("corrupt", Rejection::BadTag), ("truncate", Rejection::Malformed)];
    for (seed, (damage, reason)) in (0..6).zip(kinds.into_iter().cycle()) {
        let mut cluster = cluster_of_two(seed);
        let fault =
            format!("link = {{ from = 'node[0]', to = 'node[1]', is = {{ {damage} = 1.0 }} }}");
        cluster.begin_fault(fault.as_str());
        cluster.run_for(MAX_LATENCY);
        let before = cluster.counters("n1");
        cluster.run_for(secs(10));
        let after = cluster.counters("n1");
        assert!(received(&after) > received(&before) + 20, "{damage}: datagrams arrive");
        assert_eq!(accepted(&after), accepted(&before), "{damage}: no datagram is accepted");
        assert!(after.rejected(reason) > 5, "{damage}: {after:?}");
        assert_eq!(rejected(&cluster.counters("n0")), 0, "{damage}: the reverse direction works");
    }
}

#[test]
fn duplicate_datagram_is_accepted_once() {
    let mut cluster = cluster_of_two(12);
    assert_eq!(growth(&mut cluster, "n1", secs(20), replayed), 0);
    cluster.begin_fault("link = { from = 'node[0]', to = 'node[1]', is = { duplicate = 1.0 } }");
    cluster.run_for(MAX_LATENCY);
    let before = cluster.counters("n1");
    cluster.run_for(secs(20));
    let after = cluster.counters("n1");
    let (taken, twice) =
        (accepted(&after) - accepted(&before), replayed(&after) - replayed(&before));
    assert!(
        taken > 20 && taken.abs_diff(twice) <= 2,
        "{taken} accepted, {twice} rejected as replays"
    );
    assert_eq!(replayed(&cluster.counters("n0")), 0, "the reverse direction has no duplicates");
}

#[test]
fn late_replay_arrives_after_its_delay() {
    let mut cluster = cluster_of_two(13);
    cluster.begin_fault(
        "link = { from = 'node[0]', to = 'node[1]', is = { late_replay = { part = 1.0, after = '3s' } } }",
    );
    assert_eq!(growth(&mut cluster, "n1", secs(3), replayed), 0, "no replay before the delay");
    let late = growth(&mut cluster, "n1", secs(10), replayed);
    assert!(late > 10, "{late} replays");
}

#[test]
fn clogged_link_preserves_datagram_order() {
    for seed in 0..5 {
        let same = millis(1);
        let mut cluster =
            SimCluster::builder().nodes(2).latency(same, same).rng_seed(seed).formed();
        let link = "link = { from = 'node[0]', to = 'node[1]', is = { clog = true } }";
        let clog = cluster.begin_fault(link);
        let asked: Vec<_> = (0..5)
            .map(|_| {
                cluster.run_for(millis(40));
                cluster.ping("n0", "n1")
            })
            .collect();
        cluster.run_for(millis(20));
        assert!(cluster.log("n0").ponged.is_empty(), "the link holds all datagrams");
        cluster.end_fault(clog);
        cluster.run_for(MAX_LATENCY);
        let answers = &cluster.log("n0").ponged;
        assert!(answers.iter().all(|(_, rtt)| rtt.is_some()), "{answers:?}");
        let order: Vec<_> = answers.iter().map(|(request, _)| *request).collect();
        assert_eq!(order, asked, "seed {seed}");
    }
}

#[test]
fn released_datagrams_keep_the_link_latency() {
    let slow = "latency = '300ms', duplicate = 1.0";
    let link = |is: &str| format!("link = {{ from = 'node[0]', to = 'node[1]', is = {{ {is} }} }}");
    // Set the latency either in the clog fault itself or in a second fault on the same link.
    for faults in
        [vec![link(&format!("clog = true, {slow}"))], vec![link(slow), link("clog = true")]]
    {
        let mut cluster = cluster_of_two(26);
        cluster.run_for(MAX_LATENCY);
        let ids: Vec<_> = faults.iter().map(|fault| cluster.begin_fault(fault.as_str())).collect();
        cluster.run_for(millis(1_500));
        ids.into_iter().rev().for_each(|id| _ = cluster.end_fault(id));
        assert_eq!(growth(&mut cluster, "n1", millis(299), replayed), 0, "{faults:?}: too early");
        let twice = growth(&mut cluster, "n1", millis(10), replayed);
        assert!(twice > 0, "{faults:?}: no duplicate arrived");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn cluster_survives_release_of_many_datagrams() {
    for seed in 0..10 {
        let same = millis(4);
        let mut cluster =
            SimCluster::builder().nodes(19).latency(same, same).rng_seed(seed).formed();
        let clog = "link = { from = 'third', to = 'half', is = { clog = true } }";
        let clog = cluster.begin_fault(clog);
        cluster.run_for(secs(120));
        assert!(cluster.end_fault(clog) > 2_000, "thousands arrive at the same time");
        cluster.expect_complete_within(secs(60));
    }
}

#[test]
fn swizzle_clogs_and_releases_in_random_order() {
    const STEP: Duration = secs(5);
    let mut as_clogged = 0;
    for seed in 0..5 {
        let mut cluster = cluster_of(8, seed);
        let labels: Vec<String> = (0..8).map(|n| format!("n{n}")).collect();
        cluster.begin_fault("swizzle = { nodes = 'first(4)', step = '5s' }");
        let (mut clogged, mut released) = (Vec::new(), Vec::new());
        for turn in 0..8 {
            cluster.run_for(MAX_LATENCY);
            let all = |cluster: &SimCluster| -> Vec<u64> {
                labels.iter().map(|label| received(&cluster.counters(label))).collect()
            };
            let before = all(&cluster);
            cluster.run_for(STEP - MAX_LATENCY);
            let after = all(&cluster);
            let silent: Vec<usize> = (0..8).filter(|&n| before[n] == after[n]).collect();
            assert_eq!(silent.len(), if turn < 4 { turn + 1 } else { 7 - turn }, "seed {seed}");
            let order = if turn < 4 { &mut clogged } else { &mut released };
            let is_next = |n: &usize| silent.contains(n) == (turn < 4) && !order.contains(n);
            order.extend((0..4).find(is_next));
        }
        assert_eq!((clogged.len(), released.len()), (4, 4), "seed {seed}");
        as_clogged += usize::from(clogged == released);
    }
    assert!(as_clogged <= 2, "released in the same order {as_clogged} times of 5");
}

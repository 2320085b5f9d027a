//! Tests the effect of each injected fault. Other nodes must not be affected.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use chisme_proto::{Counters, Rejection};
use chisme_sim::{Cluster, dissect, keys, millis, secs};

/// Longer than the latency of a network without faults.
const MAX_LATENCY: Duration = millis(5);

/// Longer than the timeout of a ping command.
const PING: Duration = millis(1_500);

/// Forms a cluster of two nodes, so that each receives datagrams only from the other.
fn cluster_of_two(seed: u64) -> Cluster {
    Cluster::builder().nodes(2).seed(seed).formed()
}

fn cluster_of(nodes: usize, seed: u64) -> Cluster {
    Cluster::builder().nodes(nodes).seed(seed).formed()
}

/// Runs for `time` and returns the increase of a counter.
fn growth(
    cluster: &mut Cluster,
    label: &str,
    time: Duration,
    counter: impl Fn(&Counters) -> u64,
) -> u64 {
    let before = counter(&cluster.counters(label));
    cluster.run_for(time);
    counter(&cluster.counters(label)) - before
}

fn received(counters: &Counters) -> u64 {
    counters.datagrams_received
}

fn accepted(counters: &Counters) -> u64 {
    counters.datagrams_accepted
}

fn rejected(counters: &Counters) -> u64 {
    counters.rejections().map(|(_, n)| n).sum()
}

fn replayed(counters: &Counters) -> u64 {
    counters.rejected(Rejection::Replayed)
}

/// Restarts a node and returns how far its wall clock is ahead of the simulated time, in milliseconds. The
/// session of the new process contains its wall clock time.
fn clock_lead(cluster: &mut Cluster, label: &str) -> i64 {
    cluster.restart(label);
    clock_lead_at_start(cluster, label)
}

/// Like [`clock_lead`], for a process that was started just now.
fn clock_lead_at_start(cluster: &Cluster, label: &str) -> i64 {
    let shown = i64::try_from(cluster.session(label).unix_millis()).expect("42 bits");
    shown - i64::try_from(cluster.elapsed().as_millis()).expect("not that long")
}

/// Lets each node ping all others. Returns the nodes that answered, for each node.
fn reached(cluster: &mut Cluster, nodes: usize) -> Vec<Vec<usize>> {
    let label = |node: usize| format!("n{node}");
    let mut asked = Vec::new();
    for from in 0..nodes {
        for to in (0..nodes).filter(|&to| to != from) {
            asked.push((from, to, cluster.ping(&label(from), &label(to))));
        }
    }
    cluster.run_for(PING);
    let mut reached = vec![Vec::new(); nodes];
    for (from, to, request) in asked {
        let ponged = &cluster.log(&label(from)).ponged;
        if ponged.iter().any(|(asked, rtt)| *asked == request && rtt.is_some()) {
            reached[from].push(to);
        }
    }
    reached
}

#[test]
fn clock_drift_stops_with_the_fault() {
    for ppm in [-200_000, 100_000] {
        let mut cluster = cluster_of(3, 1);
        let right = clock_lead(&mut cluster, "n1");
        let fault = format!("clock = {{ nodes = 'node[1]', drift_ppm = {ppm} }}");
        let drift = cluster.begin_fault(fault.as_str());
        cluster.run_for(secs(100));
        assert_eq!(clock_lead(&mut cluster, "n1") - right, ppm / 10, "after 100 s of {ppm} ppm");
        assert_eq!(clock_lead(&mut cluster, "n2"), right, "the clock of another node");
        cluster.end_fault(drift);
        cluster.run_for(secs(100));
        assert_eq!(clock_lead(&mut cluster, "n1") - right, ppm / 10, "100 s after the fault ended");
    }
}

#[test]
fn clock_drift_changes_timer_rate() {
    let mut cluster = cluster_of(3, 2);
    let probes = |cluster: &mut Cluster| growth(cluster, "n1", secs(60), |c| c.probes_sent);
    let drift = cluster.begin_fault("clock = { nodes = 'node[1]', drift_ppm = 1_000_000 }");
    let fast = probes(&mut cluster);
    assert!((118..=122).contains(&fast), "{fast} probes in a minute, twice as fast");
    cluster.end_fault(drift);
    let usual = probes(&mut cluster);
    assert!((58..=62).contains(&usual), "{usual} probes in a minute");
}

#[test]
fn clock_step_outlasts_the_fault() {
    for seconds in [-3_600, 86_400] {
        let mut cluster = cluster_of(3, 3);
        let right = clock_lead(&mut cluster, "n1");
        let fault = format!("clock = {{ nodes = 'node[1]', step_seconds = {seconds} }}");
        let step = cluster.begin_fault(fault.as_str());
        assert_eq!(clock_lead(&mut cluster, "n1") - right, seconds * 1_000);
        cluster.end_fault(step);
        assert_eq!(
            clock_lead(&mut cluster, "n1") - right,
            seconds * 1_000,
            "after the fault ended"
        );
        assert_eq!(clock_lead(&mut cluster, "n2"), right, "the clock of another node");
    }
}

#[test]
fn restart_clock_sets_session_time() {
    for seconds in [-3_600, 60] {
        let mut cluster = cluster_of(3, 4);
        let right = clock_lead(&mut cluster, "n1");
        let fault = format!("restart = {{ nodes = 'node[1]', clock = {seconds} }}");
        cluster.begin_fault(fault.as_str());
        assert_eq!(clock_lead_at_start(&cluster, "n1") - right, seconds * 1_000);
    }
}

#[test]
fn restart_can_use_an_unused_address() {
    let mut cluster = cluster_of(4, 5);
    let before: Vec<SocketAddr> = (0..4).map(|n| cluster.address(&format!("n{n}"))).collect();
    let session = cluster.session("n1");
    cluster.begin_fault("restart = { nodes = 'node[1]' }");
    assert!(cluster.session("n1") != session && cluster.address("n1") == before[1]);
    cluster.begin_fault("restart = { nodes = 'node[1..3]', new_address = true }");
    let after: BTreeSet<SocketAddr> = (1..3).map(|n| cluster.address(&format!("n{n}"))).collect();
    assert_eq!(after.len(), 2, "each node has its own address");
    assert!(before.iter().all(|addr| !after.contains(addr)), "{after:?} is new");
    cluster.expect_complete_within(secs(30));
    let seen = cluster.member("n3", "n1").expect("a member");
    assert!(seen.endpoints.contains(cluster.address("n1")), "{seen:?}");
}

#[test]
fn reuse_address_replaces_the_node() {
    let mut cluster = cluster_of(4, 6);
    let address = cluster.address("n3");
    cluster.begin_fault("reuse_address = 'node[3]'");
    assert!(!cluster.is_running("n3"));
    assert_eq!(cluster.address("x0"), address);
    cluster.expect_view_within(secs(30), "n0", &["n0", "n1", "n2", "x0"]);
}

#[test]
fn duplicate_name_starts_a_second_holder() {
    let mut cluster = cluster_of(4, 7);
    let (address, name) = (cluster.address("n3"), cluster.setup("n3").name.clone());
    let twin = cluster.begin_fault("duplicate_name = 'node[3]'");
    assert_eq!(cluster.setup("x0").name, name);
    assert!(cluster.is_running("x0") && cluster.is_running("n3"));
    assert_ne!(cluster.address("x0"), address, "the second holder runs on another machine");
    cluster.run_for(secs(30));
    cluster.assert_view("n0", &["n0", "n1", "n2", "n3"]);
    cluster.end_fault(twin);
    assert!(!cluster.is_running("x0") && cluster.is_running("n3"));
}

#[test]
fn slow_process_delays_each_datagram() {
    let mut cluster = cluster_of(4, 8);
    let flood = "attack = { nodes = 'node[1]', kind = 'flood', rate = 50 }";
    let slow = cluster.begin_fault("slow = { nodes = 'node[1]', per_datagram = '200ms' }");
    let attack = cluster.begin_fault(flood);
    let read = growth(&mut cluster, "n1", secs(10), received);
    assert!((48..=51).contains(&read), "{read} datagrams in 10 s, each takes 200 ms");
    cluster.end_fault(attack);
    cluster.end_fault(slow);
    let read = growth(&mut cluster, "n1", MAX_LATENCY, received);
    assert!(read > 400, "the buffered datagrams are read at once: {read}");
}

#[test]
fn stalled_process_runs_timers_without_reading() {
    let mut cluster = cluster_of(4, 9);
    let before = cluster.counters("n1");
    let stall = cluster.begin_fault("stall = 'node[1]'");
    cluster.run_for(millis(3_500));
    let after = cluster.counters("n1");
    assert_eq!(after.datagrams_received, before.datagrams_received);
    assert!(after.probes_sent >= before.probes_sent + 3, "the process still probes: {after:?}");
    cluster.end_fault(stall);
    assert!(
        received(&cluster.counters("n1")) > before.datagrams_received + 3,
        "buffered datagrams are read"
    );
    let freezes = cluster.counters("n1").freezes;
    assert_eq!(freezes, before.freezes, "a stall does not count as a pause of the process");
}

#[test]
fn frozen_process_reads_buffered_datagrams_after_thaw() {
    let mut cluster = cluster_of(4, 24);
    let before = cluster.counters("n1");
    let freeze = cluster.begin_fault("freeze = 'node[1]'");
    cluster.run_for(millis(3_500));
    assert_eq!(cluster.counters("n1"), before);
    cluster.end_fault(freeze);
    let after = cluster.counters("n1");
    assert!(received(&after) > received(&before) + 3, "buffered datagrams are read: {after:?}");
    assert_eq!(after.freezes, before.freezes + 1, "a freeze counts as a pause of the process");
}

#[test]
fn kernel_of_a_paused_machine_answers_nobody() {
    let busy = |fault: &str| {
        let mut cluster = cluster_of(4, 28);
        let since = cluster.now();
        cluster.begin_fault(fault);
        cluster.run_for(secs(8));
        cluster.count("busy n1", since)
    };
    assert!(busy("freeze = 'node[1]'") > 0);
    assert_eq!(busy("pause = 'node[1]'"), 0);
}

#[test]
fn small_buffer_drops_excess_until_fault_ends() {
    let mut cluster = cluster_of(4, 25);
    let read_after_a_stall = |cluster: &mut Cluster| {
        let before = received(&cluster.counters("n1"));
        let stall = cluster.begin_fault("stall = 'node[1]'");
        cluster
            .begin_fault("for = '1s'\nattack = { nodes = 'node[1]', kind = 'flood', rate = 50 }");
        cluster.run_for(secs(2));
        cluster.end_fault(stall);
        received(&cluster.counters("n1")) - before
    };
    let small = cluster.begin_fault("small_buffer = { nodes = 'node[1]', datagrams = 3 }");
    assert_eq!(read_after_a_stall(&mut cluster), 3);
    assert!(cluster.end_fault(small) >= 47, "the others are lost");
    let read = read_after_a_stall(&mut cluster);
    assert!(read >= 50, "{read} of 50 and more");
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
        let mut cluster = Cluster::builder().nodes(2).latency(same, same).seed(seed).formed();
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
fn rest_group_contains_all_undrawn_nodes() {
    for seed in 0..5 {
        for cut in ["from = 'rest', to = 'random(2)'", "from = 'random(3)', to = 'rest'"] {
            let mut cluster = cluster_of(5, seed);
            cluster.begin_fault(format!("cut = {{ {cut} }}").as_str());
            // A ping across the one-way cut gets no answer.
            let reached = reached(&mut cluster, 5);
            let mut cliques: Vec<Vec<usize>> = Vec::new();
            for (node, others) in reached.into_iter().enumerate() {
                let mut clique = [others, vec![node]].concat();
                clique.sort_unstable();
                cliques.push(clique);
            }
            cliques.sort_unstable();
            cliques.dedup();
            let sizes: usize = cliques.iter().map(Vec::len).sum();
            assert_eq!((cliques.len(), sizes), (2, 5), "seed {seed}, {cut}: {cliques:?}");
        }
    }
}

#[test]
fn resuming_a_running_process_fails() {
    type Verb = fn(&mut Cluster, &str);
    let verbs: [(Verb, Verb, &str); 2] = [
        (Cluster::freeze, Cluster::thaw, "n1 is not frozen"),
        (Cluster::stall, Cluster::unstall, "n1 is not stalled"),
    ];
    for (stop, resume, message) in verbs {
        let mut cluster = cluster_of_two(27);
        stop(&mut cluster, "n1");
        resume(&mut cluster, "n1");
        let again = AssertUnwindSafe(|| resume(&mut cluster, "n1"));
        let payload = catch_unwind(again).expect_err("the process already runs");
        assert_eq!(payload.downcast_ref::<String>().expect("a text"), message);
    }
}

#[test]
fn released_datagrams_keep_the_link_latency() {
    let slow = "latency = '300ms', duplicate = 1.0";
    let link = |is: &str| format!("link = {{ from = 'node[0]', to = 'node[1]', is = {{ {is} }} }}");
    // The latency belongs to the clogged link itself, or to a second fault on the same link.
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
fn cluster_survives_release_of_many_datagrams() {
    for seed in 0..10 {
        let same = millis(4);
        let mut cluster = Cluster::builder().nodes(19).latency(same, same).seed(seed).formed();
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
            let all = |cluster: &Cluster| -> Vec<u64> {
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

#[test]
fn one_way_cut_keeps_reverse_direction_open() {
    for seed in 0..3 {
        let mut cluster = cluster_of_two(seed);
        cluster.begin_fault("cut = { from = 'node[0]', to = 'rest' }");
        cluster.run_for(MAX_LATENCY);
        let before = ["n0", "n1"].map(|label| received(&cluster.counters(label)));
        cluster.run_for(secs(10));
        let after = ["n0", "n1"].map(|label| received(&cluster.counters(label)));
        assert_eq!(after[1], before[1], "seed {seed}: n1 receives nothing");
        assert!(after[0] > before[0] + 5, "seed {seed}: n0 receives from n1");
    }
}

#[test]
fn only_the_bridge_reaches_both_halves() {
    for seed in 0..3 {
        let mut cluster = cluster_of(7, seed);
        cluster.begin_fault("cut = { bridge = 'node[3]' }");
        let reached = reached(&mut cluster, 7);
        for node in [0, 1, 2] {
            let others: Vec<usize> = (0..4).filter(|&other| other != node).collect();
            assert_eq!(reached[node], others, "seed {seed}, n{node}");
        }
        assert_eq!(reached[3], [0, 1, 2, 4, 5, 6], "seed {seed}, the bridge");
        for node in [4, 5, 6] {
            let others: Vec<usize> = (3..7).filter(|&other| other != node).collect();
            assert_eq!(reached[node], others, "seed {seed}, n{node}");
        }
    }
}

#[test]
fn majorities_consist_of_nearest_ring_neighbors() {
    for (nodes, reach) in [(5, 1), (8, 2), (9, 2)] {
        let mut cluster = cluster_of(nodes, 14);
        cluster.begin_fault("cut = { majorities = true }");
        let reached = reached(&mut cluster, nodes);
        for (node, others) in reached.iter().enumerate() {
            assert!(others.len() + 1 > nodes / 2, "n{node} of {nodes} reaches {others:?}");
            let near = |other: usize| {
                let apart = node.abs_diff(other);
                (1..=reach).contains(&apart.min(nodes - apart))
            };
            let nearest: Vec<usize> = (0..nodes).filter(|&other| near(other)).collect();
            assert_eq!(*others, nearest, "n{node} of {nodes}");
        }
    }
}

#[test]
fn flip_flop_cuts_every_other_period() {
    for ingress in [true, false] {
        let mut cluster = cluster_of_two(15);
        let fault =
            format!("flip_flop = {{ nodes = 'node[1]', period = '4s', ingress = {ingress} }}");
        cluster.begin_fault(fault.as_str());
        for turn in 0..4 {
            cluster.run_for(MAX_LATENCY);
            let before = ["n0", "n1"].map(|label| received(&cluster.counters(label)));
            cluster.run_for(secs(4) - MAX_LATENCY);
            let after = ["n0", "n1"].map(|label| received(&cluster.counters(label)));
            let receives = [0, 1].map(|n| after[n] > before[n]);
            let cut = [ingress, false];
            let expected = if turn % 2 == 0 { cut } else { [true, true] };
            assert_eq!(receives, expected, "turn {turn}, ingress = {ingress}");
        }
    }
}

/// Starts n4, which resolves its seeds n0 to n3 about once per second. The seeds do not run, so that the
/// dialed addresses depend only on DNS.
fn seeking_node(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(seed);
    let seeds = ["n0", "n1", "n2", "n3"];
    cluster.seed_with(&seeds);
    for label in seeds {
        cluster.setup(label);
    }
    cluster.record_datagrams();
    cluster.setup("n4").config.seeds.alone_max = secs(1);
    cluster.start("n4");
    cluster
}

/// Runs for `time` and returns the addresses that receive a Hello.
fn dialed(cluster: &mut Cluster, time: Duration) -> BTreeSet<SocketAddr> {
    let before = cluster.recorded().len();
    cluster.run_for(time);
    let sent = cluster.recorded()[before..].iter();
    sent.filter(|datagram| dissect::kind(&datagram.bytes) == "hello")
        .map(|hello| hello.to)
        .collect()
}

fn addresses(cluster: &Cluster, nodes: &[usize]) -> BTreeSet<SocketAddr> {
    nodes.iter().map(|node| cluster.address(&format!("n{node}"))).collect()
}

/// Longer than a node dials an address after one lookup, and longer than the pause between two lookups.
const LOOKUPS: Duration = secs(4);

#[test]
fn failed_dns_lookup_keeps_last_good_answer() {
    for answer in ["empty", "no_such_name", "timeout"] {
        let mut cluster = seeking_node(16);
        let all = addresses(&cluster, &[0, 1, 2, 3]);
        assert_eq!(dialed(&mut cluster, LOOKUPS), all);
        let fault = format!("dns = {{ nodes = 'node[4]', answer = '{answer}' }}");
        let dns = cluster.begin_fault(fault.as_str());
        cluster.run_for(LOOKUPS);
        assert_eq!(dialed(&mut cluster, LOOKUPS), all, "{answer}: the last good answer");
        cluster.restart("n4");
        assert!(
            dialed(&mut cluster, LOOKUPS).is_empty(),
            "{answer}: the new process never had an answer"
        );
        cluster.end_fault(dns);
        assert_eq!(dialed(&mut cluster, LOOKUPS), all, "{answer}: DNS is right again");
    }
}

#[test]
fn stale_dns_keeps_its_initial_addresses() {
    let mut cluster = seeking_node(17);
    let before = addresses(&cluster, &[0, 1, 2, 3]);
    let stale = cluster.begin_fault("dns = { nodes = 'node[4]', answer = 'stale' }");
    cluster.move_to("n1", "10.9.9.9:4747");
    assert_eq!(dialed(&mut cluster, LOOKUPS), before);
    cluster.end_fault(stale);
    cluster.run_for(LOOKUPS);
    let after = addresses(&cluster, &[0, 1, 2, 3]);
    assert_ne!(before, after);
    assert_eq!(dialed(&mut cluster, LOOKUPS), after);
}

#[test]
fn partial_dns_returns_changing_subsets() {
    for few in [1, 2] {
        let mut cluster = seeking_node(18);
        let fault = format!("dns = {{ nodes = 'node[4]', answer = 'partial', addresses = {few} }}");
        cluster.begin_fault(fault.as_str());
        assert_eq!(dialed(&mut cluster, millis(100)).len(), few, "the first look-up");
        let all = addresses(&cluster, &[0, 1, 2, 3]);
        assert_eq!(dialed(&mut cluster, secs(20)), all, "{few} each time");
    }
}

#[test]
fn disjoint_dns_returns_addresses_per_zone() {
    let halves: (&[&str], &[usize]) = (&["a", "b"], &[0, 2]);
    for (zones, its) in [halves, (&["a", "b", "c"], &[1])] {
        let mut cluster = seeking_node(19);
        cluster.zones(zones);
        cluster.begin_fault("dns = { nodes = 'node[4]', answer = 'disjoint' }");
        let its = addresses(&cluster, its);
        assert_eq!(dialed(&mut cluster, secs(10)), its, "n4 in one of {zones:?}");
    }
}

#[test]
fn flapping_dns_alternates_empty_and_correct() {
    let mut cluster = seeking_node(20);
    cluster.begin_fault("dns = { nodes = 'node[4]', answer = 'flapping' }");
    let all = addresses(&cluster, &[0, 1, 2, 3]);
    for turn in 0..4 {
        let expected = if turn % 2 == 0 { BTreeSet::new() } else { all.clone() };
        assert_eq!(dialed(&mut cluster, secs(5)), expected, "turn {turn}");
        // A new process has no earlier answer to fall back to.
        cluster.restart("n4");
    }
}

/// Attacks n1 for ten seconds and returns its counters before and after. Checks that all datagrams are
/// rejected, that none is answered and that no view changes.
fn attacked(kind: &str, rate: u32, seed: u64) -> (Counters, Counters) {
    let mut cluster = Cluster::new(seed);
    cluster.record_datagrams();
    (0..5).for_each(|n| cluster.start(&format!("n{n}")));
    cluster.expect_complete_within(secs(30));
    cluster.run_for(secs(10));
    let (before, since) = (cluster.counters("n1"), cluster.now());
    let fault =
        format!("for = '10s'\nattack = {{ nodes = 'node[1]', kind = '{kind}', rate = {rate} }}");
    let attack = cluster.begin_fault(fault.as_str());
    cluster.run_for(secs(10));
    let shots = cluster.end_fault(attack);
    assert_eq!(shots, u64::from(rate) * 10, "{kind}");
    cluster.run_for(MAX_LATENCY);
    let after = cluster.counters("n1");
    assert_eq!(rejected(&after) - rejected(&before), shots, "{kind}: {after:?}");
    for label in ["n0", "n2", "n3", "n4"] {
        assert_eq!(rejected(&cluster.counters(label)), 0, "{kind}: {label} is not attacked");
    }
    cluster.assert_quiet(since, &[]);
    assert!(cluster.astray().is_empty(), "{kind} is answered: {:?}", cluster.astray());
    (before, after)
}

#[test]
fn tampered_and_replayed_datagrams_are_rejected() {
    for seed in 0..3 {
        let (_, tampered) = attacked("tamper", 40, seed);
        assert!(tampered.rejected(Rejection::BadTag) > 200, "{tampered:?}");
        assert_eq!(replayed(&tampered), 0, "each has a flipped bit: {tampered:?}");
        let (_, recorded) = attacked("replay", 40, seed);
        assert!(replayed(&recorded) > 200, "{recorded:?}");
        assert_eq!(recorded.rejected(Rejection::BadTag), 0, "replays are unchanged: {recorded:?}");
    }
}

#[test]
fn flood_sends_random_bytes_of_all_lengths() {
    for seed in 0..3 {
        let (before, flooded) = attacked("flood", 100, seed);
        let bytes = flooded.bytes_received - before.bytes_received;
        assert!(bytes > 1_000 * 500, "{bytes} bytes in 1,000 datagrams");
        for reason in [Rejection::TooLarge, Rejection::UnknownKey, Rejection::Malformed] {
            assert!(flooded.rejected(reason) > 0, "{reason}: {flooded:?}");
        }
    }
}

#[test]
fn forged_icmp_errors_change_no_view() {
    let mut cluster = cluster_of(5, 27);
    // Only a repeated Ping can be refused.
    cluster.loss(0.2);
    let since = cluster.now();
    let attack = "for = '10s'\nattack = { nodes = 'node[1]', kind = 'unreachable', rate = 20 }";
    let attack = cluster.begin_fault(attack);
    cluster.run_for(secs(11));
    let counters = cluster.counters("n1");
    assert_eq!(cluster.end_fault(attack), 200);
    assert!(counters.pings_refused > 80, "{counters:?}");
    cluster.assert_quiet(since, &[]);
}

/// Returns whether a node with this cookie and cluster name has the key of the attacker.
fn attacker_has_key_of(kind: &str, cookie: &str, cluster_name: &str) -> bool {
    let mut cluster = Cluster::new(22);
    cluster.setup("n0").config.keys = keys(&cookie.repeat(32), cluster_name);
    cluster.start("n0");
    let attack = format!("attack = {{ nodes = 'node[0]', kind = '{kind}', rate = 10 }}");
    cluster.begin_fault(attack.as_str());
    cluster.run_for(secs(2));
    let counters = cluster.counters("n0");
    assert!(received(&counters) >= 20, "{kind}: {counters:?}");
    counters.rejected(Rejection::UnknownKey) == 0
}

#[test]
fn wrong_key_and_foreign_cluster_are_rejected() {
    for kind in ["wrong_key", "foreign_cluster"] {
        let (_, met) = attacked(kind, 20, 22);
        assert_eq!(met.rejected(Rejection::UnknownKey), 200, "{kind}: {met:?}");
    }
    let targets = [("c0", "default"), ("ee", "default"), ("c0", "other")];
    let accepted_by = |kind| targets.map(|(cookie, name)| attacker_has_key_of(kind, cookie, name));
    assert_eq!(accepted_by("wrong_key"), [false, true, false]);
    assert_eq!(accepted_by("foreign_cluster"), [false, false, true]);
}

#[test]
fn reflected_hello_is_answered_once_without_amplification() {
    let victim: IpAddr = [203, 0, 113, 9].into();
    let mut cluster = Cluster::new(23);
    cluster.record_datagrams();
    cluster.start("n0");
    cluster.start("n1");
    // The Hellos of n1 are recorded but lost, so that they are new to n0.
    cluster.partition(&["n1"]);
    cluster.run_for(secs(5));
    let attack = "for = '5s'\nattack = { nodes = 'node[0]', kind = 'reflect', rate = 20 }";
    let attack = cluster.begin_fault(attack);
    cluster.run_for(secs(6));
    assert_eq!(cluster.end_fault(attack), 100);
    let (answers, counters) = (cluster.astray(), cluster.counters("n0"));
    assert!(answers.iter().all(|answer| answer.to.ip() == victim), "{answers:?}");
    assert!(!answers.is_empty());
    assert_eq!(replayed(&counters), 100 - answers.len() as u64, "once each: {counters:?}");
    let answered: usize = answers.iter().map(|answer| answer.bytes.len()).sum();
    let hello = counters.bytes_received / counters.datagrams_received;
    assert!(answered * 2 < answers.len() * hello as usize, "{answered} bytes for {hello} each");
}

//! Process faults: restarts, freezes, slow readers and small buffers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};

use chisme_sim::{SimCluster, millis, secs};

use super::fixtures::{MAX_LATENCY, cluster_of, cluster_of_two, growth, reached, received};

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
fn paused_machine_does_not_answer_host_probes() {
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
    let read_after_a_stall = |cluster: &mut SimCluster| {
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
fn rest_group_contains_all_undrawn_nodes() {
    for seed in 0..5 {
        for cut in ["from = 'rest', to = 'random(2)'", "from = 'random(3)', to = 'rest'"] {
            let mut cluster = cluster_of(5, seed);
            cluster.begin_fault(format!("partition_oneway = {{ {cut} }}").as_str());
            // A ping needs both directions, so even a one-way cut splits the nodes into two
            // cliques.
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
    type Verb = fn(&mut SimCluster, &str);
    let verbs: [(Verb, Verb, &str); 2] = [
        (SimCluster::freeze, SimCluster::thaw, "n1 is not frozen"),
        (SimCluster::stall, SimCluster::unstall, "n1 is not stalled"),
    ];
    for (stop, resume, message) in verbs {
        let mut cluster = cluster_of_two(27);
        stop(&mut cluster, "n1");
        resume(&mut cluster, "n1");
        let again = AssertUnwindSafe(|| resume(&mut cluster, "n1"));
        let payload = catch_unwind(again).expect_err("the process already runs");
        assert_eq!(payload.downcast_ref::<String>().expect("a string"), message);
    }
}

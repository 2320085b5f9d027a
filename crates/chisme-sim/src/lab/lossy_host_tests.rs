//! Tests that callers avoid a host that loses packets, and that they avoid no healthy host.

use chisme_proto::{Event, Instant, Reachability, Service};

use crate::simulation::SimCluster;
use crate::{few_seeds, secs, seeds};

const SICK: &str = "n2";

const OUTBOUND: &str = "from = 'n2', to = 'rest'";
const INBOUND: &str = "from = 'rest', to = 'n2'";
const BOTH_WAYS: &str = "from = 'n2', to = 'rest', both_ways = true";

fn cluster(nodes: usize, seed: u64) -> SimCluster {
    let builder = SimCluster::builder().nodes(nodes).rng_seed(seed);
    let mut cluster = builder.service(Service::new("web", 80)).acquainted();
    cluster.run_for(secs(10));
    cluster
}

fn link(direction: &str, loss: f64) -> String {
    format!("link = {{ {direction}, is = {{ loss = {loss} }} }}")
}

/// Returns the share of the other nodes whose lookups offer the sick host.
fn share_offering(cluster: &SimCluster) -> f64 {
    let nodes = cluster.running().len();
    let mut offering = 0;
    for caller in (0..nodes).filter(|&caller| caller != 2) {
        let answer = cluster.world.look_up(caller, cluster.now());
        offering += usize::from(answer.iter().any(|member| member.name.local() == SICK));
    }
    offering as f64 / (nodes - 1) as f64
}

/// Runs for `seconds`, and returns [`share_offering`] after each of them.
fn shares(cluster: &mut SimCluster, seconds: usize) -> Vec<f64> {
    let mut shares = Vec::new();
    for _ in 0..seconds {
        cluster.run_for(secs(1));
        shares.push(share_offering(cluster));
    }
    shares
}

/// Returns the number of seconds until `holds` is first true.
fn seconds_until(shares: &[f64], holds: fn(&f64) -> bool) -> usize {
    1 + shares.iter().position(holds).unwrap_or(shares.len())
}

/// Returns the names of the members that any node but the sick one has found lossy.
fn marked(cluster: &SimCluster) -> Vec<String> {
    let mut names = Vec::new();
    for node in cluster.running().iter().filter(|node| *node != SICK) {
        for (_, event) in cluster.events_of(node) {
            if let Event::Lossy(member) = event {
                names.push(member.name.local().to_owned());
            }
        }
    }
    names
}

/// Returns the datagrams per node and second since the cluster had sent `before`.
fn traffic(cluster: &SimCluster, before: u64, since: Instant) -> f64 {
    let sent = (cluster.datagrams_sent() - before) as f64;
    sent / cluster.running().len() as f64 / (cluster.now() - since).as_secs_f64()
}

/// Checks that 95 % of the lookups avoid the host after `limit` seconds, and that it is offered
/// again within 10 s of its repair.
fn check_lossy_host(nodes: usize, direction: &str, loss: f64, limit: usize, seed: u64) {
    let mut cluster = cluster(nodes, seed);
    let (since, before) = (cluster.now(), cluster.datagrams_sent());
    let fault = cluster.begin_fault(link(direction, loss).as_str());
    let during = shares(&mut cluster, 75);
    let traffic = traffic(&cluster, before, since);
    cluster.end_fault(fault);
    let back = seconds_until(&shares(&mut cluster, 12), |&share| share >= 0.95);
    let avoided = seconds_until(&during, |&share| share <= 0.05);
    let later = during[limit..].iter().sum::<f64>() / (during.len() - limit) as f64;
    let what = format!(
        "{nodes} members, seed {seed}, {loss} {direction}: avoided after {avoided} s, then offered \
         {later:.3}, back after {back} s, {traffic:.1} datagrams"
    );
    println!("{what}");
    assert!(avoided <= limit && later <= 0.05 && back <= 10, "{what}");
    assert!(marked(&cluster).iter().all(|name| name == SICK), "{what}");
}

#[test]
fn callers_avoid_a_lossy_host_and_offer_it_again() {
    for nodes in [3, 5, 16] {
        for seed in few_seeds(1, 2) {
            for direction in [OUTBOUND, INBOUND, BOTH_WAYS] {
                for loss in [0.5, 0.7, 0.85, 0.95] {
                    let is_mild = loss < 0.7 && direction != BOTH_WAYS;
                    check_lossy_host(nodes, direction, loss, if is_mild { 45 } else { 15 }, seed);
                }
            }
        }
    }
}

#[test]
fn callers_avoid_a_lossy_host_among_60() {
    for seed in seeds(1) {
        check_lossy_host(60, OUTBOUND, 0.7, 15, seed);
        check_lossy_host(60, INBOUND, 0.5, 45, seed);
        check_lossy_host(60, BOTH_WAYS, 0.85, 15, seed);
    }
}

/// Returns the number of Echos among the recorded datagrams that were sent to the sick host.
fn pings_to_sick_host(cluster: &SimCluster) -> usize {
    let to = cluster.address(SICK);
    cluster.recorded().iter().filter(|one| one.to == to && one.kind() == "echo").count()
}

#[test]
fn lossy_member_is_shown_with_its_loss_until_it_is_repaired() {
    for seed in seeds(3) {
        let mut cluster = cluster(5, seed);
        let since = cluster.now();
        let fault = cluster.begin_fault(link(OUTBOUND, 0.7).as_str());
        cluster.run_for(secs(90));
        let member = cluster.member("n0", SICK).expect("a member");
        assert_eq!(member.reachability, Reachability::Lossy, "seed {seed}");
        assert!((55..=85).contains(&member.loss_percent.expect("a loss")), "seed {seed}");
        assert_eq!(cluster.count_kind("down", since), 0, "seed {seed}");

        cluster.end_fault(fault);
        cluster.run_for(secs(10));
        let member = cluster.member("n0", SICK).expect("a member");
        assert_eq!((member.reachability, member.loss_percent), (Reachability::Reachable, None));
        let events = cluster.events_of("n0").iter().map(|(_, event)| event);
        assert_eq!(events.filter(|event| matches!(event, Event::LossEnded(_))).count(), 1);
    }
}

#[test]
fn lossy_member_is_cleared_although_it_was_down_when_it_was_repaired() {
    let mut cluster = cluster(5, 0);
    let loss = cluster.begin_fault(link(OUTBOUND, 0.7).as_str());
    cluster.run_for(secs(20));
    assert_eq!(share_offering(&cluster), 0.0);
    let outage = cluster.begin_fault("partition = { between = ['n2', 'rest'] }");
    cluster.run_for(secs(60));
    cluster.end_fault(outage);
    cluster.end_fault(loss);
    cluster.run_for(secs(20));
    assert_eq!(share_offering(&cluster), 1.0);
}

#[test]
fn lossy_member_is_cleared_although_it_was_unreachable_when_it_was_repaired() {
    let mut cluster = cluster(5, 0);
    let loss = cluster.begin_fault(link(OUTBOUND, 0.7).as_str());
    cluster.run_for(secs(20));
    let cut = cluster.begin_fault("partition = { between = ['n0', 'n2'] }");
    cluster.end_fault(loss);
    cluster.run_for(secs(60));
    let member = cluster.member("n0", SICK).expect("a member");
    assert_eq!(member.reachability, Reachability::Unreachable);
    assert!(member.loss_percent.is_some());
    cluster.end_fault(cut);
    cluster.run_for(secs(10));
    assert_eq!(share_offering(&cluster), 1.0);
}

#[test]
fn only_caller_that_sees_a_loss_notices_the_repair_soon() {
    let is_lossy = |cluster: &SimCluster| {
        cluster.member("n0", SICK).is_some_and(|member| member.loss_percent.is_some())
    };
    for seed in few_seeds(1, 3) {
        let mut cluster = cluster(40, seed);
        let fault = cluster.begin_fault(link("from = 'n2', to = 'n0'", 0.7).as_str());
        for _ in 0..10 {
            cluster.run_for(secs(60));
            if is_lossy(&cluster) {
                break;
            }
        }
        assert_eq!(share_offering(&cluster), 38.0 / 39.0, "seed {seed}");
        cluster.end_fault(fault);
        cluster.run_for(secs(10));
        assert!(!is_lossy(&cluster), "seed {seed}");
    }
}

/// Checks that a lossy host causes at most five times the traffic of a cluster at rest.
fn check_traffic(mut cluster: SimCluster, loss: f64) {
    let (since, before) = (cluster.now(), cluster.datagrams_sent());
    cluster.begin_fault(link(OUTBOUND, loss).as_str());
    cluster.run_for(secs(120));
    let traffic = traffic(&cluster, before, since);
    assert!(traffic <= 5.0 * 2.1, "{loss}: {traffic:.1} datagrams");
}

#[test]
fn loss_near_the_threshold_keeps_the_traffic_bounded() {
    for loss in [0.25, 0.35, 0.45, 0.7] {
        check_traffic(cluster(30, 0), loss);
    }
}

#[test]
fn partly_repaired_host_keeps_the_traffic_bounded() {
    for loss in [0.1, 0.2] {
        let mut cluster = cluster(30, 0);
        let fault = cluster.begin_fault(link(OUTBOUND, 0.7).as_str());
        cluster.run_for(secs(20));
        cluster.end_fault(fault);
        check_traffic(cluster, loss);
    }
}

#[test]
fn distant_lossy_host_is_avoided() {
    for seed in few_seeds(1, 5) {
        let mut cluster = cluster(9, seed);
        let far = format!("link = {{ {INBOUND}, is = {{ latency = '150ms' }} }}");
        cluster.begin_fault(far.as_str());
        cluster.run_for(secs(30));
        cluster.begin_fault(link(OUTBOUND, 0.7).as_str());
        let avoided = seconds_until(&shares(&mut cluster, 30), |&share| share <= 0.05);
        assert!(avoided <= 15, "seed {seed}: {avoided} s");
    }
}

#[test]
fn very_lossy_host_is_counted_although_it_refutes_before_it_answers() {
    for seed in [9, 12] {
        check_lossy_host(3, BOTH_WAYS, 0.85, 15, seed);
    }
}

#[test]
fn loss_on_all_paths_marks_hardly_anybody() {
    for (nodes, loss) in [(3, 0.1), (3, 0.3), (3, 0.5), (16, 0.1), (16, 0.3), (16, 0.5)] {
        let (mut pairs, mut marked) = (0, 0);
        for seed in few_seeds(1, 3) {
            let mut cluster = cluster(nodes, seed);
            let (since, before) = (cluster.now(), cluster.datagrams_sent());
            cluster.loss(loss);
            // A small cluster runs longer, or a single mark by chance would exceed the limit.
            for _ in 0..4_800 / nodes {
                cluster.run_for(secs(1));
                for member in cluster.running().iter().flat_map(|node| cluster.members(node)) {
                    pairs += 1;
                    marked += usize::from(member.loss_percent.is_some());
                }
            }
            println!("{nodes} members, {loss}: {:.1} datagrams", traffic(&cluster, before, since));
        }
        println!("{nodes} members, {loss}: {marked} of {pairs} marked");
        assert!(marked * 1_000 < pairs, "{nodes} members, {loss}: {marked} of {pairs}");
    }
}

#[test]
fn distance_alone_starts_no_count() {
    for latency in ["35ms", "150ms", "240ms"] {
        let mut cluster = cluster(9, 0);
        let far = format!("link = {{ {BOTH_WAYS}, is = {{ latency = '{latency}' }} }}");
        cluster.begin_fault(far.as_str());
        cluster.run_for(secs(30));
        cluster.record_datagrams();
        cluster.run_for(secs(120));
        assert_eq!((marked(&cluster), pings_to_sick_host(&cluster)), (vec![], 0), "{latency}");
    }
}

#[test]
fn overloaded_member_is_neither_marked_nor_flooded() {
    for per_datagram in ["100ms", "200ms", "300ms"] {
        for seed in few_seeds(1, 3) {
            let mut cluster = cluster(30, seed);
            cluster.record_datagrams();
            let slow = format!("slow = {{ nodes = 'n2', per_datagram = '{per_datagram}' }}");
            cluster.begin_fault(slow.as_str());
            cluster.run_for(secs(120));
            let hints = cluster.recorded().iter().filter(|one| one.kind() == "hint").count();
            assert_eq!((marked(&cluster), hints), (vec![], 0), "seed {seed}, {per_datagram}");
        }
    }
}

#[test]
fn freezes_mark_nobody() {
    let mut cluster = cluster(9, 0);
    for seconds in [1, 2, 3, 5, 8, 1, 1, 2, 2, 3] {
        cluster.freeze(SICK);
        cluster.run_for(secs(seconds));
        cluster.thaw(SICK);
        cluster.run_for(secs(seconds));
    }
    assert_eq!(marked(&cluster), [""; 0]);
}

#[test]
fn two_members_have_no_control_group_and_count_nothing() {
    let mut cluster = cluster(2, 0);
    cluster.record_datagrams();
    cluster.begin_fault("link = { from = 'n1', to = 'n0', is = { loss = 0.5 } }");
    cluster.run_for(secs(120));
    // A count has at least 12 Echos. A few others look for a path.
    assert!(cluster.recorded().iter().filter(|one| one.kind() == "echo").count() < 12);
    assert_eq!(marked(&cluster), [""; 0]);
}

#[test]
#[ignore = "slow: a large simulation"]
fn lossy_host_among_300_is_avoided_and_gets_a_bounded_number_of_pings() {
    let mut cluster = cluster(300, 0);
    cluster.record_datagrams();
    let fault = cluster.begin_fault(link(OUTBOUND, 0.7).as_str());
    let mut pings = vec![0];
    for second in 1..=30 {
        cluster.run_for(secs(1));
        pings.push(pings_to_sick_host(&cluster));
        assert!(second != 15 || share_offering(&cluster) <= 0.05);
    }
    let rates: Vec<usize> = pings.array_windows().map(|[before, after]| after - before).collect();
    assert!(rates.iter().all(|&rate| rate <= 1_500), "{rates:?}");
    assert!(rates[20..].iter().sum::<usize>() <= 10 * 100, "{rates:?}");
    cluster.end_fault(fault);
    cluster.run_for(secs(10));
    assert!(share_offering(&cluster) >= 0.95);
}

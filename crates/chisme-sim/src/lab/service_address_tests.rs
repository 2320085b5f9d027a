//! Tests that the service addresses returned by each node work for a client that opens a new flow.

use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{Event, Instant, MemberView, Reachability, Record, Service};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::formation::{form, observed};
use crate::scenario::Scenario;
use crate::simulation::SimCluster;
use crate::world::Route;
use crate::{few_seeds, secs, seeds};

const NODES: usize = 8;
const FAULT_SECONDS: u64 = 40;

const ONE_ADDRESS: &str = "[[subnet]]\nname = 'one'\nnodes = 'all'";
const TWO_NETWORKS: &str =
    "[[subnet]]\nname = 'one'\nnodes = 'all'\n[[subnet]]\nname = 'two'\nnodes = 'all'";
const DUAL_STACK: &str =
    "[[subnet]]\nname = 'one'\nnodes = 'all'\n[[subnet]]\nname = 'two'\nnodes = 'all'\nipv6 = true";
const VPN: &str = "[[subnet]]\nname = 'one'\nnodes = 'all'\n\
    [[subnet]]\nname = 'vpn'\nnodes = 'node[2..6]'\nprivate = true\ndefault_route = true";
const OUTBOUND_NAT: &str = "[[subnet]]\nname = 'one'\nnodes = 'node[0..7]'\n\
    [[subnet]]\nname = 'container'\nnodes = 'node[7]'\nnat = { outside = 'one' }";
const PUBLISHED_PORT: &str = "[[subnet]]\nname = 'one'\nnodes = 'node[0..7]'\n\
    [[subnet]]\nname = 'container'\nnodes = 'node[7]'\nnat = { outside = 'one', publish = true }";

/// Forms a cluster in which each node has a service. `settings` is TOML that is appended to the
/// scenario's `[nodes]` table and may contain further tables.
fn cluster(nodes: usize, settings: &str, seed: u64) -> SimCluster {
    let text = format!("[nodes]\ncount = {nodes}\n{settings}");
    let scenario =
        Scenario::parse("test", &text).unwrap_or_else(|error| panic!("{error}")).with_all_checks();
    let mut cluster = observed(seed);
    cluster.world.ends_on_violation = false;
    for number in 0..nodes {
        let record = Record::default().with_service(Service::new("web", 80));
        cluster.setup(&format!("n{number}")).config.record = record;
    }
    form(&mut cluster, &scenario);
    cluster
}

/// Returns whether a new flow from machine `from` to `addr` reaches machine `at`.
fn arrives(cluster: &mut SimCluster, from: usize, addr: SocketAddr, at: usize) -> bool {
    const CLIENT_PORT: u16 = 1_001;
    let now = cluster.now();
    let topology = cluster.world.topology.as_mut().expect("the network has subnets");
    matches!(topology.route(from, CLIENT_PORT, addr, now), Route::To(end) if end.machine == at)
}

fn view(cluster: &SimCluster, from: usize, of: usize) -> MemberView {
    cluster.member(&format!("n{from}"), &format!("n{of}")).expect("a member")
}

/// Returns how often a node has reported a member as unreachable after `since`.
fn withdrawals(cluster: &SimCluster, since: Instant) -> usize {
    let events = cluster.running().into_iter().flat_map(|node| cluster.events_of(&node));
    events.filter(|(at, event)| *at > since && matches!(event, Event::Unreachable(_))).count()
}

/// Describes what is wrong, if anything, with the view that node `from` has of node `of`. Either a
/// listed address does not work, or the member is marked unreachable although it has a working
/// address.
fn wrong_answer(cluster: &mut SimCluster, from: usize, of: usize) -> Option<String> {
    let member = view(cluster, from, of);
    if member.reachability == Reachability::Unreachable {
        let working = member.endpoints.all().find(|addr| arrives(cluster, from, *addr, of))?;
        return Some(format!("n{from} takes n{of} for unreachable, but {working} works"));
    }
    let failing = member.endpoints.iter().find(|addr| !arrives(cluster, from, *addr, of))?;
    Some(format!("n{from} offers n{of} at {failing}, which fails"))
}

fn any_wrong_answer(cluster: &mut SimCluster) -> Option<String> {
    let nodes = cluster.running().len();
    for from in 0..nodes {
        for of in (0..nodes).filter(|of| *of != from) {
            if let Some(wrong) = wrong_answer(cluster, from, of) {
                return Some(wrong);
            }
        }
    }
    None
}

/// Runs for the given number of seconds, asserting once a second that every node reports addresses
/// and reachability correctly.
fn assert_right_for(cluster: &mut SimCluster, seconds: u64) {
    for _ in 0..seconds {
        if let Some(wrong) = any_wrong_answer(cluster) {
            cluster.fail(&wrong);
        }
        cluster.run_for(secs(1));
    }
}

/// Returns a random fault whose duration is clamped so that it ends within `FAULT_SECONDS`.
fn random_fault(rng: &mut ChaCha8Rng) -> String {
    let one = format!("node[{}]", rng.random_range(1..NODES));
    let inner = format!("node[{}]", rng.random_range(0..NODES - 1));
    let start = rng.random_range(0..FAULT_SECONDS);
    let length = rng.random_range(1..=FAULT_SECONDS).min(FAULT_SECONDS - start);
    let time = format!("at = '{start}s'\nfor = '{length}s'");
    match rng.random_range(0..8) {
        0 => format!("{time}\nsubnet = {{ name = 'one', nodes = '{inner}', change = 'break' }}"),
        1 => format!("{time}\nsubnet = {{ name = 'one', nodes = '{inner}', change = 'firewall' }}"),
        2 => format!("{time}\npartition_oneway = {{ from = 'node[0]', to = '{one}' }}"),
        3 => format!("{time}\npartition = {{ off = '{one}' }}"),
        4 => format!("{time}\nfreeze = '{one}'"),
        5 => format!("{time}\nlink = {{ from = 'all', to = 'all', is = {{ loss = 0.4 }} }}"),
        6 => format!("at = '{start}s'\nrestart = {{ nodes = 'node[7]', new_address = true }}"),
        _ => format!("{time}\nkill = '{one}'"),
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn offered_addresses_work_within_30_s_after_random_faults() {
    for subnets in [ONE_ADDRESS, TWO_NETWORKS, DUAL_STACK, VPN, OUTBOUND_NAT, PUBLISHED_PORT] {
        for seed in few_seeds(10, 50) {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let mut cluster = cluster(NODES, subnets, seed);
            for _ in 0..rng.random_range(0..6) {
                cluster.begin_fault(random_fault(&mut rng).as_str());
            }
            cluster.run_for(secs(FAULT_SECONDS));
            cluster.expect_complete_within(secs(60));
            if [TWO_NETWORKS, DUAL_STACK].contains(&subnets) {
                let name = ["one", "two"][rng.random_range(0..2)];
                let lasting = format!("{{ name = '{name}', nodes = 'node[3]', change = 'break' }}");
                cluster.begin_fault(format!("subnet = {lasting}").as_str());
            }
            cluster.run_for(secs(30));
            assert_right_for(&mut cluster, 30);
            if subnets == PUBLISHED_PORT {
                for from in 0..7 {
                    let reachability = view(&cluster, from, 7).reachability;
                    assert_eq!(reachability, Reachability::Reachable, "seed {seed}, n{from}");
                }
            }
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn address_of_a_masquerading_router_is_never_offered() {
    for seed in seeds(10) {
        let mut cluster = cluster(NODES, OUTBOUND_NAT, seed);
        let router =
            cluster.world.topology.as_ref().expect("the network has subnets").addresses(7)[0];
        for _ in 0..600 {
            for from in 0..7 {
                assert!(!view(&cluster, from, 7).endpoints.contains(router), "seed {seed}");
            }
            cluster.run_for(secs(1) / 10);
        }
        assert_eq!(view(&cluster, 0, 7).reachability, Reachability::Unreachable, "seed {seed}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn replaced_container_stays_offered_at_its_published_port() {
    for seed in seeds(10) {
        let mut cluster = cluster(NODES, PUBLISHED_PORT, seed);
        cluster.run_for(secs(30));
        cluster.begin_fault("restart = { nodes = 'node[7]', new_address = true }");
        cluster.run_for(secs(20));
        let since = cluster.now();
        cluster.world.keeps_events = true;
        assert_right_for(&mut cluster, 120);
        assert_eq!(withdrawals(&cluster, since), 0, "seed {seed}");
    }
}

#[test]
fn virtual_address_is_not_offered() {
    for seed in seeds(10) {
        let settings = format!("seeds = 'all'\nvirtual_seed = true\n{ONE_ADDRESS}");
        assert_right_for(&mut cluster(3, &settings, seed), 120);
    }
}

/// Returns how long each peer takes to report `n3`'s addresses correctly, in ascending order.
fn wrong_for(cluster: &mut SimCluster, limit: Duration) -> Vec<Duration> {
    let since = cluster.now();
    let mut waiting: Vec<usize> = (0..cluster.running().len()).filter(|from| *from != 3).collect();
    let mut times = Vec::new();
    while !waiting.is_empty() {
        if cluster.now() - since > limit {
            cluster.fail(&format!("{waiting:?} are still wrong about n3 after {limit:?}"));
        }
        cluster.run_for(limit / 100);
        let before = waiting.len();
        waiting.retain(|from| wrong_answer(cluster, *from, 3).is_some());
        times.resize(times.len() + before - waiting.len(), cluster.now() - since);
    }
    times
}

#[test]
#[ignore = "slow: a long simulation"]
fn broken_address_is_detected_within_20_s_among_16_members() {
    for (subnets, name) in [(TWO_NETWORKS, "one"), (DUAL_STACK, "one"), (DUAL_STACK, "two")] {
        let mut times = Vec::new();
        for seed in seeds(10) {
            let mut cluster = cluster(16, subnets, seed);
            cluster.run_for(secs(30 + seed % 16));
            let fault =
                format!("subnet = {{ name = '{name}', nodes = 'node[3]', change = 'break' }}");
            cluster.begin_fault(fault.as_str());
            times.extend(wrong_for(&mut cluster, secs(20)));
        }
        times.sort();
        println!("{name}: median {:?}, longest {:?}", times[times.len() / 2], times.last());
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn broken_link_is_detected_within_65_s_among_16_members_with_one_address() {
    let mut times = Vec::new();
    for seed in seeds(20) {
        let mut cluster = cluster(16, ONE_ADDRESS, seed);
        cluster.run_for(secs(30 + seed % 16));
        cluster.begin_fault("partition_oneway = { from = 'node[0]', to = 'node[3]' }");
        times.push(cluster.expect_within(secs(65), "n3 is unreachable for n0", |cluster| {
            view(cluster, 0, 3).reachability == Reachability::Unreachable
        }));
        assert_eq!(view(&cluster, 1, 3).reachability, Reachability::Reachable);
    }
    times.sort();
    println!("median {:?}, longest {:?}", times[times.len() / 2], times.last());
}

/// The mean and the longest of the callers' delays in noticing a change.
#[derive(Debug)]
struct Delays {
    mean: Duration,
    longest: Duration,
}

/// Runs for `time`, in which each node of two of the three zones must report each member of the
/// other zone once, by an event for which `is_wanted` holds.
fn delays(cluster: &mut SimCluster, time: Duration, is_wanted: fn(&Event) -> bool) -> Delays {
    let since = cluster.now();
    cluster.run_for(time);
    let nodes = cluster.running();
    let events = nodes.iter().flat_map(|node| cluster.events_of(node));
    let reports = events.filter(|(at, event)| *at > since && is_wanted(event));
    let all: Vec<Duration> = reports.map(|(at, _)| *at - since).collect();
    if all.len() != 2 * nodes.len().div_ceil(3) * (nodes.len() / 3) {
        cluster.fail(&format!("{} changes were reported within {time:?}", all.len()));
    }
    let mean = all.iter().sum::<Duration>().div_f64(all.len() as f64);
    Delays { mean, longest: all.into_iter().max().unwrap_or_default() }
}

#[test]
fn instances_behind_a_broken_link_between_zones_are_withdrawn_in_time() {
    for seed in few_seeds(2, 20) {
        let builder = SimCluster::builder().nodes(60).rng_seed(seed);
        let mut cluster = builder.service(Service::new("web", 80)).acquainted();
        cluster.zones(&["a", "b", "c"]);
        cluster.run_for(secs(20));
        let since = cluster.now();
        let fault = cluster.begin_fault("partition = { between = ['zone:a', 'zone:c'] }");
        let lost = delays(&mut cluster, secs(60), |event| matches!(event, Event::Unreachable(_)));

        cluster.end_fault(fault);
        let back = delays(&mut cluster, secs(5), |event| matches!(event, Event::Reachable(_)));
        assert_eq!(cluster.count_kind("down", since), 0, "seed {seed}");
        println!("seed {seed}: withdrawn {lost:?}, offered again {back:?}");
        assert!(lost.mean <= secs(10) && lost.longest <= secs(15), "seed {seed}: {lost:?}");
    }
}

#[test]
fn link_between_zones_that_breaks_again_is_noticed_as_soon() {
    for seed in few_seeds(1, 5) {
        let builder = SimCluster::builder().nodes(60).rng_seed(seed);
        let mut cluster = builder.service(Service::new("web", 80)).acquainted();
        cluster.zones(&["a", "b", "c"]);
        cluster.run_for(secs(20));
        let fault = cluster.begin_fault("partition = { between = ['zone:a', 'zone:c'] }");
        cluster.run_for(secs(15));
        cluster.end_fault(fault);
        cluster.run_for(secs(6));

        cluster.begin_fault("partition = { between = ['zone:a', 'zone:c'] }");
        let lost = delays(&mut cluster, secs(60), |event| matches!(event, Event::Unreachable(_)));
        assert!(lost.mean <= secs(12), "seed {seed}: {lost:?}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn no_instance_is_withdrawn_at_30_percent_loss() {
    for seed in seeds(3) {
        let builder = SimCluster::builder().nodes(60).rng_seed(seed);
        let mut cluster = builder.service(Service::new("web", 80)).acquainted();
        let since = cluster.now();
        cluster.loss(0.3);
        cluster.run_for(secs(300));
        assert_eq!(withdrawals(&cluster, since), 0, "seed {seed}");
    }
}

#[test]
fn services_add_no_idle_traffic_on_single_address_nodes() {
    let datagrams = |mut cluster: SimCluster| {
        cluster.run_for(secs(60));
        let before = cluster.counters("n1").datagrams_sent;
        cluster.run_for(secs(600));
        cluster.counters("n1").datagrams_sent - before
    };
    let with = datagrams(cluster(16, ONE_ADDRESS, 1));
    let without = datagrams(SimCluster::builder().nodes(16).rng_seed(1).formed());
    assert!(with.abs_diff(without) * 50 < without, "{with} with services, {without} without");
}

//! The example `singleton` in simulated clusters. The function that decides there also decides here.

use std::time::Duration;

use chisme::Service;
use chisme_sim::{Simulation, few_seeds, millis, secs};

#[expect(dead_code, reason = "the tests use only the function that decides")]
#[path = "../examples/singleton.rs"]
mod singleton;

const NODES: usize = 5;
const STEP: Duration = millis(50);

/// Returns the nodes that would do the job.
fn leaders(cluster: &Simulation) -> Vec<String> {
    let leads = |node: &String| {
        let majority = cluster.majority_of(node, NODES);
        singleton::may_lead(&cluster.snapshot_of(node), majority)
    };
    cluster.running().into_iter().filter(leads).collect()
}

fn with_leader(seed: u64) -> (Simulation, String) {
    let job = Service::new(singleton::JOB, 0);
    let mut cluster = Simulation::builder().nodes(NODES).rng_seed(seed).service(job).formed();
    cluster.follow_majorities();
    cluster.run_for(secs(5));
    let leaders = leaders(&cluster);
    assert_eq!(leaders.len(), 1, "seed {seed}: {leaders:?}");
    (cluster, leaders[0].clone())
}

fn others(cluster: &Simulation, leader: &str) -> Vec<String> {
    cluster.running().into_iter().filter(|node| node != leader).collect()
}

/// Returns for how long two nodes lead at the same time, while the old leader is away and after that.
fn overlap(seed: u64, cut: impl Fn(&mut Simulation, &str)) -> Duration {
    let (mut cluster, old) = with_leader(seed);
    let mut together = Duration::ZERO;
    let mut successor = false;
    let mut watch = |cluster: &mut Simulation, time: Duration| {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            cluster.run_for(STEP);
            let leaders = leaders(cluster);
            together += STEP * u32::from(leaders.len() > 1);
            successor |= leaders.iter().any(|leader| *leader != old);
        }
    };
    cut(&mut cluster, &old);
    watch(&mut cluster, secs(20));
    cluster.heal();
    watch(&mut cluster, secs(10));
    assert!(successor, "seed {seed}: nobody took over");
    together
}

fn check_overlap(what: &str, cut: impl Fn(&mut Simulation, &str)) {
    let mut found: Vec<Duration> = few_seeds(20, 100).map(|seed| overlap(seed, &cut)).collect();
    found.sort();
    let (median, worst) = (found[found.len() / 2], found[found.len() - 1]);
    println!("two leaders, {what}: median {median:?}, worst {worst:?}; targets 0 and 0.5 s");
    assert!(median.is_zero() && worst <= millis(500), "{what}: {median:?}, {worst:?}");
}

#[test]
fn isolated_leader_stops_before_its_successor_begins() {
    check_overlap("leader alone", |cluster, leader| cluster.isolate(leader));
}

#[test]
fn leader_in_minority_stops_before_its_successor_begins() {
    check_overlap("leader with one more", |cluster, leader| {
        let other = others(cluster, leader).remove(0);
        cluster.partition(&[leader, &other]);
    });
}

#[test]
fn leader_that_cannot_send_stops_before_its_successor_begins() {
    check_overlap("leader cannot send", |cluster, leader| {
        let others = others(cluster, leader);
        let others: Vec<&str> = others.iter().map(String::as_str).collect();
        cluster.partition_oneway(&[leader], &others);
    });
}

#[test]
fn leader_that_cannot_hear_stops_before_its_successor_begins() {
    check_overlap("leader cannot hear", |cluster, leader| {
        let others = others(cluster, leader);
        let others: Vec<&str> = others.iter().map(String::as_str).collect();
        cluster.partition_oneway(&others, &[leader]);
    });
}

#[test]
fn leaving_leader_stops_before_its_successor_begins() {
    check_overlap("leader leaves", |cluster, leader| cluster.leave(leader));
}

/// Checks that the same node leads for ten minutes, and no other.
fn check_steady(what: &str, runs: u64, disturb: impl Fn(&mut Simulation, &str)) {
    for seed in few_seeds(4, runs) {
        let (mut cluster, leader) = with_leader(seed);
        disturb(&mut cluster, &leader);
        for _ in 0..600_000 / 250 {
            cluster.run_for(millis(250));
            let (leaders, now) = (leaders(&cluster), cluster.elapsed());
            assert_eq!(leaders, [leader.as_str()], "{what}, seed {seed}, after {now:?}");
        }
    }
    println!("{what}: no false stop in 10 minutes");
}

#[test]
fn packet_loss_does_not_stop_leader() {
    check_steady("10 % loss", 100, |cluster, _| cluster.loss(0.1));
}

#[test]
fn late_reading_does_not_stop_leader() {
    check_steady("leader reads 0.5 s late", 100, |cluster, leader| {
        let node = leader.trim_start_matches('n');
        let late =
            format!("link = {{ from = 'all', to = 'node[{node}]', is = {{ latency = '500ms' }} }}");
        cluster.begin_fault(&*late);
    });
}

//! Checks what a fault costs the callers of the `quota` example, which do not retry.
//!
//! `tests/lab/bench/callers.py` measures the same on real processes, and adds a deadlock.

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chisme::{Cluster, Instance, select};
use chisme_examples::quota::{self, Quota, SERVICE};
use chisme_faults::{Fault, Process, Simulation, replay};
use chisme_faults_tests::{join, millis, secs};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use crate::{PORT, call};

/// The number of instances, and their bound.
const SIZES: [(usize, usize); 2] = [(2, 3), (5, 5)];

const REQUEST_INTERVAL: Duration = millis(20);
const VICTIM: &str = "quota-1";

#[test]
fn rolling_restart_fails_no_request() {
    for (instances, bound) in SIZES {
        let last_failure = last_failure(instances, bound, 1, &[], async move |process| {
            for instance in 0..instances as u64 {
                let host = format!("quota-{instance}");
                process.inject(Fault::terminate(&host).lasting(millis(100))).await;
                while is_ready(instance).await {}
                while !is_ready(instance).await {}
            }
        });
        assert_eq!(last_failure, None, "{instances} instances");
    }
}

#[test]
fn new_instance_fails_no_request() {
    let late_start = [Fault::kill(VICTIM).lasting(secs(8))];
    for (_, bound) in SIZES {
        let last_failure = last_failure(bound, bound, 1, &late_start, async |_| {
            assert!(!is_ready(1).await);
            while !is_ready(1).await {}
        });
        assert_eq!(last_failure, None, "{bound} instances");
    }
}

#[test]
#[ignore = "slow: long simulations"]
fn requests_fail_for_100_ms_after_a_crash() {
    expect_median(millis(0)..=millis(100), |_| Fault::kill(VICTIM));
}

#[test]
#[ignore = "slow: long simulations"]
fn requests_fail_for_3500_ms_after_a_dead_host_partition_or_freeze() {
    expect_median(millis(1)..=millis(3_500), |_| Fault::power_off(VICTIM));
    expect_median(millis(1)..=millis(3_500), |others| Fault::partition(&[VICTIM], others));
    expect_median(millis(1)..=millis(3_500), |_| Fault::freeze(VICTIM));
}

/// Checks the time of the last failed request. `fault` gets all hosts but the victim.
#[track_caller]
fn expect_median(expected: RangeInclusive<Duration>, fault: fn(&[&str]) -> Fault) {
    for (instances, bound) in SIZES {
        let fault = fault(&["caller", "quota-0", "quota-2", "quota-3", "quota-4"][..instances]);
        let mut times = Vec::new();
        for seed in 1..=5 {
            let fault = fault.clone();
            times.push(last_failure(instances, bound, seed, &[], async move |process| {
                process.inject(fault.clone()).await;
                // Outlast the Down of a frozen process.
                sleep(secs(15)).await;
            }));
        }
        times.sort();
        println!("{fault:?}, {instances} instances: {times:?}");
        assert!(expected.contains(&times[times.len() / 2].unwrap_or_default()));
    }
}

/// Runs `script` under steady requests. Returns how long after its start the last failed request
/// was sent, or `None` if none failed.
fn last_failure(
    instances: usize,
    bound: usize,
    seed: u64,
    faults: &[Fault],
    script: impl AsyncFn(&Process) + Clone + Sync + 'static,
) -> Option<Duration> {
    let last_failure = Arc::new(Mutex::new(None));
    replay(
        |sim| {
            add_instances(sim, instances, bound);
            let script = script.clone();
            let last_failure = Arc::clone(&last_failure);
            sim.client("caller", async move |process| {
                let cluster = join(&process, SERVICE).await?;
                sleep(millis(process.random(4_000..6_000))).await;
                spawn_local(send_requests(cluster, Arc::clone(&last_failure)));
                script(&process).await;
                // Let the last requests time out.
                sleep(secs(1)).await;
                Ok(())
            });
        },
        seed,
        faults,
    );
    *last_failure.lock().expect("no task panics")
}

fn add_instances(sim: &mut Simulation, instances: usize, bound: usize) {
    sim.service(SERVICE, instances, async move |process| {
        let shutdown = chisme::shutdown_signal();
        let cluster = join(&process, SERVICE).await?;
        let quota = Quota::start(cluster, PORT, bound, Arc::default()).await?;
        Ok(quota.run(shutdown).await?)
    });
}

async fn send_requests(cluster: Cluster, last_failure: Arc<Mutex<Option<Duration>>>) {
    let start = Instant::now();
    loop {
        let sent = start.elapsed();
        let addr = select::weighted(&cluster.instances(SERVICE)).and_then(Instance::addr);
        let addr = addr.expect("an instance is offered");
        let last_failure = Arc::clone(&last_failure);
        spawn_local(async move {
            if quota::call(addr, "LIMIT ada").await.is_err() {
                let mut last = last_failure.lock().expect("no task panics");
                *last = last.max(Some(sent));
            }
        });
        sleep(REQUEST_INTERVAL).await;
    }
}

/// Waits for one probe interval, and then runs an instance's startup probe.
async fn is_ready(instance: u64) -> bool {
    sleep(millis(100)).await;
    call(instance, "READY").await.is_ok()
}

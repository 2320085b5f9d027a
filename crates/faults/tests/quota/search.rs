//! Searches for faults that break the `quota` example.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use chisme_examples::quota::{Database, Quota};
use chisme_faults::{Fault, Process, Search, Simulation, replay};
use chisme_faults_tests::{join, millis, secs};
use tokio::time::sleep;

use crate::{PORT, call};

const INSTANCES: u64 = 5;
const KEYS: u64 = 10;

fn quota(sim: &mut Simulation) {
    let database = Arc::new(Mutex::new(Database::default()));
    let billing = Arc::clone(&database);
    // The processes that have started and not handed their counts over, including dead ones.
    let holders = Rc::new(Cell::new(0));
    let final_holders = Rc::clone(&holders);
    sim.service("quota", INSTANCES as usize, async move |process| {
        let shutdown = chisme::shutdown_signal();
        holders.set(holders.get() + 1);
        let cluster = join(&process, "quota").await?;
        let quota = Quota::start(cluster, PORT, INSTANCES as usize, Arc::clone(&database)).await?;
        match quota.run(shutdown).await {
            Ok(()) => holders.set(holders.get() - 1),
            Err(error) => assert!(error.to_string().contains("the last counts"), "{error}"),
        }
        Ok(())
    });
    sim.client("client", async move |process| {
        let (missing, limits) = tokio::join!(count(&process), change_limits(&process));
        // Counts are kept in memory, so only a process that ends without a handover may lose any.
        assert!(missing? == 0 || final_holders.get() > INSTANCES, "confirmed increments are lost");
        assert!(process.leader("billing").is_some(), "nobody bills");
        let billed = &billing.lock()?.billed;
        assert!(!billed.is_empty() && billed.is_sorted(), "a former leader has billed");
        limits
    });
}

/// Increments counters, and returns how many confirmed increments are missing in the end.
async fn count(process: &Process) -> chisme_faults::Result<u64> {
    let mut attempted = 0;
    let mut confirmed = 0_u64;
    process
        .check(async || {
            attempted += 1;
            call(process.random(0..INSTANCES), &format!("INC k{}", process.random(0..KEYS)))
                .await?;
            confirmed += 1;
            Ok(())
        })
        .await;
    let mut counted = 0;
    for key in 0..KEYS {
        counted += call(0, &format!("GET k{key}")).await?.parse::<u64>()?;
    }
    assert!(counted <= attempted, "{counted} increments were counted, of {attempted}");
    Ok(confirmed.saturating_sub(counted))
}

/// Fills all caches, changes each limit once, and checks that no cache stays stale.
async fn change_limits(process: &Process) -> chisme_faults::Result {
    let mut confirmed = BTreeMap::new();
    let mut key = 0;
    process
        .check(async || {
            sleep(secs(1)).await;
            key += 1;
            for instance in 0..INSTANCES {
                _ = call(instance, &format!("LIMIT k{key}")).await;
            }
            let limit = process.random(1..1_000).to_string();
            call(process.random(0..INSTANCES), &format!("SETLIMIT k{key} {limit}")).await?;
            confirmed.insert(key, limit);
            Ok(())
        })
        .await;
    sleep(secs(10)).await;
    for (key, limit) in confirmed {
        for instance in 0..INSTANCES {
            let cached = call(instance, &format!("LIMIT k{key}")).await?;
            assert_eq!(cached, limit, "k{key} is stale at quota-{instance}");
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow: a long simulation"]
fn instance_that_has_started_alone_loses_no_invalidation() {
    let others = ["quota-1", "quota-2", "quota-3", "quota-4"];
    let faults = [
        Fault::partition_oneway(&others, &["quota-0"]).lasting(secs(5)),
        Fault::terminate("quota-0").at(millis(10_570)).lasting(millis(100)),
    ];
    replay(quota, 82, &faults);
}

#[test]
#[ignore = "slow: long simulations"]
fn quota_raises_no_false_alarm() {
    Search::new(quota).rng_seeds(1..=10).run();
}

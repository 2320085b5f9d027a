//! An in-memory replica set, which survives the loss of only one replica at a time.

use std::future::{pending, ready};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chisme_faults::{FaultKind, Process, Search, Simulation};
use chisme_faults_tests::{millis, secs};
use tokio::time::sleep;

use super::expect_panic;
use super::search::content_client;
use super::wallet::{call, serve};

const REPLICAS: u64 = 3;
const TIMEOUT: Duration = secs(1);

/// Whether a restarted replica gets the earlier writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CatchUp {
    Works,
    Missing,
}

fn replica_set(catch_up: CatchUp) -> impl Fn(&mut Simulation) {
    move |sim| {
        sim.service("set", REPLICAS as usize, async move |_| {
            let bits = Arc::new(AtomicU64::new(0));
            if catch_up == CatchUp::Works {
                tokio::spawn(replicate(Arc::clone(&bits)));
            }
            let merge = move |request: String| {
                ready(request.parse().map(|new| bits.fetch_or(new, Relaxed)).map_err(Into::into))
            };
            Ok(serve(merge).await?)
        });
        sim.client("client", client);
    }
}

/// Adds bits to a replica's set, and returns the bits that it had.
async fn merge(replica: u64, bits: u64) -> anyhow::Result<u64> {
    call(format!("set-{replica}:80"), &bits.to_string(), TIMEOUT).await
}

async fn replicate(bits: Arc<AtomicU64>) {
    loop {
        for replica in 0..REPLICAS {
            _ = merge(replica, bits.load(Relaxed)).await;
        }
        sleep(secs(1)).await;
    }
}

/// Writes each bit to all replicas, and checks that some replica has it from then on.
async fn client(process: Process) -> chisme_faults::Result {
    let mut confirmed = 0_u64;
    process
        .check(async || {
            let next_bit = !confirmed & confirmed.wrapping_add(1);
            let mut stored = 0;
            for replica in 0..REPLICAS {
                stored |= merge(replica, next_bit).await?;
            }
            assert!(stored & confirmed == confirmed, "a confirmed write is lost");
            confirmed |= next_bit;
            Ok(())
        })
        .await;
    Ok(())
}

#[test]
#[ignore = "slow: long simulations"]
fn replica_set_raises_no_false_alarm() {
    Search::new(replica_set(CatchUp::Works)).one_fault_at_a_time().rng_seeds(0..=29).run();
}

#[test]
#[ignore = "slow: long simulations"]
fn overlapping_faults_break_a_replica_set() {
    expect_panic("write is lost", || Search::new(replica_set(CatchUp::Works)).run());
}

#[test]
#[ignore = "slow: long simulations"]
fn bug_of_a_rollout_is_found_with_one_fault_at_a_time() {
    let search = Search::new(replica_set(CatchUp::Missing)).one_fault_at_a_time();
    let failure = search.try_run().expect_err("each replica loses its state in turn");
    assert_eq!(failure.faults().len(), 3, "{failure}");
    // The shrunk faults still keep the promise.
    chisme_faults::replay(replica_set(CatchUp::Works), failure.rng_seed(), failure.faults());
}

/// When each instance was stopped, and when it was ready again.
type Outages = Arc<Mutex<Vec<(Duration, Duration)>>>;

/// A service whose instances take 20 s to become ready after a restart, as its check reports.
fn slow_service(sim: &mut Simulation, outages: &Outages) {
    let written = Arc::clone(outages);
    sim.service("web", 3, async move |process| {
        chisme::shutdown_signal().await;
        written.lock()?.push((process.elapsed(), process.elapsed() + secs(20)));
        Ok(())
    });
    let read = Arc::clone(outages);
    sim.client("client", async move |process| {
        let round = async || {
            let is_ready = read.lock()?.iter().all(|&(_, ready)| process.elapsed() > ready);
            if is_ready { Ok(()) } else { Err("not ready".into()) }
        };
        process.check(round).await;
        Ok(())
    });
}

/// Returns the pauses between the outages of each run.
fn pauses(adjust: fn(Search<'_>) -> Search<'_>) -> Vec<Vec<Option<Duration>>> {
    let runs = Mutex::new(Vec::new());
    let search = Search::new(|sim| {
        let outages = Outages::default();
        slow_service(sim, &outages);
        runs.lock().expect("no run panics").push(outages);
    });
    adjust(search).run();
    let mut all = Vec::new();
    for outages in runs.into_inner().expect("no run panics") {
        let outages = outages.lock().expect("no task panics");
        all.push(outages.windows(2).map(|pair| pair[1].0.checked_sub(pair[0].1)).collect());
    }
    all
}

#[test]
#[ignore = "slow: long simulations"]
fn next_fault_waits_until_the_checks_have_passed_for_8_s() {
    let pauses = pauses(|search| search.one_fault_at_a_time().rng_seeds(0..=19)).concat();
    // The last error is up to one round before the instance is ready.
    let least = Some(secs(8) - millis(200));
    assert!(pauses.len() > 3 && pauses.iter().all(|pause| *pause > least), "{pauses:?}");
}

#[test]
#[ignore = "slow: long simulations"]
fn rolling_restart_goes_on_as_soon_as_the_checks_pass() {
    let is_short = |pause: &Option<Duration>| pause.is_some_and(|pause| pause < secs(3));
    let runs = pauses(|search| search.rng_seeds(0..=59));
    assert!(runs.iter().any(|run| run.len() == 2 && run.iter().all(is_short)), "{runs:?}");
}

#[test]
#[ignore = "slow: long simulations"]
fn service_that_does_not_recover_fails_while_faults_wait_for_it() {
    let search = Search::new(|sim| {
        sim.service("web", 1, async |process| {
            if process.elapsed() > secs(1) {
                Err("no second start".into())
            } else {
                pending().await
            }
        });
        sim.client("client", content_client);
    });
    let search = search.one_fault_at_a_time().without(FaultKind::DuringStartup);
    expect_panic("still exits with an error", || search.run());
}

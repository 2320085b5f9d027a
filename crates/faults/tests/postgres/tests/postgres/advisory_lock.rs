//! sqlx 0.9.1, unchanged, with a bug in its advisory locks that the search has found.

use std::cell::Cell;
use std::rc::Rc;

use chisme_faults::{Process, Result, Search, Simulation};
use sqlx09::Connection;
use sqlx09::postgres::{PgAdvisoryLock, PgPool, PgPoolOptions};
use tokio::time::{sleep, timeout};

use crate::locks::KEEPALIVE;
use crate::{URL, millis, secs};

const INSTANCES: usize = 2;

#[derive(Clone, Copy)]
enum Unlock {
    ReleaseNow,
    DropGuard,
}

/// Writes a report under the lock.
async fn report(pool: &PgPool, unlock: Unlock) -> sqlx09::Result<()> {
    let guard = PgAdvisoryLock::new("report").acquire(pool.acquire().await?).await?;
    sleep(millis(50)).await;
    match unlock {
        Unlock::ReleaseNow => drop(guard.release_now().await?),
        Unlock::DropGuard => drop(guard),
    }
    Ok(())
}

async fn cron(process: &Process, unlock: Unlock, has_reported: &Cell<bool>) -> Result {
    let options = PgPoolOptions::new().max_connections(3).after_release(|connection, _| {
        Box::pin(async { Ok(matches!(timeout(secs(1), connection.ping()).await, Ok(Ok(())))) })
    });
    let pool = options.connect_lazy(URL)?;
    loop {
        match timeout(secs(1), report(&pool, unlock)).await {
            Ok(Ok(())) => has_reported.set(true),
            Ok(Err(error)) => tracing::warn!(%error, "the report has failed"),
            Err(_) => tracing::warn!("the report has timed out"),
        }
        sleep(millis(process.random(200..900))).await;
    }
}

fn system(sim: &mut Simulation, unlock: Unlock) {
    sim.postgres(URL, KEEPALIVE);
    let has_reported = Rc::new([const { Cell::new(false) }; INSTANCES]);
    let seen = has_reported.clone();
    sim.service("cron", INSTANCES, async move |process| {
        cron(&process, unlock, &has_reported[process.index()]).await
    });
    sim.client("monitor", async move |process| {
        let round = async || {
            seen.iter().for_each(|flag| flag.set(false));
            sleep(secs(2)).await;
            match seen.iter().position(|flag| !flag.get()) {
                Some(index) => Err(format!("cron-{index} has written no report").into()),
                None => Ok(()),
            }
        };
        process.check(round).await;
        Ok(())
    });
}

#[test]
fn search_finds_that_a_cancelled_release_now_leaks_the_lock() {
    let search = Search::new(|sim| system(sim, Unlock::ReleaseNow));
    let report = search.try_run().expect_err("the search finds the bug").to_string();
    println!("{report}");
    assert!(report.contains("has written no report"), "{report}");
}

/// Shows that `release_now` is the cause, because nothing else differs from the test above.
#[test]
fn dropped_lock_guard_raises_no_false_alarm() {
    Search::new(|sim| system(sim, Unlock::DropGuard)).run();
}

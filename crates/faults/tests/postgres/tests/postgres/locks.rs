//! A service that migrates its database at its start, and the locks that a dead host leaves behind.

use std::path::Path;

use chisme_faults::{Fault, Result, Search, Simulation, replay};
use sqlx::migrate::Migrator;
use sqlx::postgres::PgPoolOptions;
use sqlx::{Connection, PgPool};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::bridge::{connect, simulate};
use crate::{URL, millis, report_of, secs};

pub const KEEPALIVE: &str = "
    alter role app set tcp_keepalives_idle = 10;
    alter role app set tcp_keepalives_interval = 2;
    alter role app set tcp_keepalives_count = 3;
    alter role app set tcp_user_timeout = '16s'";

async fn migrate_and_serve() -> Result {
    let migrator = Migrator::new(Path::new("migrations")).await?;
    timeout(secs(5), async { migrator.run(&PgPool::connect(URL).await?).await }).await??;
    let listener = TcpListener::bind("0.0.0.0:80").await?;
    loop {
        listener.accept().await?;
    }
}

fn system(schema: &'static str) -> impl Fn(&mut Simulation) + Sync {
    move |sim| {
        sim.postgres(URL, schema);
        sim.service("api", 2, async |_| migrate_and_serve().await);
        sim.client("ada", async |process| {
            let round = async || {
                for host in ["api-0:80", "api-1:80"] {
                    timeout(secs(1), TcpStream::connect(host)).await??;
                }
                Ok(())
            };
            process.check(round).await;
            Ok(())
        });
    }
}

#[test]
fn planted_bug_of_a_migration_without_keepalive_is_found() {
    for first in [0, 1_000, 2_000] {
        let search = Search::new(system("")).rng_seeds(first..=first + 199);
        let failure = search.try_run().expect_err("a dead host keeps the lock");
        println!("found after {} runs", failure.rng_seed() - first + 1);
        let report = failure.to_string();
        for expected in ["waits for a lock of api-", "pg_advisory_lock", "`tcp_keepalives_idle`"] {
            assert!(report.contains(expected), "{report}");
        }
        assert!(!report.contains("leave out"), "{report}");
    }
}

#[test]
fn migration_with_keepalive_raises_no_false_alarm() {
    Search::new(system(KEEPALIVE)).run();
}

#[test]
fn report_names_the_statement_the_dead_holder_of_a_row_and_the_setting() {
    let system = |sim: &mut Simulation| {
        sim.postgres(URL, "create table stock as select 1 as n");
        sim.service("web", 1, async |_| {
            let holder = connect("").await?;
            holder.batch_execute("begin; update stock set n = 2").await?;
            std::future::pending().await
        });
        sim.client("a", async |_| {
            sleep(millis(500)).await;
            let waiter = connect("").await?;
            timeout(secs(5), waiter.execute("update stock set n = 3", &[])).await??;
            Ok(())
        });
    };
    let report = report_of(|| replay(system, 1, &[Fault::power_off("web-0").at(secs(1))]));
    for expected in [
        "`update stock set n = 3` waits for a lock that web-0 holds",
        "Set `idle_in_transaction_session_timeout`",
    ] {
        assert!(report.contains(expected), "{report}");
    }
    let report = report_of(|| replay(system, 1, &[Fault::freeze("web-0").at(secs(1))]));
    assert!(report.contains("waits for a lock of web-0: update stock set n = 3"), "{report}");
    assert!(!report.contains("That connection is dead"), "{report}");
}

/// The pool of the guide "Test against a real Postgres".
#[test]
fn pool_that_limits_its_ping_frees_the_slot_of_a_dead_connection() {
    simulate("", async |process| {
        let options = PgPoolOptions::new().after_release(|connection, _| {
            Box::pin(async { Ok(matches!(timeout(secs(1), connection.ping()).await, Ok(Ok(())))) })
        });
        let pool = options.max_connections(1).acquire_timeout(secs(5)).connect(URL).await?;
        let mut connection = pool.acquire().await?;
        process.inject(Fault::blackhole(&["a"], &["db.prod.svc"])).await;
        assert!(timeout(secs(1), connection.ping()).await.is_err());
        drop(connection);
        Ok(pool.acquire().await.map(drop)?)
    });
}

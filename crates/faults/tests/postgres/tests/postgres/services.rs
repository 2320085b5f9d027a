//! Services on sqlx's pool, with and without the bugs of retries and fencing.

use anyhow::Result;
use chisme::{Cluster, Quorum};
use chisme_faults::{Process, Search, Simulation, cookie, replay};
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgPool, query, query_as, query_scalar};
use tokio::time::{sleep, timeout};

use crate::{URL, millis, report_of, secs};

const SCHEMA: &str = "
    alter role app set idle_in_transaction_session_timeout = '5s';
    create table log (id serial, value bigint, request bigint unique);
    create table fences (job text primary key, term bigint not null);
    insert into fences values ('invoices', 0);
    create table lease (holder bigint, epoch bigint, until timestamptz);
    insert into lease values (0, 0, '-infinity');
    create table jobs (id serial, done_at timestamptz);";

const RETRIED_INSERT: &str = "insert into log (value) values ($1)";
const IDEMPOTENT_INSERT: &str =
    "insert into log (value, request) values ($1, $1) on conflict do nothing";

const WRITE: &str = "insert into log (value) values ($1)";

/// The statement of the guide "Leader election".
const FENCE: &str = "update fences set term = $1 where job = 'invoices' and term <= $1";

/// Takes or renews the lease, and writes under it.
const LEASED_WRITE: &str = "
    with held as (
        update lease set epoch = epoch + (holder <> $1)::int, holder = $1, until = now() + '2s'
        where holder = $1 or until < current_timestamp returning epoch
    ) insert into log (value) select epoch from held";

/// What the log must satisfy: the number of its rows, and of the wrong ones.
const NO_DUPLICATE: &str = "select count(*), count(*) - count(distinct value) from log";
const NO_STALE_WRITE: &str = "
    select count(*), count(*) filter (where value < previous)
    from (select value, lag(value) over (order by id) as previous from log) as pairs";

fn pool() -> sqlx::Result<PgPool> {
    PgPoolOptions::new().acquire_timeout(secs(2)).connect_lazy(URL)
}

async fn execute(pool: &PgPool, sql: &str, value: i64) -> Result<()> {
    timeout(secs(2), query(sql).bind(value).execute(pool)).await??;
    Ok(())
}

async fn retry_inserts(insert: &str) -> Result<()> {
    let pool = pool()?;
    loop {
        let request = rand::random();
        while let Err(error) = execute(&pool, insert, request).await {
            tracing::warn!(%error, "retrying");
            sleep(millis(200)).await;
        }
        sleep(millis(rand::random_range(100..500))).await;
    }
}

async fn lead(host: &str, write: impl AsyncFn(&PgPool, i64) -> Result<()>) -> Result<()> {
    let cluster =
        Cluster::builder(format!("app@{host}")).cookie(cookie()).seed("app").start().await?;
    let candidacy = cluster.candidacy("writer", Quorum::majority_of(3)).await?;
    let pool = pool()?;
    loop {
        let leader = candidacy.elected().await?;
        while leader.is_held() {
            _ = timeout(secs(2), write(&pool, leader.term().into())).await;
            sleep(millis(200)).await;
        }
    }
}

async fn write_with_token(pool: &PgPool, term: i64) -> Result<()> {
    let mut transaction = pool.begin().await?;
    let fence = query(FENCE).bind(term).execute(&mut *transaction).await?;
    anyhow::ensure!(fence.rows_affected() == 1, "a newer leader has written");
    query(WRITE).bind(term).execute(&mut *transaction).await?;
    Ok(transaction.commit().await?)
}

async fn hold_lease() -> Result<()> {
    let pool = pool()?;
    let holder = rand::random();
    loop {
        _ = execute(&pool, LEASED_WRITE, holder).await;
        sleep(millis(500)).await;
    }
}

async fn work_on_queue() -> Result<()> {
    let pool = pool()?;
    loop {
        _ = timeout(secs(3), finish_job(&pool)).await;
        sleep(millis(rand::random_range(200..800))).await;
    }
}

async fn finish_job(pool: &PgPool) -> Result<()> {
    query("insert into jobs default values").execute(pool).await?;
    let mut transaction = pool.begin().await?;
    let next =
        "select id from jobs where done_at is null order by id limit 1 for update skip locked";
    let id: i32 = query_scalar(next).fetch_one(&mut *transaction).await?;
    sleep(millis(200)).await;
    let finish = "with job as (update jobs set done_at = now() where id = $1) insert into log (value) values ($1)";
    query(finish).bind(id).execute(&mut *transaction).await?;
    Ok(transaction.commit().await?)
}

fn system(
    audit: &'static str,
    run: impl AsyncFn(&Process) -> Result<()> + Copy + Sync + 'static,
) -> impl Fn(&mut Simulation) + Sync {
    move |sim| {
        sim.postgres(URL, SCHEMA);
        sim.service("app", 3, async move |process| Ok(run(&process).await?));
        sim.client("auditor", async move |process| check_log(&process, audit).await);
    }
}

async fn check_log(process: &Process, audit: &str) -> chisme_faults::Result {
    let pool = pool()?;
    let mut seen = 0;
    let round = async || {
        sleep(secs(2)).await;
        let (rows, wrong): (i64, i64) = query_as(audit).fetch_one(&pool).await?;
        assert!(wrong == 0, "the log has a wrong row");
        if std::mem::replace(&mut seen, rows) < rows { Ok(()) } else { Err("no new row".into()) }
    };
    process.check(round).await;
    Ok(())
}

/// Checks that four of five default searches find the bug, and that ten replays of each fail.
fn expect_found(system: impl Fn(&mut Simulation) + Sync) {
    let mut runs = Vec::new();
    for first in [0, 1_000, 2_000, 3_000, 4_000] {
        let Err(failure) = Search::new(&system).rng_seeds(first..=first + 199).try_run() else {
            continue;
        };
        for _ in 0..10 {
            let report = report_of(|| replay(&system, failure.rng_seed(), failure.faults()));
            assert!(report.contains("a wrong row"), "{report}");
        }
        runs.push(failure.rng_seed() - first + 1);
    }
    println!("found after {runs:?} runs");
    assert!(runs.len() >= 4);
}

#[test]
fn planted_bug_of_a_retried_insert_is_found() {
    expect_found(system(NO_DUPLICATE, async |_| retry_inserts(RETRIED_INSERT).await));
}

#[test]
fn planted_bug_of_a_leader_without_a_token_is_found() {
    expect_found(system(NO_STALE_WRITE, async |process| {
        lead(process.name(), async |pool, term| execute(pool, WRITE, term).await).await
    }));
}

#[test]
fn idempotent_insert_raises_no_false_alarm() {
    Search::new(system(NO_DUPLICATE, async |_| retry_inserts(IDEMPOTENT_INSERT).await)).run();
}

#[test]
fn fenced_leader_raises_no_false_alarm() {
    Search::new(system(NO_STALE_WRITE, async |process| {
        lead(process.name(), write_with_token).await
    }))
    .run();
}

#[test]
fn lease_by_now_raises_no_false_alarm() {
    Search::new(system(NO_STALE_WRITE, async |_| hold_lease().await)).run();
}

#[test]
fn job_queue_raises_no_false_alarm() {
    Search::new(system(NO_DUPLICATE, async |_| work_on_queue().await)).run();
}

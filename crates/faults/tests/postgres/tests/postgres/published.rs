//! A published job queue, unchanged, with a bug that the search has found.

use std::path::PathBuf;
use std::process::Command;

use chisme_faults::postgres::Schema;
use chisme_faults::{Process, Result, Search, Simulation};
use sqlx::{PgPool, query, query_scalar};
use sqlxmq::{CurrentJob, JobBuilder, JobRunnerOptions};
use tokio::time::{sleep, timeout};

use crate::{URL, millis, secs};

/// Returns the folder with sqlxmq's own migrations, in the sources that Cargo has downloaded.
fn migrations() -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    let output = cargo.args(["metadata", "--format-version=1"]).output().expect("run Cargo");
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let mut packages = metadata["packages"].as_array().expect("a list").iter();
    let package = packages.find(|package| package["name"] == "sqlxmq").expect("a dependency");
    PathBuf::from(package["manifest_path"].as_str().expect("a path")).with_file_name("migrations")
}

/// Records a payment and completes its job in one transaction, which sqlxmq's README says
/// happens exactly once.
async fn pay(mut job: CurrentJob) -> sqlx::Result<()> {
    let mut transaction = job.pool().begin().await?;
    query("insert into payments values ($1)").bind(job.id()).execute(&mut *transaction).await?;
    job.complete_with_transaction(transaction).await
}

async fn worker(_: Process) -> Result {
    let pool = PgPool::connect(URL).await?;
    let runner = JobRunnerOptions::new(&pool, |job| drop(tokio::spawn(pay(job))));
    let _running = runner.run().await?;
    std::future::pending().await
}

async fn shop(process: Process) -> Result {
    let pool = PgPool::connect_lazy(URL)?;
    let round = async || {
        sleep(millis(500)).await;
        query("create table if not exists payments (job uuid)").execute(&pool).await?;
        timeout(secs(2), JobBuilder::new("pay").spawn(&pool)).await??;
        let repeats = "select count(*) - count(distinct job) from payments";
        let repeats: i64 = query_scalar(repeats).fetch_one(&pool).await?;
        assert!(repeats == 0, "a job has paid twice");
        Ok(())
    };
    process.check(round).await;
    Ok(())
}

#[test]
fn search_finds_that_sqlxmq_commits_a_job_twice() {
    let schema = Schema::migrations(migrations());
    let system = |sim: &mut Simulation| {
        sim.postgres(URL, schema.clone());
        sim.service("worker", 2, worker);
        sim.client("shop", shop);
    };
    let report = Search::new(system).try_run().expect_err("the search finds the bug").to_string();
    println!("{report}");
    assert!(report.contains("a job has paid twice"), "{report}");
}

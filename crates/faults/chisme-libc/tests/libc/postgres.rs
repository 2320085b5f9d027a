//! One short run of a real client against a real Postgres. The thorough tests are in
//! `crates/faults/tests/postgres`, and run nightly.

use std::time::Duration;

use chisme_faults::{Process, Result, Simulation, replay};
use tokio::time::{Instant, sleep};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

const URL: &str = "postgres://app:secret@db:5432/shop";
const SCHEMA: &str = "CREATE TABLE notes (text text, written timestamptz)";

#[test]
#[ignore = "needs Postgres"]
fn statements_and_timeouts_follow_simulated_time() {
    let system = |sim: &mut Simulation| {
        sim.postgres(URL, SCHEMA);
        sim.client("app", app);
    };
    replay(system, 1, &[]);
}

async fn app(_: Process) -> Result {
    let first = connect().await?;
    first.execute("INSERT INTO notes VALUES ('current_timestamp', CURRENT_TIMESTAMP)", &[]).await?;
    sleep(Duration::from_secs(60)).await;
    let query = "SELECT text, floor(extract(epoch FROM now() - written))::int FROM notes";
    let note = first.query_one(query, &[]).await?;
    assert_eq!((note.get(0), note.get(1)), ("current_timestamp", 60));

    first.batch_execute("BEGIN; SELECT * FROM notes FOR UPDATE").await?;
    let second = connect().await?;
    second.batch_execute("SET lock_timeout = '30s'").await?;
    let started = Instant::now();
    let error = second.execute("DELETE FROM notes", &[]).await.expect_err("the row is locked");
    assert_eq!(error.code(), Some(&SqlState::LOCK_NOT_AVAILABLE));
    assert_eq!(started.elapsed().as_secs(), 30);
    Ok(())
}

async fn connect() -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(URL, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

//! Tests that the statements of different sessions overlap, as on a real server.

use std::pin::pin;

use chisme_faults::Result;
use futures_util::{FutureExt, TryStreamExt};
use tokio_postgres::Client;

use crate::bridge::{connect, simulate};

const SCHEMA: &str = "
    create table jobs (id int, is_claimed bool);
    insert into jobs values (1, false), (2, false);
    create table claims (id int)";

const INSERT_ONCE: &str = "insert into claims select 1 where not exists (table claims)";

#[derive(Clone, Copy, Debug)]
enum Protocol {
    Extended,
    Simple,
    SimpleWithBegin,
}

impl Protocol {
    const ALL: [Self; 3] = [Self::Extended, Self::Simple, Self::SimpleWithBegin];

    async fn run(self, client: &Client, sql: &str) -> Result {
        match self {
            Self::Extended => _ = client.execute(sql, &[]).await?,
            Self::Simple => client.batch_execute(sql).await?,
            Self::SimpleWithBegin => client.batch_execute(&format!("begin; {sql}; commit")).await?,
        }
        Ok(())
    }

    /// Runs a statement in two sessions at once, and returns the claims.
    async fn race(self, sql: &str) -> Result<Vec<i32>> {
        let (one, other) = (connect("").await?, connect("").await?);
        tokio::try_join!(self.run(&one, sql), self.run(&other, sql))?;
        let rows = one.query("select id from claims order by id", &[]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }
}

fn claim(lock: &str) -> String {
    format!(
        "with job as (
             update jobs set is_claimed = true
             where id = (select id from jobs where not is_claimed order by id limit 1 {lock})
             returning id
         ) insert into claims table job"
    )
}

#[test]
fn queue_hands_a_job_out_twice_unless_it_locks_the_row() {
    for protocol in Protocol::ALL {
        for (lock, claims) in [("", [1, 1]), ("for update skip locked", [1, 2])] {
            simulate(SCHEMA, async move |_| {
                assert_eq!(protocol.race(&claim(lock)).await?, claims, "{protocol:?}");
                Ok(())
            });
        }
    }
}

#[test]
fn insert_where_not_exists_inserts_twice() {
    for protocol in Protocol::ALL {
        simulate(SCHEMA, async move |_| {
            assert_eq!(protocol.race(INSERT_ONCE).await?, [1, 1], "{protocol:?}");
            Ok(())
        });
    }
}

#[test]
fn statement_has_committed_when_its_first_row_arrives() {
    simulate(SCHEMA, async |_| {
        let (writer, reader) = (connect("").await?, connect("").await?);
        let insert = "insert into claims values (1) returning id";
        let mut rows = pin!(writer.query_raw(insert, [0; 0]).await?);
        rows.try_next().await?.expect("a row");
        // The end of the answer confirms the commit, so the row must not be ahead of it.
        assert!(rows.try_next().now_or_never().is_some(), "the row has arrived on its own");
        assert_eq!(reader.simple_query("table claims").await?.len(), 3);
        Ok(())
    });
}

//! Tests that the database behaves like Postgres, in simulated time.

use std::pin::pin;
use std::time::{Instant, SystemTime};

use chisme_faults::postgres::Schema;
use chisme_faults::{Fault, Process, Result, replay};
use futures_util::{SinkExt, TryStreamExt};
use sqlx::migrate::Migrator;
use sqlx::postgres::PgListener;
use sqlx::{PgPool, query_scalar};
use tokio::time::{sleep, timeout};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

use crate::{URL, millis, report_of, secs};

const ROWS: &str = "create table rows (id int primary key); insert into rows values (1), (2)";
const LOCK_1: &str = "select from rows where id = 1 for update";
const LOCK_2: &str = "select from rows where id = 2 for update";

pub(crate) fn simulate(
    schema: impl Into<Schema>,
    main: impl AsyncFn(Process) -> Result + Copy + Sync + 'static,
) {
    let schema = schema.into();
    replay(
        |sim| {
            sim.postgres(URL, schema.clone());
            sim.client("a", main);
        },
        1,
        &[],
    );
}

pub(crate) async fn connect(parameters: &str) -> Result<Client> {
    let (client, connection) =
        tokio_postgres::connect(&format!("{URL}{parameters}"), NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn begin_with(sql: &str) -> Result<Client> {
    let client = connect("").await?;
    client.batch_execute(&format!("begin; {sql}")).await?;
    Ok(client)
}

/// Returns the error of a statement, and after how many whole seconds it came.
async fn failure(client: &Client, sql: &str) -> (SqlState, u64) {
    let start = Instant::now();
    let error = client.batch_execute(sql).await.expect_err("the statement fails");
    (error.code().expect("an error of the server").clone(), start.elapsed().as_secs())
}

#[test]
fn each_run_begins_with_the_migrations_and_has_the_names_of_the_url() {
    for _ in 0..2 {
        simulate(Schema::migrations("migrations"), async |_| {
            let pool = PgPool::connect(URL).await?;
            let add = "insert into notes default values returning concat(id, current_user, current_database())";
            assert_eq!(query_scalar::<_, String>(add).fetch_one(&pool).await?, "2appshop");
            Ok(())
        });
    }
}

#[test]
fn instances_can_migrate_by_themselves() {
    simulate("", async |_| {
        let migrate = async || {
            let migrator = Migrator::new(std::path::Path::new("migrations")).await?;
            anyhow::Ok(migrator.run(&PgPool::connect(URL).await?).await?)
        };
        tokio::try_join!(migrate(), migrate())?;
        assert_eq!(connect("").await?.query("table notes", &[]).await?.len(), 1);
        Ok(())
    });
}

#[test]
fn clocks_follow_simulated_time() {
    simulate(Schema::migrations("migrations"), async |_| {
        let client = begin_with("").await?;
        sleep(secs(100)).await;
        let sql = "insert into notes default values returning now(), created, clock_timestamp()";
        let row = client.query_one(sql, &[]).await?;
        let ages =
            [0, 1, 2].map(|index| row.get::<_, SystemTime>(index).elapsed().expect("the past"));
        assert_eq!(ages.map(|age| age.as_secs()), [100, 100, 0]);
        client.batch_execute("commit").await?;
        let row = client.query_one("select current_timestamp(3), 'current_date'", &[]).await?;
        assert!(row.get::<_, SystemTime>(0).elapsed()? < millis(20));
        assert_eq!(row.get::<_, &str>(1), "current_date");
        Ok(())
    });
}

#[test]
fn report_names_the_real_clock() {
    for (sql, is_real) in [
        ("select 'now'::timestamptz", true),
        ("select age(now())", true),
        ("select age(now(), current_timestamp)", false),
    ] {
        let main = async move |_| {
            connect("").await?.batch_execute(sql).await?;
            Err("wrong".into())
        };
        let report = report_of(|| simulate("", main));
        assert_eq!(report.contains("These read the real clock"), is_real, "{report}");
    }
}

#[test]
fn slow_query_takes_no_simulated_time() {
    simulate("alter database shop set statement_timeout = 50", async |_| {
        timeout(millis(20), connect("").await?.batch_execute("select pg_sleep(0.5)")).await??;
        Ok(())
    });
}

#[test]
fn waits_for_locks_time_out_in_simulated_time() {
    simulate(ROWS, async |_| {
        let holder = begin_with(LOCK_1).await?;
        let waiter = begin_with("set local lock_timeout = '1min'").await?;
        assert_eq!(failure(&waiter, LOCK_1).await, (SqlState::LOCK_NOT_AVAILABLE, 60));
        waiter.batch_execute("rollback").await?;
        let impatient = connect("?options=-c%20statement_timeout%3D3000").await?;
        assert_eq!(failure(&impatient, LOCK_1).await, (SqlState::QUERY_CANCELED, 3));

        // The local setting has ended with its transaction.
        let mut wait = pin!(waiter.batch_execute(LOCK_1));
        assert!(timeout(secs(100), &mut wait).await.is_err());
        holder.batch_execute("commit").await?;
        Ok(timeout(millis(20), wait).await??)
    });
}

#[test]
fn timeout_counts_in_the_batch_that_sets_it() {
    simulate(ROWS, async |_| {
        let _holder = begin_with(LOCK_1).await?;
        for (start, error) in [
            ("begin; set local lock_timeout = '2s'", SqlState::LOCK_NOT_AVAILABLE),
            ("set local statement_timeout = '2s'", SqlState::QUERY_CANCELED),
            ("select set_config('lock_timeout', '2s', true)", SqlState::LOCK_NOT_AVAILABLE),
            ("set lock_timeout = 5; reset all", SqlState::QUERY_CANCELED),
        ] {
            let waiter = connect("?options=-c%20statement_timeout%3D2500").await?;
            assert_eq!(failure(&waiter, &format!("{start}; {LOCK_1}")).await, (error, 2));
        }
        Ok(())
    });
}

#[test]
fn invalid_timeout_is_rejected() {
    simulate("", async |_| {
        let rejected = failure(&connect("").await?, "set statement_timeout = '5 seconds'").await;
        assert_eq!(rejected.0, SqlState::INVALID_PARAMETER_VALUE);
        assert!(connect("?options=-c%20lock_timeout%3D1m").await.is_err());
        Ok(())
    });
}

#[test]
fn batch_keeps_the_transactions_of_a_real_server() {
    let schema = "create table t (n int unique deferrable initially deferred)";
    simulate(schema, async |_| {
        let client = connect("").await?;
        for (sql, is_ok, rows) in [
            ("insert into t values (1); select 1 / 0", false, 0),
            ("insert into t values (1), (1)", false, 0),
            ("insert into t values (1); savepoint s", false, 0),
            ("insert into t values (1); begin; insert into t values (2); rollback", true, 0),
            ("insert into t values (1); commit; insert into t values (2); select 1 / 0", false, 1),
            ("lock t; insert into t values (2)", true, 2),
            ("vacuum t", true, 2),
        ] {
            assert_eq!(client.batch_execute(sql).await.is_ok(), is_ok, "{sql}");
            assert_eq!(client.query("table t", &[]).await?.len(), rows, "{sql}");
        }
        // Each statement has a description, a row and a completion, and nothing else arrives.
        assert_eq!(client.simple_query("select 1; select 2").await?.len(), 6);
        Ok(())
    });
}

#[test]
fn client_can_cancel_a_wait() {
    simulate(ROWS, async |_| {
        let _holder = begin_with(LOCK_1).await?;
        let waiter = connect("").await?;
        let cancel = async {
            sleep(secs(2)).await;
            waiter.cancel_token().cancel_query(NoTls).await
        };
        assert_eq!(tokio::join!(failure(&waiter, LOCK_1), cancel).0, (SqlState::QUERY_CANCELED, 2));
        Ok(())
    });
}

#[test]
fn deadlock_has_one_victim() {
    simulate(ROWS, async |_| {
        let (one, other) = (begin_with(LOCK_1).await?, begin_with(LOCK_2).await?);
        let results = tokio::join!(one.batch_execute(LOCK_2), other.batch_execute(LOCK_1));
        let ((Err(victim), Ok(())) | (Ok(()), Err(victim))) = results else {
            panic!("{results:?}");
        };
        assert_eq!(victim.code(), Some(&SqlState::T_R_DEADLOCK_DETECTED));
        Ok(())
    });
}

/// The cycle exists only through the order of the queue, which Postgres then changes.
#[test]
fn migration_under_traffic_is_no_deadlock() {
    simulate(format!("{ROWS}; create table users ()").as_str(), async |_| {
        let (reader, writer) = (begin_with("table users").await?, begin_with(LOCK_1).await?);
        let migration = begin_with("").await?;
        let after = async |seconds, client: &Client, sql| {
            sleep(secs(seconds)).await;
            client.batch_execute(&format!("{sql}; commit")).await
        };
        tokio::try_join!(
            after(1, &migration, "lock users"),
            after(2, &writer, "table users"),
            after(3, &reader, LOCK_1)
        )?;
        Ok(())
    });
}

/// Runs `wait` after 100 s, and ends the transaction of `holder` 10 s later.
async fn wait_for<T>(holder: &Client, end: &str, wait: impl Future<Output = T>) -> Result<T> {
    sleep(secs(100)).await;
    let mut wait = pin!(wait);
    assert!(timeout(secs(10), &mut wait).await.is_err(), "it waits");
    holder.batch_execute(end).await?;
    Ok(timeout(millis(50), wait).await?)
}

#[test]
fn waiter_keeps_its_own_start_time() {
    simulate("", async |_| {
        let holder = begin_with("select pg_advisory_xact_lock(1)").await?;
        let waiter = connect("").await?;
        let wait = waiter.query_one("select now() from pg_advisory_xact_lock(1)", &[]);
        let row = wait_for(&holder, "commit", wait).await??;
        assert_eq!(row.get::<_, SystemTime>(0).elapsed()?.as_secs_f64().round(), 10.0);
        Ok(())
    });
}

#[test]
fn wait_for_a_safe_snapshot_takes_simulated_time() {
    simulate(ROWS, async |_| {
        let serializable = "set transaction isolation level serializable";
        let writer = begin_with(&format!("{serializable}; delete from rows")).await?;
        let reader = begin_with(&format!("{serializable} read only deferrable")).await?;
        Ok(wait_for(&writer, "commit", reader.batch_execute("table rows")).await??)
    });
}

#[test]
fn terminated_session_frees_its_locks() {
    simulate(ROWS, async |_| {
        let holder = begin_with(LOCK_1).await?;
        let waiter = connect("").await?;
        let terminate = "select pg_terminate_backend(pid) from pg_stat_activity
            where datname = current_database() and state = 'idle in transaction'";
        wait_for(&connect("").await?, terminate, waiter.batch_execute(LOCK_1)).await??;
        assert!(holder.batch_execute("commit").await.is_err());
        Ok(())
    });
}

#[test]
fn keepalive_frees_the_session_lock_of_a_dead_host() {
    const LOCK: &str = "select pg_advisory_lock(1)";
    replay(
        |sim| {
            sim.postgres(URL, "");
            sim.service("web", 1, async |_| {
                let holder = connect("?options=-c%20tcp_keepalives_idle%3D5").await?;
                let settings = "set tcp_keepalives_interval = '2s'; set tcp_keepalives_count = 3";
                holder.batch_execute(&format!("{settings}; {LOCK}")).await?;
                std::future::pending().await
            });
            sim.client("a", async |process| {
                sleep(secs(2)).await;
                connect("").await?.batch_execute(LOCK).await?;
                assert_eq!(process.elapsed().as_secs(), 11);
                Ok(())
            });
        },
        1,
        &[Fault::power_off("web-0").at(secs(1))],
    );
}

#[test]
fn waiting_statement_dies_with_the_host() {
    simulate(ROWS, async |process| {
        let _holder = begin_with(LOCK_1).await?;
        let waiter = connect("").await?;
        assert!(timeout(secs(1), waiter.batch_execute("delete from rows")).await.is_err());
        process.inject(Fault::kill("db.prod.svc").lasting(secs(1))).await;
        sleep(secs(2)).await;
        assert_eq!(connect("").await?.query("table rows", &[]).await?.len(), 2);
        Ok(())
    });
}

#[test]
fn rewriting_keeps_the_meaning_of_statements() {
    let dump = "\\restrict key\ncreate table queues (lock_timeout int);
        alter table queues owner to postgres;\n\\unrestrict key\n";
    simulate(dump, async |_| {
        let client = connect("").await?;
        client.batch_execute("update queues set lock_timeout = 30").await?;
        let sql =
            r"select E'it\'s current_date' || lower('É'), current_timestamp (3), current_date";
        let row = client.query_one(sql, &[]).await?;
        assert_eq!(row.get::<_, &str>(0), "it's current_dateé");
        assert!(row.get::<_, SystemTime>("current_timestamp").elapsed()? < millis(20));
        let row = client.query_one("select 'set lock_timeout = 1', $$current_date$$", &[]).await?;
        assert_eq!((row.get(0), row.get(1)), ("set lock_timeout = 1", "current_date"));
        Ok(())
    });
}

#[test]
fn roles_begin_anew_in_each_run_and_can_give_up_their_privileges() {
    for _ in 0..2 {
        simulate("alter role app nosuperuser createrole", async |_| {
            let client = connect("").await?;
            client.batch_execute("create role reader; select now()").await?;
            let denied = failure(&client, "table pg_authid").await;
            assert_eq!(denied.0, SqlState::INSUFFICIENT_PRIVILEGE);
            Ok(())
        });
    }
}

#[test]
fn row_of_a_dead_host_is_locked_until_the_idle_timeout() {
    for (fault, waits) in [(Fault::kill("web-0"), 0), (Fault::power_off("web-0"), 28)] {
        replay(
            |sim| {
                let timeout = "alter role app set idle_in_transaction_session_timeout = '30s'";
                sim.postgres(URL, format!("{ROWS}; {timeout}").as_str());
                sim.service("web", 1, async |_| {
                    let _holder = begin_with(LOCK_1).await?;
                    std::future::pending().await
                });
                sim.client("a", async move |_| {
                    sleep(millis(1_500)).await;
                    let start = Instant::now();
                    begin_with(LOCK_1).await?;
                    assert_eq!(start.elapsed().as_secs(), waits);
                    Ok(())
                });
            },
            1,
            &[fault.at(secs(1))],
        );
    }
}

#[test]
fn copy_and_notifications_work() {
    simulate(ROWS, async |_| {
        let mut listener = PgListener::connect(URL).await?;
        listener.listen("news").await?;
        let client = connect("").await?;
        let mut rows = pin!(client.copy_in("copy rows from stdin").await?);
        for id in 3..50_000 {
            rows.feed(std::io::Cursor::new(format!("{id}\n"))).await?;
        }
        assert_eq!(rows.finish().await?, 49_997);
        let mut more = PgPool::connect(URL).await?.acquire().await?;
        let mut copy = more.copy_in_raw("copy rows from stdin").await?;
        copy.send(&b"0\n"[..]).await?;
        copy.finish().await?;
        let copied: Vec<_> = client.copy_out("copy rows to stdout").await?.try_collect().await?;
        assert_eq!(copied.len(), 50_000);

        client.batch_execute("notify news, 'hello'").await?;
        assert_eq!(timeout(millis(20), listener.recv()).await??.payload(), "hello");
        Ok(())
    });
}

#[test]
fn local_url_works_and_data_survives_a_restart_of_the_host() {
    const LOCAL: &str = "postgresql://app%40eu@localhost/my%20shop";
    replay(
        |sim| {
            sim.postgres(LOCAL, ROWS);
            sim.client("a", async |process| {
                let pool = PgPool::connect(LOCAL).await?;
                sqlx::query("delete from rows where id = 1").execute(&pool).await?;
                process.inject(Fault::kill("postgres").lasting(secs(1))).await;
                assert_eq!(query_scalar::<_, i32>("table rows").fetch_all(&pool).await?, [2]);
                Ok(())
            });
        },
        1,
        &[],
    );
}

#[test]
fn mistakes_are_explained() {
    let report = report_of(|| simulate("create tabel x ()", async |_| Ok(())));
    assert!(report.contains("the schema fails: syntax error"), "{report}");
    let report = report_of(|| simulate("create table x (); copy x from stdin", async |_| Ok(())));
    assert!(report.contains("pg_dump --inserts"), "{report}");
    assert!(report_of(|| drop(Schema::migrations("tests"))).contains("has no migration"));
}

//! Tests connections that vanish without a reset, and what rescues a service from them.

use std::cell::Cell;
use std::rc::Rc;

use chisme_faults::{Fault, Process, Result, Search, Simulation, replay};
use chisme_sim::{millis, secs};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::report_of;

/// How a worker protects itself against a silent database.
#[derive(Clone, Copy)]
enum Guard {
    None,
    Timeout,
    Keepalive,
}

async fn database(_: Process) -> Result {
    let listener = TcpListener::bind("0.0.0.0:80").await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        tokio::spawn(async move {
            while let Ok(byte) = stream.read_u8().await {
                sleep(millis(300)).await;
                _ = stream.write_u8(byte).await;
            }
        });
    }
}

async fn work(guard: Guard, answers: &Cell<u32>) -> Result {
    let mut db = TcpStream::connect("db:80").await?;
    if let Guard::Keepalive = guard {
        // With the default of nine probes, this gives up after 150 s.
        let keepalive = TcpKeepalive::new().with_time(secs(60)).with_interval(secs(10));
        SockRef::from(&db).set_tcp_keepalive(&keepalive)?;
    }
    loop {
        db.write_u8(1).await?;
        match guard {
            Guard::Timeout => timeout(secs(2), db.read_u8()).await??,
            Guard::None | Guard::Keepalive => db.read_u8().await?,
        };
        answers.set(answers.get() + 1);
    }
}

fn system(guard: Guard) -> impl Fn(&mut Simulation) + Sync {
    move |sim| {
        let answers = Rc::new(Cell::new(0));
        let counted = Rc::clone(&answers);
        sim.dependency("db", database);
        sim.service("worker", 1, async move |_| work(guard, &counted).await);
        sim.client("monitor", async move |process| {
            let round = async || {
                sleep(secs(1)).await;
                if answers.take() == 0 { Err("no progress".into()) } else { Ok(()) }
            };
            process.check(round).await;
            Ok(())
        });
    }
}

fn blackhole() -> [Fault; 1] {
    [Fault::blackhole(&["worker-0"], &["db"]).at(secs(2))]
}

#[test]
fn wait_without_a_timeout_is_reported_with_its_remedy() {
    let report = report_of(|| replay(system(Guard::None), 1, &blackhole()));
    assert!(report.starts_with("Silently drop the open connections between"), "{report}");
    assert!(report.contains("Give each call a timeout"), "{report}");
}

#[test]
fn timeout_or_keepalive_rescues_a_service() {
    replay(system(Guard::Timeout), 1, &blackhole());
    replay(system(Guard::Keepalive), 1, &blackhole());
}

#[test]
fn chosen_time_for_recovery_does_not_wait_for_tcp() {
    let strict = |sim: &mut Simulation| {
        system(Guard::Keepalive)(sim);
        sim.recover_within(secs(60));
    };
    let report = report_of(|| replay(strict, 1, &blackhole()));
    assert!(report.contains("still fails its check after 60.0s"), "{report}");
}

#[test]
fn instance_may_find_its_connection_dead_long_after_the_fault() {
    let system = |sim: &mut Simulation| {
        sim.run_for(secs(70));
        sim.dependency("db", database);
        sim.service("worker", 1, async |_| {
            let mut db = TcpStream::connect("db:80").await?;
            loop {
                sleep(secs(60)).await;
                db.write_u8(1).await?;
                timeout(secs(2), db.read_u8()).await??;
            }
        });
    };
    replay(system, 1, &blackhole());
}

#[test]
#[ignore = "slow: long simulations"]
fn search_finds_the_missing_timeout_and_passes_the_service_that_has_one() {
    // The limit saves simulating the 15 minutes after which TCP ends some of the hangs.
    let unguarded = |sim: &mut Simulation| {
        system(Guard::None)(sim);
        sim.recover_within(secs(30));
    };
    let failure = Search::new(unguarded).try_run().expect_err("the worker hangs");
    assert!(failure.to_string().starts_with("Silently drop"), "{failure}");
    Search::new(system(Guard::Timeout)).rng_seeds(0..=19).run();
}

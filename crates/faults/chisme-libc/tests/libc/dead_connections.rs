//! Tests connections that vanish without a reset, and what rescues a service from them.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use chisme_faults::{Fault, Process, Result, Search, Simulation, replay};
use chisme_faults_tests::{millis, secs};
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
    /// With this time before each probe. TCP gives up after nine probes.
    Keepalive(Duration),
    /// A timeout after which the worker goes on with the same connection.
    IgnoredTimeout,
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
    if let Guard::Keepalive(time) = guard {
        let keepalive = TcpKeepalive::new().with_time(time).with_interval(time);
        SockRef::from(&db).set_tcp_keepalive(&keepalive)?;
    }
    loop {
        db.write_u8(1).await?;
        match guard {
            Guard::Timeout => timeout(secs(2), db.read_u8()).await??,
            Guard::IgnoredTimeout => match timeout(secs(2), db.read_u8()).await {
                Ok(answer) => answer?,
                Err(_) => continue,
            },
            Guard::None | Guard::Keepalive(_) => db.read_u8().await?,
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
fn wait_for_tcp_is_reported_with_its_remedies() {
    for guard in [Guard::None, Guard::IgnoredTimeout, Guard::Keepalive(secs(15))] {
        let report = report_of(|| replay(system(guard), 1, &blackhole()));
        assert!(report.starts_with("Silently drop the open connections between"), "{report}");
        assert!(report.contains("worker-0 still has a connection to 10.0.0.1:80"), "{report}");
        for remedy in ["a timeout", "TCP_USER_TIMEOUT", "recover_within", "FaultKind::Blackhole"] {
            assert!(report.contains(remedy), "{report}");
        }
    }
}

#[test]
fn timeout_or_short_keepalive_rescues_a_service() {
    replay(system(Guard::Timeout), 1, &blackhole());
    replay(system(Guard::Keepalive(secs(3))), 1, &blackhole());
}

#[test]
fn longer_time_for_recovery_allows_a_long_keepalive() {
    let patient = |sim: &mut Simulation| {
        system(Guard::Keepalive(secs(15)))(sim);
        sim.recover_within(secs(160));
    };
    replay(patient, 1, &blackhole());
}

#[test]
fn service_that_has_closed_its_dead_connection_is_not_advised_a_timeout() {
    let with_another_bug = |sim: &mut Simulation| {
        // The database is an instance too, and keeps its end of the dead connection.
        sim.service("db", 1, database);
        sim.service("worker", 1, async |_| {
            sleep(secs(1)).await;
            work(Guard::Timeout, &Cell::new(0)).await
        });
        sim.client("audit", async |process| {
            process.check(async || Err("a message is missing".into())).await;
            Ok(())
        });
    };
    let fault = [Fault::blackhole(&["worker-0"], &["db-0"]).at(secs(2))];
    let report = report_of(|| replay(with_another_bug, 1, &fault));
    assert!(report.contains("a message is missing") && !report.contains("a timeout"), "{report}");
}

#[test]
fn spare_connection_of_a_service_that_has_reconnected_is_not_blamed() {
    let with_another_bug = |sim: &mut Simulation| {
        sim.dependency("db", database);
        sim.service("worker", 1, async |_| {
            let _spare = TcpStream::connect("db:80").await?;
            loop {
                _ = work(Guard::Timeout, &Cell::new(0)).await;
            }
        });
        sim.client("audit", async |process| {
            process.check(async || Err("a message is missing".into())).await;
            Ok(())
        });
    };
    let report = report_of(|| replay(with_another_bug, 1, &blackhole()));
    assert!(report.contains("a message is missing") && !report.contains("a timeout"), "{report}");
}

#[test]
fn wait_for_a_host_that_has_lost_power_is_reported_with_its_remedies() {
    let system = |sim: &mut Simulation| {
        sim.service("db", 1, database);
        sim.client("subscriber", async |_| {
            sleep(secs(1)).await;
            Ok(TcpStream::connect("db:80").await?.read_u8().await.map(drop)?)
        });
    };
    let power_off = Fault::power_off("db-0").at(secs(2)).lasting(secs(1));
    for fault in [power_off.clone(), power_off.with_new_address()] {
        let report = report_of(|| replay(system, 1, &[fault]));
        assert!(report.contains("subscriber still has a connection to"), "{report}");
        assert!(report.contains("keepalive") && report.contains("FaultKind::PowerOff"), "{report}");
    }
}

#[test]
fn hang_without_a_fault_is_not_blamed_on_the_network() {
    let system = |sim: &mut Simulation| sim.client("ada", async |_| std::future::pending().await);
    let report = report_of(|| replay(system, 1, &[]));
    assert!(report.contains("recover_within") && !report.contains("a timeout"), "{report}");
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
    let failure = Search::new(system(Guard::None)).try_run().expect_err("the worker hangs");
    assert!(failure.to_string().starts_with("Silently drop"), "{failure}");
    Search::new(system(Guard::Timeout)).rng_seeds(0..=19).run();
}

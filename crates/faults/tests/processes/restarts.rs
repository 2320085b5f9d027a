//! Tests when an instance is restarted after an error, and where it comes back.

use std::future::pending;
use std::io::ErrorKind;

use chisme_faults::net::{TcpListener, TcpStream, lookup_host};
use chisme_faults::{Fault, FaultKind, Process, Search, Simulation, replay};
use chisme_faults_tests::{millis, secs};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::expect_panic;
use super::search::content_client;

async fn listen(_: Process) -> chisme_faults::Result {
    let listener = TcpListener::bind("0.0.0.0:80").await?;
    let mut streams = Vec::new();
    loop {
        streams.push(listener.accept().await?);
    }
}

async fn connect_once(_: Process) -> chisme_faults::Result {
    let _db = TcpStream::connect("db:80").await?;
    pending().await
}

#[test]
fn instance_that_fails_during_a_fault_is_restarted_as_the_timeline_shows() {
    let system = |sim: &mut Simulation| {
        sim.dependency("db", listen);
        sim.service("web", 1, async |process| {
            let _db = TcpStream::connect("db:80").await?;
            panic!("connected after {} s", process.elapsed().as_secs())
        });
    };
    let fault = [Fault::reset(&["web-0"], &["db"]).lasting(secs(3))];
    for expected in ["fails, and will be restarted: connection refused", "connected after 3 s"] {
        expect_panic(expected, || replay(system, 1, &fault));
    }
}

/// Runs an instance that returns an error at second `at`, and a fault from second 5 to 6.
fn fail_once_at(at: u64) {
    replay(
        |sim| {
            sim.run_for(secs(20));
            sim.dependency("db", listen);
            sim.service("web", 1, async move |process| {
                if process.elapsed() > secs(1) {
                    return pending().await;
                }
                sleep(secs(at)).await;
                Err("broken".into())
            });
        },
        1,
        &[Fault::reset(&["web-0"], &["db"]).at(secs(5)).lasting(secs(1))],
    );
}

#[test]
fn error_before_the_first_fault_or_after_the_recovery_fails_the_run() {
    expect_panic("web-0 exits with an error: broken", || fail_once_at(4));
    fail_once_at(5);
    fail_once_at(13);
    expect_panic("raise `Simulation::time_scale`", || fail_once_at(14));
}

#[test]
fn instance_that_keeps_failing_fails_the_run_although_the_checks_pass() {
    let system = |sim: &mut Simulation| {
        sim.dependency("db", listen);
        sim.service("web", 1, connect_once);
        sim.client("client", content_client);
    };
    expect_panic("web-0 still exits with an error after 38.0s", || {
        replay(system, 1, &[Fault::reset(&["web-0"], &["db"]).at(millis(5))]);
    });
}

#[test]
fn slow_crash_loop_fails_the_run() {
    let system = |sim: &mut Simulation| {
        sim.dependency("db", listen);
        sim.service("web", 1, async |_| {
            sleep(secs(10)).await;
            Err("out of memory".into())
        });
    };
    let faults = [
        Fault::kill("web-0").at(secs(1)).lasting(secs(1)),
        Fault::reset(&["web-0"], &["db"]).at(secs(11)).lasting(secs(1)),
    ];
    expect_panic("web-0 exits with an error: out of memory", || replay(system, 1, &faults));
}

#[test]
#[ignore = "slow: long simulations"]
fn client_is_not_restarted_and_learns_how_to_avoid_faults_at_the_start() {
    let system = |sim: &mut Simulation| {
        sim.service("web", 1, listen);
        sim.client("client", async |process| {
            TcpStream::connect("web:80").await?;
            content_client(process).await
        });
    };
    expect_panic("leave out `FaultKind::DuringStartup`", || Search::new(system).run());
    Search::new(system).without(FaultKind::DuringStartup).rng_seeds(0..=49).run();
}

#[test]
fn reset_delivers_the_last_request_and_refuses_connections_until_it_ends() {
    replay(
        |sim| {
            sim.dependency("db", async |_| {
                let listener = TcpListener::bind("0.0.0.0:80").await?;
                let (mut stream, _) = listener.accept().await?;
                assert_eq!(stream.read_u8().await?, 7);
                assert_eq!(
                    stream.write_u8(8).await.expect_err("reset").kind(),
                    ErrorKind::ConnectionReset
                );
                pending().await
            });
            sim.client("a", async |process| {
                let mut stream = TcpStream::connect("db:80").await?;
                stream.write_u8(7).await?;
                process.inject(Fault::reset(&["db"], &["a"]).lasting(secs(1))).await;
                assert_eq!(
                    stream.read_u8().await.expect_err("reset").kind(),
                    ErrorKind::ConnectionReset
                );
                let refused = TcpStream::connect("db:80").await.expect_err("refused");
                assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
                sleep(secs(1)).await;
                TcpStream::connect("db:80").await?;
                Ok(())
            });
        },
        1,
        &[],
    );
}

#[test]
fn old_address_is_silent_after_the_last_writes_have_left() {
    replay(
        |sim| {
            sim.service("web", 1, async |_| {
                let shutdown = chisme::shutdown_signal();
                let listener = TcpListener::bind("0.0.0.0:80").await?;
                let (mut stream, _) = listener.accept().await?;
                shutdown.await;
                Ok(stream.write_u8(7).await?)
            });
            sim.client("a", async |process| {
                let mut stream = TcpStream::connect("web:80").await?;
                let old = stream.peer_addr()?;
                process
                    .inject(Fault::terminate("web-0").with_new_address().lasting(millis(5)))
                    .await;
                assert_eq!(timeout(secs(1), stream.read_u8()).await??, 7);
                sleep(secs(1)).await;
                assert_ne!(lookup_host("web-0:80").await?.next(), Some(old));
                assert!(timeout(secs(60), TcpStream::connect(old)).await.is_err());
                TcpStream::connect("web:80").await?;
                Ok(())
            });
        },
        1,
        &[],
    );
    let nowhere = [Fault::freeze("a").with_new_address()];
    expect_panic("restarts no process", || replay(|sim| sim.client("a", listen), 1, &nowhere));
}

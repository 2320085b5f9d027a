//! Tests which panics end only their process, with `restart_after_panic`.

use std::future::pending;
use std::panic::catch_unwind;

use chisme_faults::net::{TcpListener, TcpStream};
use chisme_faults::{Fault, Process, Result, Simulation, replay};
use chisme_faults_tests::secs;
use tokio::time::sleep;

use super::expect_panic;

/// Runs `main` as an instance whose database refuses connections for the first 3 s.
fn start(
    configure: fn(&mut Simulation),
    main: impl AsyncFn(Process) -> Result + Copy + Sync + 'static,
) {
    let system = |sim: &mut Simulation| {
        configure(sim);
        sim.dependency("db", async |_| {
            let _listener = TcpListener::bind("0.0.0.0:80").await?;
            pending().await
        });
        sim.service("web", 1, main);
    };
    replay(system, 1, &[Fault::reset(&["web-0"], &["db"]).lasting(secs(3))]);
}

async fn connect(_: Process) -> Result {
    let _db = TcpStream::connect("db:80").await.expect("no database");
    pending().await
}

#[test]
fn report_suggests_the_setting_that_restarts_an_instance_after_a_panic() {
    expect_panic("call `Simulation::restart_after_panic`", || start(|_| {}, connect));
    start(Simulation::restart_after_panic, connect);
}

#[test]
fn tolerated_panic_is_noted_with_its_place() {
    let configure = |sim: &mut Simulation| {
        sim.restart_after_panic();
        sim.client("a", async |_| {
            sleep(secs(5)).await;
            Err("the end".into())
        });
    };
    expect_panic(&format!("web-0 has panicked at {}:", file!()), || start(configure, connect));
}

#[test]
fn other_panics_still_fail_the_run() {
    expect_panic("web-0 panics: no database", || {
        start(Simulation::restart_after_panic, async |process| {
            tokio::task::spawn_local(connect(process)).await?
        });
    });
    expect_panic("web-0 panics: caught", || {
        start(Simulation::restart_after_panic, async |_| {
            _ = catch_unwind(|| panic!("caught"));
            pending().await
        });
    });
    expect_panic("web-0 still exits with an error", || {
        start(Simulation::restart_after_panic, async |_| panic!("at each start"));
    });
    expect_panic("web-0 panics: without a fault", || {
        let system = |sim: &mut Simulation| {
            sim.restart_after_panic();
            sim.service("web", 1, async |_| panic!("without a fault"));
        };
        replay(system, 1, &[]);
    });
}

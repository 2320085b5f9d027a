//! Tests that nothing leaves a simulation in silence.

use std::cell::Cell;
use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::rc::Rc;
use std::sync::{Mutex, OnceLock};

use chisme_sim::secs;
use chisme_test::{Fault, Result, replay};
use tokio::net::{TcpListener, TcpStream, UdpSocket, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::{in_own_program, report_of, simulate};

#[track_caller]
fn expect_report(expected: &str, main: impl AsyncFn() -> Result + Copy + Sync + 'static) {
    let report = report_of(|| simulate(1, async move |_| main().await));
    assert!(report.contains(expected), "{report}");
}

#[test]
fn sockets_that_are_not_simulated_fail_the_run_even_if_the_error_is_ignored() {
    expect_report("a opens a UDP socket\n\nOnly TCP", async || {
        _ = UdpSocket::bind("127.0.0.1:0").await;
        Ok(())
    });
    expect_report("a opens a Unix or raw socket", async || {
        _ = UnixStream::connect("postgres.sock").await;
        Ok(())
    });
    expect_report("a waits on a blocking socket", async || {
        _ = spawn_blocking(|| std::net::TcpStream::connect("a:80")).await?;
        Ok(())
    });
    expect_report("a waits on a blocking socket", async || {
        _ = std::net::TcpListener::bind("0.0.0.0:80")?.accept();
        Ok(())
    });
    expect_report("a waits on a blocking socket", async || {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        _ = std::net::TcpStream::connect_timeout(&listener.local_addr()?, secs(1));
        Ok(())
    });
    expect_report("a calls `dup` on a socket", async || {
        _ = std::net::TcpListener::bind("0.0.0.0:80")?.try_clone();
        Ok(())
    });
}

#[test]
fn thread_of_a_process_does_not_reach_the_real_network() {
    static REAL: OnceLock<std::net::TcpListener> = OnceLock::new();
    let real = REAL.get_or_init(|| std::net::TcpListener::bind("127.0.0.1:0").expect("a port"));
    expect_report("a uses a socket on a thread of its own", async || {
        let addr = REAL.get().ok_or("no listener")?.local_addr()?;
        let nested = move || std::thread::spawn(move || std::net::TcpStream::connect(addr)).join();
        _ = std::thread::spawn(nested).join();
        Ok(())
    });
    real.set_nonblocking(true).expect("a socket");
    assert!(real.accept().is_err());
}

#[test]
fn second_runtime_fails_the_run() {
    expect_report("a runs a second runtime", async || {
        let nested = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async { TcpStream::connect("10.0.0.1:80").await })
        };
        _ = spawn_blocking(nested).await;
        Ok(())
    });
}

#[test]
fn socket_in_a_static_fails_the_next_run() {
    static KEPT: Mutex<Option<TcpListener>> = Mutex::new(None);
    simulate(1, async |_| {
        let listener = TcpListener::bind("0.0.0.0:80").await?;
        *KEPT.lock()? = Some(listener);
        Ok(())
    });
    expect_report("a uses a socket of another process or run", async || {
        _ = KEPT.lock()?.as_ref().map(TcpListener::local_addr);
        Ok(())
    });
    // Any thread can close it.
    KEPT.lock().expect("no task panics").take();
}

#[test]
fn process_may_drop_the_socket_of_another() {
    replay(
        |sim| {
            let shared = Rc::new(Cell::new(None));
            let taken = Rc::clone(&shared);
            sim.dependency("owner", async move |_| {
                shared.set(Some(TcpListener::bind("0.0.0.0:80").await?));
                std::future::pending().await
            });
            sim.client("other", async move |_| {
                drop(taken.take().ok_or("no listener")?);
                Ok(())
            });
        },
        1,
        &[],
    );
}

#[test]
fn what_runs_in_real_time_is_noted_although_the_test_passes() {
    let Some(mut program) = in_own_program() else {
        return simulate(1, async |_| {
            std::thread::spawn(|| {});
            spawn_blocking(|| {
                loop {
                    std::thread::sleep(secs(1));
                }
            });
            assert_eq!(tokio::process::Command::new("echo").output().await?.stdout, b"\n");
            Ok(())
        });
    };
    let output = program.output().expect("run the test");
    let stderr = String::from_utf8_lossy(&output.stderr);
    for note in
        ["starts a thread", "starts a child", "waits for a real descriptor", "never returns"]
    {
        assert_eq!(stderr.matches(note).count(), 1, "{output:?}");
    }
}

#[test]
fn report_has_the_notes_of_its_run() {
    expect_report("Note: the simulated process a starts a thread", async || {
        _ = std::thread::spawn(|| panic!("on a thread")).join();
        Ok(())
    });
}

#[test]
fn service_may_wait_for_a_signal_and_ctrl_c_still_ends_the_test() {
    let Some(mut program) = in_own_program() else {
        let service = async |_| {
            let mut terminate = signal(SignalKind::terminate())?;
            tokio::select! {
                _ = terminate.recv() => panic!("no signal is simulated"),
                _ = tokio::signal::ctrl_c() => panic!("no signal is simulated"),
            }
        };
        // SAFETY: A shell makes its background jobs ignore this signal. The default needs no code.
        unsafe { libc::signal(libc::SIGINT, libc::SIG_DFL) };
        let fault = Fault::terminate("web-0").at(secs(1)).lasting(secs(1));
        replay(|sim| sim.service("web", 1, service), 1, &[fault]);
        // SAFETY: The call has no preconditions.
        unsafe { libc::raise(libc::SIGINT) };
        return;
    };
    let output = program.output().expect("run the test");
    assert_eq!(output.status.signal(), Some(libc::SIGINT), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("chisme::shutdown_signal"));
}

/// Checks that `main` ends the test program with a failure and a report.
#[track_caller]
fn expect_last_report(expected: &str, main: impl AsyncFn() -> Result + Copy + Sync + 'static) {
    let Some(mut program) = in_own_program() else {
        return simulate(1, async move |_| main().await);
    };
    let output = program.output().expect("run the test");
    assert_eq!(output.status.code(), Some(101), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
}

#[test]
fn exit_of_a_process_does_not_pass_the_test() {
    expect_last_report("a calls `std::process::exit`", async || std::process::exit(0));
}

#[test]
#[ignore = "slow: waits 60 s for the watchdog"]
fn deadlock_ends_the_test_program_with_a_report() {
    expect_last_report("a stays busy", async || {
        let lock = Mutex::new(());
        let _held = lock.lock();
        drop(lock.lock());
        Ok(())
    });
}

#[test]
#[ignore = "slow: waits 30 s for the watchdog"]
fn blocking_task_that_keeps_its_turn_fails_the_run() {
    expect_report("a stays busy", async || {
        let (mut reader, _writer) = std::io::pipe()?;
        spawn_blocking(move || reader.read(&mut [0]));
        sleep(secs(1)).await;
        Ok(())
    });
}

#[test]
#[ignore = "slow: waits 30 s for the watchdog"]
fn loop_that_only_yields_fails_the_run() {
    expect_report("a stays busy", async || {
        loop {
            tokio::task::yield_now().await;
        }
    });
}

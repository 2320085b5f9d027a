//! Tests that nothing leaves a simulation in silence.

use std::cell::Cell;
use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, Once, OnceLock};
use std::time::Duration;

use chisme_faults::{Fault, Result, Search, Simulation, replay};
use chisme_faults_tests::secs;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream, UdpSocket, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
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
    expect_report("a uses multicast or broadcast\n\nA simulated datagram", async || {
        _ = UdpSocket::bind("0.0.0.0:0").await?.send_to(&[1], "224.0.0.251:5353").await;
        Ok(())
    });
    expect_report("a uses multicast or broadcast", async || {
        let socket = UdpSocket::bind("0.0.0.0:5353").await?;
        _ = socket.join_multicast_v4([224, 0, 0, 251].into(), [0; 4].into());
        Ok(())
    });
    expect_report("a uses multicast or broadcast", async || {
        _ = UdpSocket::bind("0.0.0.0:0").await?.set_broadcast(true);
        Ok(())
    });
    expect_report("a waits on a blocking socket", async || {
        _ = std::net::UdpSocket::bind("0.0.0.0:0")?.recv(&mut [0]);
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
fn task_that_waits_for_a_thread_fails_the_run_with_its_name() {
    expect_report("a waits for its own thread `driver`", async || {
        wake_tasks_from_threads(Duration::ZERO).await
    });
}

#[test]
fn task_that_waits_for_a_thread_fails_the_run_although_its_process_is_busy() {
    expect_report("a waits for its own thread `driver`", async || {
        wake_tasks_from_threads(Duration::from_millis(50)).await
    });
}

/// Starts threads that each wake a task. The process computes for `busy` after each start.
async fn wake_tasks_from_threads(busy: Duration) -> Result {
    // One thread is enough, unless an overloaded machine does not run it in time.
    for _ in 0..20 {
        let (sender, mut answers) = mpsc::channel(1);
        tokio::spawn(async move { answers.recv().await });
        sleep(secs(1)).await;
        let driver = std::thread::Builder::new().name("driver".to_owned());
        driver.spawn(move || sender.try_send(()))?;
        let end = real_uptime()? + busy;
        while real_uptime()? < end {}
        sleep(secs(1)).await;
    }
    Ok(())
}

/// Reads the only clock that is not simulated.
fn real_uptime() -> Result<Duration> {
    let text = std::fs::read_to_string("/proc/uptime")?;
    let (seconds, _) = text.split_once(' ').ok_or("no uptime")?;
    Ok(Duration::from_secs_f64(seconds.parse()?))
}

#[test]
fn failure_is_printed_before_it_is_shrunk() {
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    let system = |sim: &mut Simulation| {
        // As if the time limit of a CI job had ended the program.
        if HAS_FAILED.load(Relaxed) {
            std::process::abort();
        }
        let has_started = Cell::new(false);
        sim.service("shop", 1, async move |_| {
            HAS_FAILED.store(has_started.replace(true), Relaxed);
            assert!(!HAS_FAILED.load(Relaxed), "the stock is negative");
            std::future::pending().await
        });
        sim.client("ada", async |process| {
            process.check(async || Ok(())).await;
            Ok(())
        });
    };
    let Some(mut program) = in_own_program() else { return Search::new(system).run() };
    let stderr = String::from_utf8(program.output().expect("run the test").stderr).expect("a text");
    assert!(stderr.contains(": seed ") && stderr.contains("shop-0 panics: the stock"), "{stderr}");
}

#[test]
fn report_has_the_notes_of_earlier_runs() {
    static TIMER: Once = Once::new();
    let search = Search::new(|sim| {
        sim.service("web", 1, async |_| {
            TIMER.call_once(|| drop(std::thread::spawn(|| {})));
            std::future::pending().await
        });
        sim.client("a", async |_| Err("no tick".into()));
    });
    let report = search.try_run().expect_err("the client fails").to_string();
    assert!(report.contains("web-0 starts a thread"), "{report}");
}

/// Runs a pooled client: a task in the process `owner`, which sends what `user` hands to it.
fn report_of_pool(user: &'static str, faults: &[Fault]) -> String {
    let system = |sim: &mut Simulation| {
        let (sender, requests) = mpsc::channel(1);
        let requests = Cell::new(Some(requests));
        let use_pool = async move |process: &chisme_faults::Process| {
            sleep(secs(1)).await;
            if process.name() == user {
                _ = sender.send(7).await;
            }
            sleep(secs(1)).await;
            Err("the end".into())
        };
        sim.client("other", {
            let use_pool = use_pool.clone();
            async move |process| use_pool(&process).await
        });
        sim.client("owner", async move |process| {
            let listener = TcpListener::bind("0.0.0.0:80").await?;
            let mut stream = TcpStream::connect(listener.local_addr()?).await?;
            let mut requests = requests.take().ok_or("restarted")?;
            tokio::spawn(async move { stream.write_u8(requests.recv().await?).await.ok() });
            use_pool(&process).await
        });
    };
    report_of(|| replay(system, 1, faults))
}

#[test]
fn client_that_two_processes_share_is_noted() {
    let note = "owner writes to one of its connections on behalf of another process";
    for faults in [&[][..], &[Fault::freeze("owner")], &[Fault::kill("owner")]] {
        let faults = Vec::from_iter(faults.iter().map(|fault| fault.clone().at(secs(1) / 2)));
        assert!(report_of_pool("other", &faults).contains(note), "{faults:?}");
        assert!(!report_of_pool("owner", &faults).contains(note), "{faults:?}");
    }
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
#[ignore = "slow: polls five million times"]
fn loop_that_only_yields_fails_the_run() {
    expect_report("a stays busy", async || {
        loop {
            tokio::task::yield_now().await;
        }
    });
}

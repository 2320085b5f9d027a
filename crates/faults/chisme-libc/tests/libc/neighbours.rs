//! Tests the code that shares a program with a simulation: other tests, signal handlers, and the
//! destructors of threads.

use std::cell::RefCell;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Instant, SystemTime};

use chisme_faults_tests::millis;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::{in_own_program, report_of, simulate};

async fn echo() -> io::Result<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mut stream = TcpStream::connect(("localhost", listener.local_addr()?.port())).await?;
    stream.write_u8(7).await?;
    listener.accept().await?.0.read_u8().await
}

/// Uses real sockets, time and random numbers, and returns one of the latter.
fn ordinary_test() -> io::Result<u64> {
    // The kernel dates this file, with its own clock.
    let kernel_time = std::fs::metadata("/proc/thread-self/comm")?.modified()?;
    let difference = SystemTime::now().duration_since(kernel_time);
    assert!(difference.unwrap_or_else(|error| error.duration()).as_secs() < 600);

    let start = Instant::now();
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async { sleep(millis(5)).await });
    assert!(start.elapsed() >= millis(5));
    assert_eq!(runtime.block_on(echo())?, 7);
    std::net::UdpSocket::bind("127.0.0.1:0")?;
    Ok(std::thread::spawn(|| RandomState::new().hash_one(0)).join().expect("no panic"))
}

#[test]
fn other_tests_keep_the_real_functions_and_do_not_disturb_a_simulation() {
    let is_over = AtomicBool::new(false);
    let simulations = || {
        let mut results = HashSet::new();
        while results.is_empty() || !is_over.load(SeqCst) {
            results.insert(simulate(1, async |_| {
                Ok((echo().await?, SystemTime::now(), RandomState::new().hash_one(0)))
            }));
        }
        results
    };
    std::thread::scope(|scope| {
        let simulations = [(); 2].map(|()| scope.spawn(simulations));
        let ordinary = scope.spawn(|| (0..20).map(|_| ordinary_test()).collect()).join();
        is_over.store(true, SeqCst);
        let numbers: io::Result<HashSet<u64>> = ordinary.expect("no panic");
        assert_eq!(numbers.expect("the calls succeed").len(), 20);
        let [one, other] = simulations.map(|thread| thread.join().expect("no panic"));
        assert!(one.len() == 1 && one == other, "{one:?} {other:?}");
    });
    ordinary_test().expect("the test's own thread is real after a simulation");
}

#[test]
fn runs_leave_no_descriptor_open() {
    if let Some(mut program) = in_own_program() {
        let output = program.output().expect("run the test");
        return assert!(output.status.success(), "{output:?}");
    }
    let count = || std::fs::read_dir("/proc/self/fd").expect("list the descriptors").count();
    let before = count();
    for _ in 0..100 {
        simulate(1, async |_| {
            tokio::task::spawn_blocking(|| std::thread::sleep(millis(60_000)));
            Ok(echo().await?)
        });
    }
    // tokio keeps a few, and the threads of the last runs may still be ending.
    assert!(count() < before + 50);
}

#[test]
fn lack_of_descriptors_fails_the_test_although_a_blocking_task_waits() {
    if let Some(mut program) = in_own_program() {
        let output = program.output().expect("run the test");
        return assert!(output.status.success(), "{output:?}");
    }
    // SAFETY: The pointer is valid.
    unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &libc::rlimit { rlim_cur: 40, rlim_max: 40 }) };
    let service =
        async |_| Ok(tokio::task::spawn_blocking(|| std::thread::sleep(millis(900))).await?);
    let report = report_of(|| chisme_faults::replay(|sim| sim.service("web", 40, service), 1, &[]));
    assert!(report.contains("ulimit -n"), "{report}");
}

#[test]
fn signal_handler_may_interrupt_any_call() {
    static HANDLED: AtomicU64 = AtomicU64::new(0);
    static TARGET: AtomicU64 = AtomicU64::new(0);
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    extern "C" fn handler(_: libc::c_int) {
        _ = Instant::now();
        // SAFETY: These calls are async-signal-safe, and `errno` is restored.
        unsafe {
            let errno = *libc::__errno_location();
            libc::getrandom([0_u8; 8].as_mut_ptr().cast(), 8, 0);
            libc::write(-1, std::ptr::null(), 0);
            libc::close(-1);
            *libc::__errno_location() = errno;
        }
        HANDLED.fetch_add(1, SeqCst);
    }
    // SAFETY: The handler is async-signal-safe, and no other test uses the signal.
    unsafe { libc::signal(libc::SIGUSR2, handler as extern "C" fn(_) as libc::sighandler_t) };
    let sender = std::thread::spawn(|| {
        while !IS_DONE.load(SeqCst) {
            let thread = TARGET.load(SeqCst) as libc::pid_t;
            // SAFETY: The call fails if the thread has ended, or has not begun.
            unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), thread, libc::SIGUSR2) };
            std::thread::sleep(millis(1) / 10);
        }
    });
    while HANDLED.load(SeqCst) < 500 {
        simulate(1, async |_| {
            // SAFETY: The call has no preconditions.
            TARGET.store(unsafe { libc::gettid() } as u64, SeqCst);
            for _ in 0..20 {
                assert_eq!(echo().await?, 7);
            }
            Ok(())
        });
    }
    IS_DONE.store(true, SeqCst);
    sender.join().expect("no panic");
}

#[test]
fn destructor_of_a_thread_may_call_libc() {
    static HAS_RUN: AtomicBool = AtomicBool::new(false);
    struct Late(Option<std::net::TcpListener>);
    impl Drop for Late {
        fn drop(&mut self) {
            _ = (Instant::now(), RandomState::new());
            assert!(self.0.take().is_some_and(|listener| listener.local_addr().is_err()));
            HAS_RUN.store(true, SeqCst);
        }
    }
    thread_local!(static LATE: RefCell<Late> = const { RefCell::new(Late(None)) });
    chisme_faults::replay(
        |sim| {
            // Destructors run in the reverse order of first use, so the simulation's runs first.
            LATE.with(|_| {});
            sim.client("a", async |_| {
                let listener = std::net::TcpListener::bind("0.0.0.0:80")?;
                LATE.with_borrow_mut(|late| late.0 = Some(listener));
                Ok(())
            });
        },
        1,
        &[],
    );
    assert!(HAS_RUN.load(SeqCst));
}

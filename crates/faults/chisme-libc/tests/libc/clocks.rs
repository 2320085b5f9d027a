//! Tests clocks and random numbers, and that a skipped process misses nothing.

use std::cell::UnsafeCell;
use std::collections::HashSet;
use std::ffi::CStr;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use chisme::{Cluster, Quorum};
use chisme_faults::{Fault, Result, cookie, replay};
use chisme_faults_tests::{micros, millis, secs};
use rand::TryRng;
use rand::rngs::SysRng;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, sleep_until};

use crate::{expect_about, expect_repeats, simulate};

#[test]
fn clocks_follow_the_simulation() {
    simulate(1, async |_| {
        assert_eq!(UNIX_EPOCH.elapsed()?, secs(1_800_000_000) + millis(100));
        let (start, date) = (Instant::now(), SystemTime::now());
        assert!(start.checked_sub(secs(86_400)).is_some());
        sleep(secs(60)).await;
        sleep(millis(2)).await;
        expect_about(start.elapsed(), millis(60_002));
        assert_eq!(date.elapsed()?, start.elapsed());
        // SAFETY: The function accepts a null pointer.
        assert_eq!(unsafe { libc::time(std::ptr::null_mut()) }, 1_800_000_060);
        Ok(())
    });
}

#[test]
fn deadline_has_passed_when_its_timer_fires() {
    simulate(1, async |_| {
        for length in [0, 1, 5, 50] {
            let deadline = Instant::now() + millis(length);
            sleep_until(deadline.into()).await;
            assert!(Instant::now() > deadline || length == 0);
        }
        let (start, limit) = (Instant::now(), millis(50));
        for _ in 0..10 {
            sleep(limit.saturating_sub(start.elapsed())).await;
        }
        assert!(start.elapsed() > limit);
        Ok(())
    });
}

#[test]
fn uname_has_the_name_of_the_simulated_host() {
    simulate(1, async |_| {
        // SAFETY: The struct consists of arrays, which `uname` fills with C strings.
        unsafe {
            let mut system: libc::utsname = std::mem::zeroed();
            assert_eq!(libc::uname(&raw mut system), 0);
            assert_eq!(CStr::from_ptr(system.nodename.as_ptr()), c"a");
            assert_eq!(CStr::from_ptr(system.sysname.as_ptr()), c"Linux");
        }
        Ok(())
    });
}

/// A condition variable of C, with its mutex.
struct Condition(UnsafeCell<libc::pthread_cond_t>, UnsafeCell<libc::pthread_mutex_t>);

// SAFETY: Both are made to be shared between threads.
unsafe impl Sync for Condition {}

impl Condition {
    fn wait(&self, seconds: i64) -> i32 {
        // SAFETY: All pointers are valid, and the mutex is held during the wait.
        unsafe {
            let mut deadline: libc::timespec = std::mem::zeroed();
            libc::clock_gettime(libc::CLOCK_REALTIME, &raw mut deadline);
            deadline.tv_sec += seconds;
            libc::pthread_mutex_lock(self.1.get());
            let result = libc::pthread_cond_timedwait(self.0.get(), self.1.get(), &deadline);
            libc::pthread_mutex_unlock(self.1.get());
            result
        }
    }
}

#[test]
fn condition_variable_of_c_waits_in_simulated_time() {
    static CONDITION: Condition = Condition(
        UnsafeCell::new(libc::PTHREAD_COND_INITIALIZER),
        UnsafeCell::new(libc::PTHREAD_MUTEX_INITIALIZER),
    );
    simulate(1, async |_| {
        let start = Instant::now();
        assert_eq!(CONDITION.wait(60), libc::ETIMEDOUT);
        assert_eq!(spawn_blocking(|| CONDITION.wait(30)).await?, libc::ETIMEDOUT);
        let waiter = spawn_blocking(|| CONDITION.wait(30));
        sleep(secs(1)).await;
        // SAFETY: The condition variable is initialised.
        unsafe { libc::pthread_cond_signal(CONDITION.0.get()) };
        assert_eq!((waiter.await?, start.elapsed().as_secs()), (0, 91));
        Ok(())
    });
}

#[test]
fn clock_of_a_frozen_process_keeps_running() {
    simulate(1, async |process| {
        let start = Instant::now();
        process.inject(Fault::freeze("a").lasting(secs(9))).await;
        assert_eq!(start.elapsed().as_secs(), 9);
        Ok(())
    });
}

#[test]
fn blocking_the_runtime_takes_simulated_time() {
    simulate(1, async |process| {
        let start = Instant::now();
        std::thread::sleep(secs(60));
        assert_eq!(start.elapsed(), secs(60));
        let (_sender, receiver) = std::sync::mpsc::channel::<()>();
        assert!(receiver.recv_timeout(secs(40)).is_err());
        while start.elapsed() < millis(100_001) {}
        assert!(start.elapsed() < millis(100_001) + micros(10));
        sleep(millis(1)).await;
        assert_eq!(process.elapsed().as_secs(), 100);
        Ok(())
    });
}

/// Asks each source: std, getrandom 0.2 (rand 0.8 and ring), and the current getrandom.
fn random_values() -> Result<(Vec<u8>, [u8; 32], u64)> {
    let order = (0..50).collect::<HashSet<u8>>().into_iter().collect();
    let mut bytes = [0; 32];
    getrandom::getrandom(&mut bytes)?;
    Ok((order, bytes, SysRng.try_next_u64()?))
}

#[test]
fn random_numbers_repeat_with_the_seed() {
    let one = expect_repeats(async |_| random_values());
    let other = simulate(2, async |_| random_values());
    assert!(one.0 != other.0 && one.1 != other.1 && one.2 != other.2);
    simulate(1, async |_| {
        assert_ne!(random_values()?.1, random_values()?.1);
        Ok(())
    });
}

#[test]
fn static_that_the_first_run_fills_leaves_other_random_numbers_alone() {
    let with_static = simulate(1, async |_| {
        getrandom::getrandom(&mut [0; 64])?;
        random_values()
    });
    assert_eq!(with_static, simulate(1, async |_| random_values()));
}

#[test]
fn restarted_process_gets_other_random_numbers() {
    replay(
        |sim| {
            let seen = std::cell::RefCell::new(HashSet::new());
            sim.service("web", 2, async move |_| {
                assert!(seen.borrow_mut().insert(random_values()?.2));
                Ok(())
            });
        },
        1,
        &[],
    );
}

#[test]
fn idle_process_wakes_up_for_a_channel_of_another() {
    replay(
        |sim| {
            let signal = Arc::new(Notify::new());
            let sender = Arc::clone(&signal);
            sim.dependency("sender", async move |_| {
                loop {
                    sleep(secs(1)).await;
                    sender.notify_one();
                }
            });
            sim.client("receiver", async move |process| {
                signal.notified().await;
                assert_eq!(process.elapsed(), secs(1));
                let signal = Arc::clone(&signal);
                tokio::spawn(async move { signal.notified().await }).await?;
                assert_eq!(process.elapsed(), secs(2));
                Ok(())
            });
        },
        1,
        &[],
    );
}

#[test]
fn nodes_replace_a_frozen_leader() {
    replay(
        |sim| {
            sim.service("web", 3, async |process| {
                let builder = Cluster::builder(format!("web@{}", process.name()));
                let cluster = builder.cookie(cookie()).seed("web").start().await?;
                loop {
                    cluster.lead("job", Quorum::majority_of(3)).await?.lost().await;
                }
            });
            sim.client("operator", async |process| {
                sleep(secs(5)).await;
                let first = process.leader("job").ok_or("no leader")?;
                process.inject(Fault::freeze(first)).await;
                sleep(secs(5)).await;
                assert_ne!(process.leader("job").ok_or("no successor")?, first);
                Ok(())
            });
        },
        1,
        &[],
    );
}

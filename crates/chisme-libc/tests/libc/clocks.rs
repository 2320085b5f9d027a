//! Tests clocks and random numbers, and that a skipped process misses nothing.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use chisme::Cluster;
use chisme_sim::{micros, millis, secs};
use chisme_test::{Fault, Result, cookie, replay};
use rand::TryRng;
use rand::rngs::SysRng;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::{expect_repeats, simulate};

#[test]
fn clocks_follow_the_simulation() {
    simulate(1, async |_| {
        assert_eq!(UNIX_EPOCH.elapsed()?, secs(1_800_000_000) + millis(100));
        let (start, date) = (Instant::now(), SystemTime::now());
        assert!(start.checked_sub(secs(86_400)).is_some());
        sleep(secs(60)).await;
        sleep(millis(2)).await;
        assert_eq!([start.elapsed(), date.elapsed()?], [millis(60_002); 2]);
        // SAFETY: The function accepts a null pointer.
        assert_eq!(unsafe { libc::time(std::ptr::null_mut()) }, 1_800_000_060);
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
                    cluster.lead("job", 3).await?.lost().await;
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

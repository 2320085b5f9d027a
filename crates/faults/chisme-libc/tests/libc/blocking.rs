//! Tests that the tasks of `spawn_blocking` take turns with the runtime.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use chisme_faults::{Fault, replay};
use chisme_faults_tests::{millis, secs};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking, yield_now};
use tokio::time::sleep;

use crate::{expect_about, expect_repeats, report_of, simulate};

#[test]
fn order_of_blocking_and_async_tasks_repeats() {
    expect_repeats(async |_| {
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut tasks = JoinSet::new();
        for number in 0..40 {
            let shared = Arc::clone(&order);
            tasks.spawn_blocking(move || shared.lock().expect("no task panics").push(number));
            if number % 7 == 0 {
                yield_now().await;
            }
            order.lock()?.push(-number);
        }
        tasks.join_all().await;
        Ok(order.lock()?.clone())
    });
}

#[test]
fn blocking_tasks_sleep_side_by_side_in_simulated_time() {
    simulate(1, async |_| {
        let start = Instant::now();
        let long = spawn_blocking(|| std::thread::sleep(secs(60)));
        spawn_blocking(|| std::thread::sleep(millis(7))).await?;
        expect_about(start.elapsed(), millis(7));
        long.await?;
        expect_about(start.elapsed(), secs(60));
        // By now, the idle threads have ended.
        sleep(secs(20)).await;
        expect_about(spawn_blocking(move || start.elapsed()).await?, secs(80));
        Ok(())
    });
}

#[test]
fn blocking_task_can_wait_for_an_async_one() {
    simulate(1, async |_| {
        let start = Instant::now();
        let (sender, mut receiver) = mpsc::channel(1);
        let runtime = tokio::runtime::Handle::current();
        let consumer = spawn_blocking(move || {
            while receiver.blocking_recv().is_some() {}
            runtime.block_on(sleep(secs(1)));
            let (_sender, silent) = std::sync::mpsc::channel::<()>();
            silent.recv_timeout(secs(10))
        });
        for _ in 0..3 {
            sleep(secs(1)).await;
            sender.send(()).await?;
        }
        drop(sender);
        assert!(consumer.await?.is_err());
        expect_about(start.elapsed(), secs(14));
        Ok(())
    });
}

#[test]
fn runtime_can_wait_for_a_lock_of_a_blocking_task() {
    simulate(1, async |_| {
        let start = Instant::now();
        let value = Arc::new(Mutex::new(0));
        let shared = Arc::clone(&value);
        spawn_blocking(move || {
            let mut value = shared.lock().expect("no task panics");
            std::thread::sleep(secs(3));
            *value = 7;
        });
        sleep(secs(1)).await;
        assert_eq!(*value.lock()?, 7);
        expect_about(start.elapsed(), secs(3));
        Ok(())
    });
}

#[test]
fn blocking_task_stops_with_its_process() {
    for fault in [Fault::kill, Fault::freeze, Fault::terminate] {
        replay(
            |sim| {
                let count = Arc::new(AtomicU64::new(0));
                let seen = Arc::clone(&count);
                sim.service("web", 1, async move |_| {
                    let count = Arc::clone(&count);
                    spawn_blocking(move || {
                        while count.fetch_add(1, Relaxed) < 9 {
                            std::thread::sleep(secs(1));
                        }
                    });
                    chisme::shutdown_signal().await;
                    Ok(())
                });
                sim.client("observer", async move |_| {
                    sleep(secs(8)).await;
                    assert_eq!(seen.load(Relaxed), 3);
                    Ok(())
                });
            },
            1,
            &[fault("web-0").at(millis(2_500))],
        );
    }
}

#[test]
fn logs_and_panics_of_a_blocking_task_are_reported() {
    let report = report_of(|| {
        simulate(1, async |_| {
            let task = spawn_blocking(|| {
                tracing::info!("hashing");
                log::warn!("salt is low");
                panic!("out of salt")
            });
            _ = task.await;
            Ok(())
        });
    });
    assert!(report.contains("a  hashing") && report.contains("a panics: out of salt"), "{report}");
    assert!(report.contains("a  salt is low\n"), "{report}");
}

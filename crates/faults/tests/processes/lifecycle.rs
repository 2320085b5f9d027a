//! Tests that process faults reach all of the user's code, and that no panic goes unseen.

use std::assert_matches;
use std::cell::RefCell;
use std::future::pending;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};

use chisme::{Event, Leader, Quorum};
use chisme_faults::{Fault, Process, replay};
use chisme_faults_tests::{millis, secs};
use tokio::time::{Instant, sleep};

use super::{expect_panic, join};

/// What processes have done, each entry with the second in which it happened.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    fn push(&self, text: &str) {
        let process = Process::current().expect("a process runs");
        self.entries().push(format!("{} {text}", process.elapsed().as_secs()));
    }

    fn entries(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().expect("no task panics")
    }
}

struct FlushOnDrop(Log);

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        self.0.push("flush");
    }
}

/// Applies a fault to `web-0` from 10 s to 20 s. Returns what `main` has logged by 50 s, and what a
/// peer has seen of its node.
fn story(
    fault: fn(&str) -> Fault,
    main: impl AsyncFn(Process, Log) -> chisme_faults::Result + Copy + Sync + 'static,
) -> Vec<String> {
    let story = Log::default();
    replay(
        |sim| {
            let log = Log::default();
            let shared = log.clone();
            let story = story.clone();
            sim.service("web", 1, async move |process| main(process, shared.clone()).await);
            sim.client("peer", async move |process| {
                let cluster = join(&process, "web").await?;
                let mut events = cluster.events();
                let end = Instant::now() + secs(50);
                while let Ok(Some(event)) = tokio::time::timeout_at(end, events.next()).await {
                    match event {
                        Event::Down(member) => {
                            log.push(&format!("{:?}", member.down_cause.ok_or("no cause")?.reason))
                        }
                        Event::Left(_) => log.push("Left"),
                        _ => {}
                    }
                }
                story.entries().clone_from(&log.entries());
                Ok(())
            });
        },
        1,
        &[fault("web-0").at(secs(10)).lasting(secs(10))],
    );
    story.entries().clone()
}

async fn leader(process: Process, log: Log) -> chisme_faults::Result {
    log.push("start");
    let _buffer = FlushOnDrop(log.clone());
    let shutdown = chisme::shutdown_signal();
    let cluster = join(&process, "web").await?;
    let leader = cluster.lead("job", Quorum::allow_split_brain()).await?;
    tokio::select! {
        biased;
        () = leader.lost() => log.push("lost"),
        () = shutdown => log.push("signal"),
    }
    cluster.leave().await;
    sleep(secs(1)).await;
    Ok(())
}

#[test]
fn killed_process_runs_no_more_code() {
    assert_eq!(story(Fault::kill, leader), ["0 start", "10 ProcessExited", "20 start"]);
}

#[test]
fn host_without_power_is_silent() {
    let story = story(Fault::power_off, leader);
    assert!(
        matches!(&story[..], [_, down, start] if down.ends_with("NoResponse") && start == "20 start"),
        "{story:?}"
    );
}

#[test]
fn frozen_process_stays_a_member_and_wakes_up_without_its_lease() {
    assert_eq!(
        story(Fault::freeze, leader),
        ["0 start", "20 lost", "20 Left", "21 flush", "22 start"]
    );
}

#[test]
fn terminated_process_shuts_down_gracefully() {
    assert_eq!(
        story(Fault::terminate, leader),
        ["0 start", "10 signal", "10 Left", "11 flush", "20 start"]
    );
}

#[test]
fn terminated_process_is_killed_without_a_handler_or_after_its_grace_period() {
    async fn member(process: Process, _: Log) -> chisme_faults::Result {
        let _cluster = join(&process, "web").await?;
        pending().await
    }
    assert_eq!(story(Fault::terminate, member), ["10 ProcessExited"]);
    let stubborn = story(Fault::terminate, async |process, log| {
        let _ignored = chisme::shutdown_signal();
        member(process, log).await
    });
    assert_matches!(&stubborn[..], [down] if down.starts_with("40 "));
}

#[test]
fn client_can_aim_a_fault_and_sees_the_lease_expire() {
    for fault in [Fault::freeze, Fault::kill] {
        replay(
            |sim| {
                let guards = Rc::new(RefCell::new(Vec::new()));
                let shared = Rc::clone(&guards);
                sim.service("web", 3, async move |process| {
                    let leader =
                        join(&process, "web").await?.lead("job", Quorum::majority_of(3)).await?;
                    shared.borrow_mut().push(leader);
                    pending().await
                });
                sim.client("operator", async move |process| {
                    sleep(secs(5)).await;
                    let first = process.leader("job").ok_or("no leader")?;
                    process.inject(fault(first)).await;
                    sleep(secs(5)).await;
                    assert_ne!(process.leader("job").ok_or("no successor")?, first);
                    assert!(guards.borrow().iter().map(Leader::is_held).eq([false, true]));
                    Ok(())
                });
            },
            1,
            &[],
        );
    }
}

#[track_caller]
fn expect_failure(
    expected: &str,
    main: impl AsyncFn() -> chisme_faults::Result + Copy + Sync + 'static,
) {
    expect_panic(expected, || replay(|sim| sim.client("a", async move |_| main().await), 1, &[]));
}

#[test]
fn panic_in_any_task_fails_the_run() {
    expect_failure("a panics: in a task", async || {
        tokio::spawn(async { panic!("in a task") });
        sleep(millis(100)).await;
        Ok(())
    });
    expect_failure("a panics", async || std::panic::resume_unwind(Box::new(())));
    expect_failure("a panics: on a thread", async || {
        _ = tokio::task::spawn_blocking(|| panic!("on a thread")).await;
        Ok(())
    });
}

#[test]
fn tasks_end_with_the_main_function() {
    replay(
        |sim| {
            sim.client("a", async |_| {
                tokio::spawn(async { panic!("the process has exited") });
                Ok(())
            })
        },
        1,
        &[],
    );
}

#[test]
#[ignore = "slow: a long simulation"]
fn mistakes_are_explained() {
    expect_failure("exits with an error: no disk (", async || Err("no disk")?);
    expect_failure("has not returned", async || pending().await);
    expect_failure("use chisme_libc as _;", async || {
        tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        Ok(())
    });
    expect_panic("there is no host \"typo\"", || replay(|_| {}, 1, &[Fault::kill("typo")]));
}

#[test]
#[ignore = "slow: waits 30 s for the watchdog"]
fn process_that_keeps_time_from_advancing_fails_the_run() {
    expect_failure("stays busy", async || {
        let (_sender, receiver) = std::sync::mpsc::channel::<()>();
        Ok(tokio::task::spawn_blocking(move || receiver.recv()).await??)
    });
}

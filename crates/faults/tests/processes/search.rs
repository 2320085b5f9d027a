//! Tests what a search finds, and how it reports a failure.

use std::cell::Cell;
use std::fmt::Debug;
use std::future::pending;
use std::rc::Rc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use chisme::Quorum;
use chisme_faults::{Failure, Fault, FaultKind, Process, Search, Simulation, replay};
use chisme_faults_tests::{millis, secs};
use tokio::time::sleep;

use super::wallet::{Bug, call, wallet};
use super::{expect_panic, join};

/// The height of a screen, in lines.
const SCREEN: usize = 50;

/// Searches with the default number of seeds, and checks the report if there is one. `service`
/// describes the service with the bug, or with `None` the correct one.
fn find<B: Copy, D: Fn(&mut Simulation) + Sync>(
    service: fn(Option<B>) -> D,
    (bug, symptom): (B, &str),
    first_seed: u64,
) -> Option<Failure> {
    let search = Search::new(service(Some(bug))).rng_seeds(first_seed..=first_seed + 199);
    let failure = search.try_run().err()?;
    let report = failure.to_string();
    assert!(report.contains(symptom) && !report.contains("does not repeat"), "{report}");
    assert!(report.lines().count() <= SCREEN, "{report}");
    expect_panic(symptom, || replay(service(Some(bug)), failure.rng_seed(), failure.faults()));
    replay(service(None), failure.rng_seed(), failure.faults());
    Some(failure)
}

/// Checks that nine of ten searches find each bug, and shrink it to one or two faults.
pub(super) fn expect_found<B: Copy + Debug, D: Fn(&mut Simulation) + Sync>(
    service: fn(Option<B>) -> D,
    bugs: &[(B, &str)],
) {
    let searches: u64 =
        std::env::var("CHISME_TEST_SEARCHES").map_or(1, |text| text.parse().expect("a number"));
    let mut fault_counts = Vec::new();
    for &bug in bugs {
        let found: Vec<Failure> =
            (0..searches).filter_map(|n| find(service, bug, n * 1_000)).collect();
        let runs: Vec<u64> = found.iter().map(|failure| failure.rng_seed() % 1_000 + 1).collect();
        println!(
            "{:?} was found in {} of {searches} searches, after {runs:?} runs",
            bug.0,
            found.len()
        );
        assert!(10 * found.len() as u64 >= 9 * searches);
        fault_counts.extend(found.iter().map(|failure| failure.faults().len()));
    }
    println!("faults after shrinking: {fault_counts:?}");
    let small = fault_counts.iter().filter(|count| (1..=2).contains(*count)).count();
    assert!(10 * small >= 9 * fault_counts.len());
}

#[test]
#[ignore = "slow: long simulations"]
fn planted_bugs_are_found_and_shrunk() {
    expect_found(wallet, &Bug::ALL.map(|bug| (bug, bug.symptom())));
}

#[test]
#[ignore = "slow: a long simulation"]
fn wallet_raises_no_false_alarm() {
    Search::new(wallet(None)).rng_seeds(1..=2).run();
}

pub(super) async fn content_client(process: Process) -> chisme_faults::Result {
    process.check(async || Ok(())).await;
    Ok(())
}

/// A service that fails in one way after a pause of 2.5 s, and in another after a shorter one.
fn impatient(sim: &mut Simulation) {
    sim.service("web", 1, async |process| {
        tracing::info!("loading the configuration");
        sleep(millis(10)).await;
        loop {
            let before = process.elapsed();
            tracing::info!("waiting");
            sleep(millis(10)).await;
            let pause = process.elapsed() - before;
            let kind = if pause > millis(2_500) { "long" } else { "short" };
            assert!(pause < millis(50), "a {kind} pause of {pause:?}");
        }
    });
    sim.client("client", content_client);
}

#[test]
#[ignore = "slow: a long simulation"]
fn failure_is_shrunk_to_the_shortest_fault_with_the_same_message() {
    let failures =
        (0..100).filter_map(|seed| Search::new(impatient).rng_seeds(seed..=seed).try_run().err());
    let report =
        failures.map(|failure| failure.to_string()).find(|report| report.contains("long pause"));
    let report = report.expect("some seed has a long freeze");
    assert!(report.starts_with("Freeze web-0 for 3s,\nand web-0 panics: a long pause"), "{report}");
    assert!(report.contains("web-0   waiting") && !report.contains("loading"), "{report}");
    assert!(report.contains("chisme_faults::replay(impatient, "), "{report}");
    assert!(report.contains(".lasting(Duration::from_secs(3)),"), "{report}");
}

#[test]
#[ignore = "slow: a long simulation"]
fn late_failure_is_not_blamed_on_the_faults_that_have_prolonged_the_run() {
    fn expiring(sim: &mut Simulation) {
        sim.service("web", 1, async |_| pending().await);
        sim.dependency("db", async |_| {
            sleep(secs(14)).await;
            panic!("expired")
        });
        sim.client("client", content_client);
    }
    let failure = Search::new(expiring).try_run().expect_err("most runs last for 14 s");
    let report = failure.to_string();
    assert!(failure.faults().is_empty() && !report.contains("does not repeat"), "{report}");
    assert!(report.contains("sim.run_for(") && failure.run_for() == Some(secs(15)), "{report}");
}

#[test]
#[ignore = "slow: a long simulation"]
fn same_seed_repeats_every_step_of_the_processes() {
    fn steps(rng_seed: u64) -> Vec<String> {
        let steps = Arc::new(Mutex::new(Vec::new()));
        Search::new(|sim| {
            wallet(None)(sim);
            let steps = Arc::clone(&steps);
            sim.dependency("observer", async move |process| {
                let cluster = join(&process, "wallet").await?;
                let mut events = cluster.events();
                while let Some(event) = events.next().await {
                    let balance = call("db:80", "GET k0 0", secs(1)).await?;
                    steps.lock()?.push(format!("{:?} {event:?} {balance}", process.elapsed()));
                }
                Ok(())
            });
        })
        .rng_seeds(rng_seed..=rng_seed)
        .run();
        steps.lock().expect("no task panics").clone()
    }
    let first = steps(4);
    assert!(first.len() > 10, "{first:?}");
    assert_eq!(first, steps(4));
}

#[test]
#[ignore = "slow: a long simulation"]
fn omitted_kind_of_fault_is_not_drawn() {
    Search::new(impatient).without(FaultKind::Freeze).rng_seeds(0..=29).run();
    expect_panic("pause", || Search::new(impatient).rng_seeds(0..=29).run());
}

#[test]
fn faults_print_the_code_that_creates_them() {
    use std::time::Duration;
    macro_rules! check {
        ($($fault:expr),*) => {$(
            assert_eq!(format!("{:?}", $fault), stringify!($fault).replace('\n', " "));
        )*};
    }
    check!(
        Fault::partition(&["a"], &["b", "c"]).at(Duration::from_secs(1)),
        Fault::partition_oneway(&["a"], &["b"]).at(Duration::from_millis(1005)),
        Fault::delay(&["a"], &["b"], Duration::from_millis(50)).at(Duration::from_secs(1)),
        Fault::loss(&["a"], &["b"], 1.0).at(Duration::from_secs(1)),
        Fault::freeze("a").at(Duration::from_secs(1)).lasting(Duration::from_secs(3)),
        Fault::reset(&["a"], &["b"]).at(Duration::from_secs(1)),
        Fault::blackhole(&["a"], &["b"]).at(Duration::from_secs(1)),
        Fault::kill("a").with_new_address().at(Duration::from_secs(1)),
        Fault::terminate("a").at(Duration::from_secs(1)),
        Fault::kill("a").at(Duration::from_secs(1)),
        Fault::power_off("a").at(Duration::from_secs(1))
    );
}

#[test]
fn failure_that_does_not_repeat_is_reported_with_its_usual_causes() {
    let runs = AtomicU32::new(0);
    let search = Search::new(|sim| {
        let run = runs.fetch_add(1, Relaxed);
        sim.service("web", 1, async |_| pending().await);
        sim.client("client", async move |process| {
            assert!(run != 2, "only once");
            content_client(process).await
        });
    });
    let report = search.try_run().expect_err("one run fails").to_string();
    for expected in ["only once", "does not repeat", "0 of 5", "biased;"] {
        assert!(report.contains(expected), "{report}");
    }
}

#[test]
fn timeline_shows_the_spans_of_a_line() {
    let search = Search::new(|sim| {
        sim.dependency("other", async |_| {
            let _held_across_await = tracing::info_span!("stray").entered();
            pending().await
        });
        sim.client("a", async |_| {
            let _outer = tracing::info_span!("request", body = "x".repeat(500), id = 7).entered();
            let inner = tracing::info_span!("checkout", cart = tracing::field::Empty).entered();
            inner.record("cart", 42);
            tracing::warn!(votes = 1, "no quorum");
            panic!("wrong total")
        });
    });
    let report = search.try_run().expect_err("the client panics").to_string();
    let body = "x".repeat(38);
    let line = format!("no quorum votes=1 [checkout cart=42] [request body=\"{body}… id=7]\n");
    assert!(report.contains(&line), "{report}");
}

#[test]
fn search_that_checks_nothing_fails() {
    let idle: [fn(&mut Simulation); 3] = [
        |sim| sim.service("web", 1, async |_| pending().await),
        |sim| sim.client("client", content_client),
        |sim| {
            sim.service("web", 1, async |_| pending().await);
            sim.client("client", async |process| {
                tokio::task::spawn_local(content_client(process));
                Ok(())
            });
        },
    ];
    for describe in idle {
        expect_panic("nothing was checked", || Search::new(describe).run());
    }
    expect_panic("nothing was checked", || Search::new(impatient).max_faults(0).run());
}

#[test]
fn check_that_is_cancelled_fails_the_search() {
    let search = Search::new(|sim| {
        sim.service("web", 1, async |_| pending().await);
        sim.client("client", async |process| {
            let other = process.clone();
            tokio::task::spawn_local(async move { other.check(async || Err("down".into())).await });
            content_client(process).await
        });
    });
    expect_panic("a check was cancelled", || search.run());
}

#[test]
fn seed_name_must_be_declared() {
    fn web(sim: &mut Simulation) {
        sim.service("web", 2, async |process| {
            let cluster = join(&process, "headless").await?;
            cluster.wait_for_members(2, secs(5)).await?;
            pending().await
        });
    }
    expect_panic("Simulation::dns_name", || Search::new(web).run());
    replay(
        |sim| {
            web(sim);
            sim.dns_name("headless", &["web"]);
        },
        1,
        &[],
    );
}

/// Replays a fault that ends at 5 s, with a check that fails or hangs until `outage_end` seconds.
fn recover_at(
    outage_end: u64,
    outage: impl AsyncFn() -> chisme_faults::Result + Copy + Sync + 'static,
) {
    replay(
        |sim| {
            sim.recover_within(secs(10));
            sim.service("web", 1, async |_| pending().await);
            sim.client("client", async move |process| {
                process
                    .check(async || {
                        if process.elapsed() < secs(outage_end) { outage().await } else { Ok(()) }
                    })
                    .await;
                Ok(())
            });
        },
        1,
        &[Fault::kill("web-0").at(secs(1)).lasting(secs(4))],
    );
}

#[test]
fn service_must_recover_in_time() {
    recover_at(14, async || Err("down".into()));
    expect_panic("still fails its check after 10.0s", || {
        recover_at(16, async || Err("down".into()))
    });
    expect_panic("still hangs in its check after 10.0s", || {
        recover_at(1, async || pending().await)
    });
}

#[test]
#[ignore = "slow: long simulations"]
fn faults_outlast_a_long_lease() {
    let search = Search::new(|sim| {
        let terms = Rc::new(Cell::new(0));
        sim.service("web", 3, async move |process| {
            let cluster = join(&process, "web").await?;
            let leader = cluster.lead("job", Quorum::majority_of(3).lease(secs(30))).await?;
            let number = terms.replace(terms.get() + 1);
            leader.lost().await;
            assert!(terms.get() == number + 1, "overtaken");
            pending().await
        });
        sim.client("client", content_client);
    });
    let report = search.try_run().expect_err("a freeze outlasts the lease").to_string();
    assert!(
        report.starts_with("Freeze") && report.contains("(the leader of job) for "),
        "{report}"
    );
}

//! A leader that renders and sends mail. Its bugs depend on the branch that `select!` takes.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::Result;
use chisme::{Cluster, Leader, Quorum};
use chisme_faults::{Search, Simulation, cookie};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::{expect_first_run_repeats, expect_found, millis};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// `select!` may prefer the finished mail to the lost term, as after a freeze.
    TrustsSelect,
    /// A shutdown gives up the term before the last mail is sent.
    ResignsBeforeDrain,
}

/// The term of the latest mail.
type Outbox = Arc<AtomicU64>;

async fn run(host: &str, outbox: &Outbox, bug: Option<Bug>) -> Result<()> {
    let mut shutdown = pin!(chisme::shutdown_signal());
    let cluster =
        Cluster::builder(format!("mail@{host}")).cookie(cookie()).seed("mail").start().await?;
    let candidacy = cluster.candidacy("mail", Quorum::majority_of(3)).await?;
    loop {
        let leader = tokio::select! {
            leader = candidacy.elected() => leader?,
            () = &mut shutdown => return Ok(cluster.leave().await),
        };
        let term = leader.term().get();
        loop {
            let mut mail = pin!(render());
            tokio::select! {
                () = &mut mail => if leader.is_held() || bug == Some(Bug::TrustsSelect) {
                    send(outbox, term);
                },
                () = leader.lost() => break,
                () = &mut shutdown => {
                    let leader = (bug != Some(Bug::ResignsBeforeDrain)).then_some(leader);
                    mail.await;
                    if leader.as_ref().is_none_or(Leader::is_held) {
                        send(outbox, term);
                    }
                    drop(leader);
                    return Ok(cluster.leave().await);
                }
            }
        }
    }
}

async fn render() {
    let time = spawn_blocking(|| millis(rand::random_range(50..300))).await;
    sleep(time.expect("no task panics")).await;
}

fn send(outbox: &Outbox, term: u64) {
    tracing::info!("sends a mail");
    assert!(outbox.swap(term, Relaxed) <= term, "a former leader sends mail");
}

fn system(bug: Option<Bug>) -> impl Fn(&mut Simulation) + Sync {
    move |sim| {
        let outbox = Outbox::default();
        sim.service("mail", 3, async move |process| Ok(run(process.name(), &outbox, bug).await?));
        sim.client("monitor", async |process| {
            process.check(async || Ok(process.leader("mail").map(drop).ok_or("no leader")?)).await;
            Ok(())
        });
    }
}

#[test]
fn planted_bug_of_an_unbiased_select_is_found() {
    expect_found("a former leader", system(Some(Bug::TrustsSelect)));
}

#[test]
fn planted_bug_of_an_early_resignation_is_found() {
    expect_found("a former leader", system(Some(Bug::ResignsBeforeDrain)));
}

#[test]
fn correct_mailer_passes() {
    Search::new(system(None)).rng_seeds(0..=49).run();
}

#[test]
fn first_run_of_a_program_repeats() {
    expect_first_run_repeats(system(None), "mail-0");
}

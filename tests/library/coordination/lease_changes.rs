//! Tests canaries, rollbacks and rollouts that change the lease. The lab checks throughout that
//! there are no two leaders or owners.

use std::assert_matches;
use std::time::Duration;

use chisme::{JobProblem, Quorum, QuorumConflict};
use chisme_sim::{millis, secs};
use tokio::time::{Instant, sleep};

use super::lab::{End, JobApi, Lab, Spec};
use super::requests::KEYS;

const SHORT: Duration = millis(2_500);
const LONG: Duration = secs(20);

fn spec(lease: Duration) -> Spec {
    Spec { job: Some(JobApi::Candidacy), ..Spec::instance(Quorum::majority_of(3).lease(lease)) }
}

async fn settled(seed: u64, lease: Duration) -> Lab {
    let lab = Lab::of(seed, 3, &spec(lease)).await;
    lab.wait_for_leader().await;
    lab.wait_for_owners().await;
    lab
}

async fn restart(lab: &mut Lab, host: &'static str, lease: Duration) {
    lab.end(host, End::Graceful).await;
    lab.start(host, &spec(lease)).await;
}

#[tokio::test(start_paused = true)]
async fn rollback_restores_the_old_lease() {
    let mut lab = settled(1, SHORT).await;
    let leader = lab.leader().expect("a leader");
    let canary = lab.others(leader)[0];
    restart(&mut lab, canary, LONG).await;
    sleep(secs(5)).await;
    let conflicts = lab.owners_on(leader).conflicts();
    assert!(
        matches!(
            conflicts[..],
            [QuorumConflict::LeasesDiffer { shortest: SHORT, longest: LONG, .. }]
        ),
        "{conflicts:?}"
    );
    assert_eq!(lab.job_on(leader).problems, [JobProblem::Quorum(conflicts[0])]);

    restart(&mut lab, canary, SHORT).await;
    sleep(secs(3)).await;
    assert_eq!((lab.job_on(leader).problems, lab.observed().terms.len()), (vec![], 1));
    lab.end(leader, End::PowerOff).await;
    assert!(lab.wait_for_leader().await + lab.wait_for_owners().await <= secs(3));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn canary_does_not_slow_a_failover() {
    for lease in [2 * SHORT, LONG] {
        let mut lab = settled(1, SHORT).await;
        let leader = lab.leader().expect("a leader");
        let canary = lab.others(leader)[0];
        restart(&mut lab, canary, lease).await;
        sleep(lease + secs(2)).await;
        lab.end(leader, End::PowerOff).await;
        assert!(lab.wait_for_leader().await <= secs(3));
        // The canary reads its own roster less often, so it sees the dead claim a little longer.
        assert!(lab.wait_for_owners().await <= secs(1));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn leader_keeps_its_term_and_its_stop_time_with_shorter_votes() {
    let mut lab = settled(1, SHORT).await;
    restart(&mut lab, "a", 2 * SHORT).await;
    for _ in 0..100 {
        sleep(secs(1)).await;
        if let Some(other) = lab.leader().filter(|leader| *leader != "a") {
            lab.resign(other);
        }
    }
    let terms = lab.observed().terms.len();
    sleep(secs(30)).await;
    assert_eq!((lab.leader(), lab.observed().terms.len()), (Some("a"), terms));
    lab.network.partition(&["a"], &["b", "c"]);
    sleep(secs(3)).await;
    assert_matches!(lab.leader(), Some("b" | "c"));
}

#[derive(Debug, Default)]
struct Pauses {
    job: Duration,
    keys: Duration,
}

impl Pauses {
    /// Adds up the time without a leader, and the time in which any key has no owner.
    async fn measure_until(&mut self, lab: &Lab, is_done: impl Fn() -> bool) {
        const STEP: Duration = millis(20);
        let start = Instant::now();
        while !is_done() {
            assert!(start.elapsed() < 2 * LONG, "the rollout is stuck");
            if lab.leader().is_none() {
                self.job += STEP;
            }
            if (0..KEYS).any(|key| lab.owners_of(key).is_empty()) {
                self.keys += STEP;
            }
            sleep(STEP).await;
        }
    }
}

/// Changes the lease as the guide says. The first leader is restarted at the given position.
async fn roll_out(from: Duration, to: Duration, position: usize) -> Pauses {
    let mut lab = settled(1, from).await;
    let leader = lab.leader().expect("a leader");
    let mut hosts = lab.others(leader);
    hosts.insert(position, leader);
    let mut pauses = Pauses::default();
    for host in hosts {
        lab.end(host, End::Graceful).await;
        let stopped = Instant::now();
        pauses.measure_until(&lab, || to > from || stopped.elapsed() >= from).await;
        lab.start(host, &spec(to)).await;
        pauses
            .measure_until(&lab, || {
                lab.processes[host].cluster.jobs().iter().any(|job| job.voters == 3)
            })
            .await;
    }
    pauses.job += lab.wait_for_leader().await;
    pauses.keys += lab.wait_for_owners().await;
    pauses
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn rolling_restart_changes_the_lease() {
    for (from, to) in [(SHORT, 2 * SHORT), (2 * SHORT, SHORT), (SHORT, LONG), (LONG, SHORT)] {
        for position in 0..3 {
            let pauses = roll_out(from, to, position).await;
            println!("from {from:?} to {to:?}: {pauses:?}");
            assert!(pauses.job <= millis(200) && pauses.keys <= 3 * from.max(to));
        }
    }
}

/// The leader still counts on the long votes of both other processes when they restart.
#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn shortening_without_a_pause_is_safe_on_a_healthy_network() {
    let mut lab = settled(1, LONG).await;
    let old = lab.leader().expect("a leader");
    for host in lab.others(old) {
        restart(&mut lab, host, SHORT).await;
    }
    lab.wait_until("another leads", || lab.leader().is_some_and(|new| new != old)).await;
    lab.wait_for_owners().await;
}

//! Tests election latency, failover and leader stability.

use std::time::Duration;

use chisme::internal::ClusterExt;
use chisme::{Cluster, JobProblem, Quorum, QuorumConflict};
use chisme_sim::{millis, secs};
use tokio::time::{Instant, sleep};

use super::lab::{End, JobApi, Lab, Spec, expect_at_most, for_seeds, renewal_phase};
use crate::node;

#[test]
fn first_leader_is_elected_in_time() {
    let times = for_seeds(3, async |seed| {
        Lab::of(seed, 3, &Spec::candidate(Quorum::majority_of(3))).await.wait_for_leader().await
    });
    expect_at_most("first election", &times, millis(3_500));
}

#[test]
fn successor_is_elected_in_time() {
    let limits = [
        (End::Graceful, millis(200)),
        (End::Leave, secs(1)),
        (End::Kill, secs(3)),
        (End::PowerOff, secs(3)),
    ];
    for (how, limit) in limits {
        let gaps = for_seeds(3, async |seed| {
            let mut lab = Lab::with_leader(seed, 3, Quorum::majority_of(3)).await;
            sleep(secs(2) + renewal_phase(seed)).await;
            let old = lab.leader().expect("a leader");
            let start = Instant::now();
            lab.end(old, how).await;
            lab.wait_until("another leads", || lab.leader().is_some_and(|new| new != old)).await;
            start.elapsed()
        });
        expect_at_most(&format!("successor after {how:?}"), &gaps, limit);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn failover_takes_one_lease_and_handover_does_not() {
    for lease in [secs(1), secs(60)] {
        let mut lab = Lab::with_leader(1, 5, Quorum::majority_of(5).lease(lease)).await;
        sleep(lease).await;
        lab.end(lab.leader().expect("a leader"), End::Graceful).await;
        assert!(lab.wait_for_leader().await <= millis(200));
        lab.end(lab.leader().expect("a leader"), End::PowerOff).await;
        let gap = lab.wait_for_leader().await;
        assert!(lease * 4 / 5 <= gap && gap <= lease + millis(500), "{gap:?} with {lease:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn leader_survives_an_outage_of_40_percent_of_the_lease() {
    for lease in [secs(1), millis(2_500), secs(10), secs(15), secs(60)] {
        let lab = Lab::with_leader(1, 3, Quorum::majority_of(3).lease(lease)).await;
        let leader = lab.leader().expect("a leader");
        // Start each outage at a different point in the lease renewal cycle.
        for step in 0..8 {
            sleep(lease * 2 + lease * step / 50).await;
            lab.network.partition(&[leader], &lab.others(leader));
            sleep(lease * 2 / 5).await;
            lab.network.heal();
        }
        sleep(lease).await;
        assert_eq!((lab.leader(), lab.observed().terms.len()), (Some(leader), 1), "{lease:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn packet_loss_does_not_depose_the_leader() {
    let minutes = 100;
    let lab = Lab::with_leader(1, 3, Quorum::majority_of(3)).await;
    lab.network.loss(0.3);
    sleep(secs(60 * minutes)).await;
    let changes = lab.observed().terms.len() - 1;
    println!("changes of leader in {minutes} minutes at 30 % packet loss: {changes}");
    assert!(changes == 0 && lab.leader().is_some());
}

#[tokio::test(start_paused = true)]
async fn former_leader_does_not_take_the_job_back() {
    let mut lab = Lab::with_leader(1, 3, Quorum::majority_of(3)).await;
    let old = lab.leader().expect("a leader");
    lab.network.partition(&[old], &lab.others(old));
    sleep(secs(15)).await;
    let new = lab.leader().expect("a leader");
    assert_ne!(new, old);

    lab.network.heal();
    sleep(secs(30)).await;
    lab.end(old, End::Kill).await;
    lab.start(old, &Spec::candidate(Quorum::majority_of(3))).await;
    sleep(secs(30)).await;
    assert_eq!(lab.observed().terms.len(), 2);
    let job = lab.job_on(old);
    assert_eq!(job.leader.as_ref().map(|name| name.host()), Some(new));
    assert_eq!((job.candidates.len(), job.candidates[0].host()), (3, new));
    assert_eq!(job.term.as_ref(), lab.observed().terms.last());
}

#[tokio::test(start_paused = true)]
async fn dead_candidate_is_replaced_without_being_forgotten() {
    let mut lab = Lab::with_leader(1, 3, Quorum::majority_of(3)).await;
    let leader = lab.leader().expect("a leader");
    lab.end(lab.others(leader)[0], End::PowerOff).await;
    lab.start("d", &Spec::candidate(Quorum::majority_of(3))).await;
    sleep(secs(20)).await;
    assert_eq!((lab.leader(), lab.observed().terms.len()), (Some(leader), 1));
    lab.end(lab.leader().expect("a leader"), End::Kill).await;
    assert!(lab.wait_for_leader().await <= secs(3));
}

/// The old leader answers the successor's poll, but crashes before the vote request arrives.
#[tokio::test(start_paused = true)]
async fn voter_crash_during_a_campaign_does_not_delay_the_election() {
    for lifetime in (0..120).step_by(15) {
        let spec = Spec { job: Some(JobApi::Candidacy), ..Spec::candidate(Quorum::majority_of(3)) };
        let mut lab = Lab::of(1, 3, &spec).await;
        lab.wait_for_leader().await;
        let old = lab.leader().expect("a leader");
        let others = lab.others(old);
        lab.network.delay(&others[..1], &others[1..], millis(20));
        lab.network.delay(&[old], &others, millis(10));
        sleep(secs(1)).await;
        lab.resign(old);
        sleep(millis(lifetime + 1)).await;
        lab.end(old, End::PowerOff).await;
        assert!(lab.wait_for_leader().await <= millis(500), "after {lifetime} ms");
    }
}

/// When a host is suspended, its timers stop but the lease clock keeps running. The test models
/// this with a lease clock that runs twice as fast as the timers.
#[tokio::test(start_paused = true)]
async fn term_ends_by_the_host_clock_and_not_by_timers() {
    let lab = Lab::new(1);
    let cluster = node("a", lab.network.host_with_clock_rate("a", 2.0))
        .start()
        .await
        .expect("start the node");
    let voter = node("b", lab.network.host("b")).start().await.expect("start the node");
    let _witness = voter.candidacy("job", Quorum::majority_of(3)).await.expect("valid arguments");
    let leader = cluster.lead("job", Quorum::majority_of(3)).await.expect("two are a majority");
    lab.network.partition(&["a"], &["b"]);
    sleep(secs(1)).await;
    assert!(!leader.is_held());
}

#[tokio::test(start_paused = true)]
async fn poorly_connected_candidate_does_not_delay_the_election() {
    let mut lab = Lab::new(1);
    lab.network.partition(&["e"], &["b", "c"]);
    lab.network.partition_oneway(&["d"], &["e"]);
    lab.start("e", &Spec::candidate(Quorum::majority_of(5))).await;
    sleep(secs(5)).await;
    for host in ["a", "b", "c", "d"] {
        lab.start(host, &Spec::candidate(Quorum::majority_of(5))).await;
    }
    assert!(lab.wait_for_leader().await <= millis(3_500));
}

#[tokio::test(start_paused = true)]
async fn leader_stays_when_the_majority_grows() {
    let mut lab = Lab::with_leader(1, 5, Quorum::majority_of(5)).await;
    let follower = lab.others(lab.leader().expect("a leader"))[0];
    lab.end(follower, End::Graceful).await;
    lab.start(follower, &Spec::candidate(Quorum::majority_of(7))).await;
    sleep(secs(20)).await;
    let job = lab.job_on("a");
    assert_eq!(job.majority, 4);
    assert!(
        matches!(
            job.problems[..],
            [JobProblem::Quorum(QuorumConflict::BoundsDiffer { smallest: 5, largest: 7, .. })]
        ),
        "{job:?}"
    );
    assert!(lab.observed().terms.len() == 1 && lab.leader().is_some());
}

#[tokio::test(start_paused = true)]
async fn too_many_candidates_are_reported_and_count_while_they_are_up() {
    let lab = Lab::with_leader(1, 4, Quorum::majority_of(3)).await;
    let job = lab.job_on("a");
    assert_eq!(job.majority, 3);
    assert!(
        matches!(
            job.problems[..],
            [JobProblem::Quorum(QuorumConflict::Exceeded { running: 4, bound: 3, .. })]
        ),
        "{job:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn too_few_candidates_are_reported() {
    let lab = Lab::of(1, 3, &Spec::candidate(Quorum::majority_of(10))).await;
    sleep(secs(2)).await;
    assert_eq!(lab.job_on("a").voters, 0, "new candidates do not vote");
    sleep(secs(2)).await;
    let job = lab.job_on("a");
    assert_eq!(job.voters, 3);
    assert!(
        matches!(
            job.problems[..],
            [JobProblem::Quorum(QuorumConflict::TooFew { running: 3, majority: 6, .. })]
        ),
        "{job:?}"
    );
}

/// Each side of a partition has a whole bound of candidates.
#[tokio::test(start_paused = true)]
async fn two_leaders_are_reported() {
    let lab = Lab::new(1);
    lab.network.partition(&["a"], &["b"]);
    let a = node("a", lab.network.host("a")).start().await.expect("start the node");
    let b = node("b", lab.network.host("b")).start().await.expect("start the node");
    let _leaders = [
        a.lead("job", Quorum::allow_split_brain()).await,
        b.lead("job", Quorum::allow_split_brain()).await,
    ];
    lab.network.heal();
    let two = JobProblem::TwoLeaders(a.name().clone(), b.name().clone());
    lab.wait_until("they are reported", || a.jobs()[0].problems.contains(&two)).await;
}

#[tokio::test(start_paused = true)]
async fn non_candidates_neither_vote_nor_receive_extra_traffic() {
    let mut lab = Lab::new(1);
    let bystander = node("e", lab.network.host("e")).start().await.expect("start the node");
    lab.start("a", &Spec::candidate(Quorum::majority_of(3))).await;
    sleep(secs(30)).await;
    assert_eq!(bystander.members().len(), 2);
    assert_eq!(lab.leader(), None, "one of three candidates is no majority");

    lab.start("b", &Spec::candidate(Quorum::majority_of(3))).await;
    sleep(secs(30)).await;
    let with_election = datagrams_in(secs(60), &bystander).await;
    assert!(lab.leader().is_some());
    let processes = std::mem::take(&mut lab.processes);
    let _nodes: Vec<Cluster> = processes.into_values().map(|one| one.cluster).collect();
    sleep(secs(30)).await;
    let without = datagrams_in(secs(60), &bystander).await;
    println!(
        "datagrams of a bystander in a minute: {with_election}, and {without} without an election"
    );
    assert!(with_election <= without + without / 10);
}

async fn datagrams_in(time: Duration, cluster: &Cluster) -> u64 {
    let before =
        cluster.status().await.expect("the node is running").node.counters.datagrams_received;
    sleep(time).await;
    cluster.status().await.expect("the node is running").node.counters.datagrams_received - before
}

//! Tests four replicas whose maximum is 3. The lab fails a test that has two leaders or owners.

use chisme::{JobProblem, Quorum, QuorumConflict, Service};
use chisme_sim::{millis, secs};
use tokio::time::sleep;

use super::lab::{End, Lab, Spec, expect_at_most, for_seeds, renewal_phase};

fn replica() -> Spec {
    Spec { service: Some(Service::new("carts", 80)), ..Spec::candidate(Quorum::majority_of(3)) }
}

async fn three_replicas(seed: u64) -> Lab {
    let lab = Lab::of(seed, 3, &replica()).await;
    lab.wait_for_leader().await;
    lab.wait_for_owners().await;
    sleep(secs(5) + renewal_phase(seed)).await;
    lab
}

#[test]
fn split_into_pairs_gives_no_second_leader_or_owner() {
    for_seeds(2, async |seed| {
        for together in [millis(1_500), secs(10)] {
            let mut lab = three_replicas(seed).await;
            lab.start("d", &replica()).await;
            sleep(together).await;
            lab.network.partition(&["a", "b"], &["c", "d"]);
            sleep(secs(20)).await;
            assert_eq!((lab.leader(), lab.owners_of(0)), (None, Vec::new()));
            let job = lab.job_on("c");
            assert_eq!(job.majority, 3);
            let [JobProblem::Quorum(conflict)] = job.problems[..] else { panic!("{job:?}") };
            assert!(matches!(conflict, QuorumConflict::MajorityRaised { proved: 4, .. }));

            lab.network.heal();
            lab.wait_for_leader().await;
            lab.wait_for_owners().await;
        }
    });
}

#[tokio::test(start_paused = true)]
async fn excess_ends_when_a_replica_leaves_exits_or_is_forgotten() {
    for how in [End::Graceful, End::Kill, End::PowerOff] {
        let mut lab = three_replicas(1).await;
        lab.start("d", &replica()).await;
        sleep(secs(5)).await;
        lab.end("d", how).await;
        sleep(secs(10)).await;
        lab.end("c", End::PowerOff).await;
        sleep(secs(10)).await;
        assert_eq!(lab.leader().is_some(), how != End::PowerOff, "{how:?}");
        if how == End::PowerOff {
            lab.processes["a"].cluster.forget("web@d").await.expect("the member is down");
        }
        lab.wait_for_leader().await;
        lab.wait_for_owners().await;
    }
}

#[test]
fn dead_host_beside_its_replacement_proves_nothing() {
    let times = for_seeds(2, async |seed| {
        let mut lab = three_replicas(seed).await;
        lab.end("c", End::PowerOff).await;
        lab.start("d", &replica()).await;
        sleep(secs(15)).await;
        lab.end(lab.leader().expect("a leader"), End::PowerOff).await;
        lab.wait_for_leader().await
    });
    expect_at_most("the failover after a replacement", &times, secs(3));
}

#[tokio::test(start_paused = true)]
async fn former_candidate_that_replaces_a_dead_host_proves_nothing() {
    let quorum = Quorum::majority_of(3);
    let mut lab = Lab::with_leader(1, 3, quorum).await;
    lab.start("d", &Spec { job: None, ..Spec::candidate(quorum) }).await;
    let spare = lab.processes["d"].cluster.clone();
    let candidacy = spare.candidacy("job", quorum).await.expect("a valid job");
    sleep(secs(5)).await;
    drop(candidacy);
    sleep(secs(20)).await;

    lab.end("c", End::PowerOff).await;
    sleep(secs(10)).await;
    let _candidacy = spare.candidacy("job", quorum).await.expect("a valid job");
    sleep(secs(5)).await;
    assert_eq!(lab.job_on("a").majority, 2);
}

#[test]
fn rollout_with_an_extra_replica_keeps_its_short_gaps() {
    let gaps = for_seeds(2, async |seed| {
        let mut lab = three_replicas(seed).await;
        let gap = lab.watch_leader_gaps();
        for (old, new) in [("a", "d"), ("b", "a"), ("c", "b")] {
            lab.start(new, &replica()).await;
            lab.wait_until_ready(new).await;
            lab.end(old, End::Graceful).await;
        }
        sleep(secs(5)).await;
        gap.get()
    });
    expect_at_most("no leader in a rollout beyond the maximum", &gaps, millis(200));
}

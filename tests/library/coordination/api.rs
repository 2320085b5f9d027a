//! The contracts of `Candidacy`, `Leader` and `Owners`: cancellation, sharing and errors.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chisme::internal::ProxyCandidacy;
use chisme::{Candidacy, Cluster, ErrorKind, Leader, MAX_CANDIDACIES, Quorum, Service, Stopped};
use chisme_proto::{CandidacyError, Subject};
use chisme_sim::{millis, secs};
use chisme_test::Network;
use tokio::time::{Instant, sleep, timeout};

use super::lab::{End, Lab, Spec};
use crate::node;

async fn single_node() -> Cluster {
    let network = Network::new(1);
    network.host("b");
    let cluster = node("a", network.host("a")).start().await.expect("start the node");
    cluster.ready().await.expect("the node runs");
    cluster
}

/// Sets up a leader on `a`, a vote-only witness on `b` and a waiting successor on `c`. The leader
/// guard is the only handle to its node.
async fn leader_with_successor() -> (Lab, Leader, Candidacy) {
    let (lab, _, leader, witness) = leading_node_with_successor().await;
    (lab, leader, witness)
}

/// Like [`leader_with_successor`], but also returns the leader's node.
async fn leading_node_with_successor() -> (Lab, Cluster, Leader, Candidacy) {
    let mut lab = Lab::new(1);
    let cluster = node("a", lab.network.host("a")).start().await.expect("start the node");
    let voter = node("b", lab.network.host("b")).start().await.expect("start the node");
    let witness = voter.candidacy("job", Quorum::majority_of(3)).await.expect("valid arguments");
    let leader = cluster.lead("job", Quorum::majority_of(3)).await.expect("two are a majority");
    lab.start("c", &Spec::candidate(Quorum::majority_of(3))).await;
    sleep(secs(5)).await;
    (lab, cluster, leader, witness)
}

#[tokio::test(start_paused = true)]
async fn candidacy_is_elected_as_a_branch_of_a_select_loop() {
    // Simulate a server loop. `idle` is the time spent waiting for each request, and `busy` is the
    // time spent handling it.
    for (idle, busy) in [(millis(5), millis(0)), (millis(1), secs(1))] {
        let candidacy = single_node()
            .await
            .candidacy("job", Quorum::allow_split_brain())
            .await
            .expect("valid arguments");
        let start = Instant::now();
        let leader = loop {
            assert!(start.elapsed() < secs(5), "it is not elected");
            tokio::select! {
                biased;
                leader = candidacy.elected() => break leader.expect("the node runs"),
                () = sleep(idle) => sleep(busy).await,
            }
        };
        sleep(secs(10)).await;
        assert!(leader.is_held());
    }
}

#[tokio::test(start_paused = true)]
async fn unawaited_candidacy_still_votes() {
    let mut lab = Lab::of(1, 2, &Spec::candidate(Quorum::majority_of(3))).await;
    let cluster = node("c", lab.network.host("c")).start().await.expect("start the node");
    let witness = cluster.candidacy("job", Quorum::majority_of(3)).await.expect("valid arguments");
    assert!(timeout(secs(1), witness.elected()).await.is_err());
    lab.wait_for_leader().await;
    lab.end(lab.leader().expect("a leader"), End::PowerOff).await;
    assert!(lab.wait_for_leader().await <= secs(3));
}

#[tokio::test(start_paused = true)]
async fn unclaimed_term_is_released() {
    let quorum = Quorum::majority_of(3).lease(secs(60));
    let network = Network::new(1);
    let mut candidacies = Vec::new();
    for host in ["a", "b"] {
        let cluster = node(host, network.host(host)).start().await.expect("start the node");
        candidacies.push(cluster.candidacy("job", quorum).await.expect("valid arguments"));
    }
    sleep(secs(61)).await;
    assert!(timeout(millis(1), candidacies[0].elected()).await.is_err());
    sleep(secs(1)).await;
    let leader = timeout(secs(2), candidacies[1].elected()).await.expect("the job is free");
    assert!(leader.expect("the node runs").is_held());
}

#[tokio::test(start_paused = true)]
async fn reelection_skips_the_initial_lease_wait() {
    let candidacy = single_node()
        .await
        .candidacy("job", Quorum::allow_split_brain())
        .await
        .expect("valid arguments");
    let first = candidacy.elected().await.expect("the node runs");
    assert!(timeout(secs(10), candidacy.elected()).await.is_err(), "a term has one guard");
    let first_term = first.term();
    drop(first);
    let second =
        timeout(millis(500), candidacy.elected()).await.expect("the node is already voting");
    assert!(second.expect("the node runs").term() > first_term);
}

#[tokio::test(start_paused = true)]
async fn new_candidacy_waits_one_lease_even_on_a_long_running_node() {
    let cluster = single_node().await;
    sleep(secs(60)).await;
    for _ in 0..2 {
        let start = Instant::now();
        let _leader =
            cluster.lead("job", Quorum::allow_split_brain()).await.expect("a lone node is elected");
        assert!(start.elapsed() >= millis(2_500));
    }
}

#[tokio::test(start_paused = true)]
async fn stale_leader_guard_does_not_block_a_successor() {
    let (lab, leader, _witness) = leader_with_successor().await;
    lab.network.partition(&["a"], &["b", "c"]);
    timeout(secs(2), leader.lost()).await.expect("the term ends");
    lab.network.heal();
    assert!(lab.wait_for_leader().await <= secs(1));
    assert!(!leader.is_held());
}

/// The ways in which the leader on `a` loses its term while it keeps its guard.
#[derive(Clone, Copy, Debug)]
enum Loss {
    Partition,
    Leave,
    Stop,
}

impl Loss {
    const ALL: [Self; 3] = [Self::Partition, Self::Leave, Self::Stop];

    /// Returns a leader that is about to lose its term, and the witness that elects its successor.
    async fn begin(self) -> (Lab, Leader, Candidacy) {
        let (lab, cluster, leader, witness) = leading_node_with_successor().await;
        assert_eq!(leader.stop_time(), millis(500));
        match self {
            Self::Partition => lab.network.partition(&["a"], &["b", "c"]),
            Self::Leave => _ = tokio::spawn(async move { cluster.leave().await }),
            Self::Stop => cluster.stop().await,
        }
        (lab, leader, witness)
    }
}

#[tokio::test(start_paused = true)]
async fn stop_time_counts_down_once_the_term_is_lost() {
    for loss in Loss::ALL {
        let (_lab, leader, _witness) = loss.begin().await;
        leader.lost().await;
        let at_first = leader.stop_time();
        assert!((millis(498)..=millis(500)).contains(&at_first), "{loss:?}: {at_first:?}");
        sleep(millis(300)).await;
        assert_eq!(leader.stop_time(), at_first - millis(300), "{loss:?}");
    }
}

/// Like a process that was frozen, the leader does not look at its guard in the meantime.
#[tokio::test(start_paused = true)]
async fn leader_that_notices_only_after_its_successor_has_begun_has_no_stop_time() {
    for loss in Loss::ALL {
        let (lab, leader, _witness) = loss.begin().await;
        lab.wait_for_leader().await;
        assert_eq!(leader.stop_time(), Duration::ZERO, "{loss:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn guard_of_an_earlier_term_has_no_stop_time() {
    let network = Network::new(1);
    let mut candidacies = Vec::new();
    for host in ["a", "b"] {
        let cluster = node(host, network.host(host)).start().await.expect("start the node");
        candidacies.push(cluster.candidacy("job", Quorum::majority_of(3)).await.expect("valid"));
    }
    let first = candidacies[0].elected().await.expect("two are a majority");
    network.partition(&["a"], &["b"]);
    sleep(secs(3)).await;
    network.heal();
    let second = candidacies[0].elected().await.expect("two are a majority");
    assert_eq!((first.stop_time(), second.stop_time()), (Duration::ZERO, millis(500)));
}

#[tokio::test(start_paused = true)]
async fn work_can_check_the_term_that_cancels_it() {
    let cluster = single_node().await;
    let leader =
        cluster.lead("job", Quorum::allow_split_brain()).await.expect("a lone node is elected");
    let work = async {
        assert!(leader.is_held());
        cluster.leave().await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        () = leader.lost() => assert!(!leader.is_held()),
        () = work => {}
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_that_share_a_candidacy_get_each_term_once() {
    let cluster = single_node().await;
    let candidacy = cluster.candidacy("job", Quorum::allow_split_brain()).await.expect("valid");
    let work = async || {
        let leader = candidacy.elected().await.expect("the node runs");
        let began = Instant::now();
        sleep(secs(5)).await;
        (leader.term(), began)
    };
    let (one, other) = tokio::join!(biased; work(), work());
    let (first, second) = (one.min(other), one.max(other));
    assert!(first.0 < second.0 && second.1 - first.1 >= secs(5));
}

#[tokio::test(start_paused = true)]
async fn each_clone_of_owners_sees_a_change() {
    let cluster = single_node().await;
    let owners = cluster.own_keys(Service::new("carts", 1), Quorum::allow_split_brain()).await;
    let mut owners = owners.expect("valid arguments");
    let mut clone = owners.clone();
    sleep(secs(6)).await;
    assert!(owners.owns("ada"));
    for one in [&mut owners, &mut clone] {
        one.changed().await.expect("the first call returns at once");
        assert!(timeout(secs(10), one.changed()).await.is_err(), "renewals are no change");
    }
    owners.registration().drain().await.expect("drain the service");
    for one in [&mut owners, &mut clone] {
        timeout(millis(1), one.changed())
            .await
            .expect("the owners have changed")
            .expect("the node runs");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn dropped_candidacies_end_before_the_next_call() {
    let cluster = single_node().await;
    let mut leaders = Vec::new();
    for number in 0..MAX_CANDIDACIES {
        leaders.push(
            cluster
                .lead(&number.to_string(), Quorum::allow_split_brain())
                .await
                .expect("a lone node is elected"),
        );
    }
    // Dropping all guards at once produces more releases than the node's request queue can hold.
    drop(leaders);
    let last = (MAX_CANDIDACIES - 1).to_string();
    assert!(
        cluster.lead(&last, Quorum::allow_split_brain()).await.expect("the job is free").is_held()
    );
}

#[tokio::test(start_paused = true)]
async fn dropped_guard_hands_over_even_as_the_last_node_handle() {
    let (lab, leader, _witness) = leader_with_successor().await;
    drop(leader);
    assert!(lab.wait_for_leader().await <= millis(200));
}

#[tokio::test(start_paused = true)]
async fn waits_end_when_the_node_stops() {
    let cluster = single_node().await;
    let candidacy =
        cluster.candidacy("job", Quorum::majority_of(3)).await.expect("valid arguments");
    let (elected, ()) = tokio::join!(biased; candidacy.elected(), cluster.stop());
    assert_matches!(elected, Err(Stopped { .. }));
    assert_eq!(
        cluster.lead("other", Quorum::allow_split_brain()).await.expect_err("stopped").kind(),
        ErrorKind::Stopped
    );
}

#[tokio::test(start_paused = true)]
async fn elections_and_services_have_separate_namespaces() {
    let cluster = single_node().await;
    let _leader =
        cluster.lead("job", Quorum::allow_split_brain()).await.expect("a lone node is elected");
    assert!(cluster.snapshot().services().is_empty());
    let fake = Service::new("leader/fake", 0).with_metadata("max_participants", "9");
    let _registration = cluster.register(fake).await.expect("the name is not reserved");
    let jobs: Vec<String> = cluster.jobs().into_iter().map(|job| job.name).collect();
    assert_eq!(jobs, ["job"]);
}

#[tokio::test(start_paused = true)]
async fn full_record_leaves_room_for_all_candidacies() {
    let network = Network::new(1);
    let cluster = node("a", network.host("a")).start().await.expect("start the node");
    let peer = node("b", network.host("b")).start().await.expect("start the node");
    let mut registrations = Vec::new();
    for key in ["1", "2", "3", "4"] {
        let service = Service::new(key, 1).with_metadata("filler", &"x".repeat(16_354));
        registrations.push(cluster.register(service).await.expect("the service just fits"));
    }
    let mut candidacies = Vec::new();
    for number in 0..MAX_CANDIDACIES {
        candidacies.push(
            cluster
                .candidacy(&format!("{number:0128}"), Quorum::majority_of(256))
                .await
                .expect("valid arguments"),
        );
    }
    assert_invalid(
        cluster.lead("one-more", Quorum::allow_split_brain()).await.err(),
        &CandidacyError::TooMany.to_string(),
    );
    sleep(secs(5)).await;
    assert_eq!(peer.jobs().len(), MAX_CANDIDACIES);
}

#[tokio::test(start_paused = true)]
async fn invalid_arguments_are_refused() {
    let cluster = single_node().await;
    assert_invalid(
        cluster.lead("job", Quorum::majority_of(0)).await.err(),
        &CandidacyError::Bound(0).to_string(),
    );
    let of_one = Quorum::majority_of(1);
    assert_invalid(cluster.lead("job", of_one).await.err(), "allow_split_brain");
    assert_invalid(cluster.own_keys(Service::new("carts", 1), of_one).await.err(), "majority of 1");
    let too_many = cluster.own_keys(Service::new("carts", 1), Quorum::majority_of(65)).await;
    assert_invalid(too_many.err(), &CandidacyError::Bound(65).to_string());
    let name = CandidacyError::Name("a b".to_owned());
    assert_invalid(cluster.lead("a b", Quorum::allow_split_brain()).await.err(), &name.to_string());
    for lease in [millis(999), millis(60_001)] {
        let refused = cluster.lead("job", Quorum::allow_split_brain().lease(lease)).await;
        assert_invalid(refused.err(), "lease");
    }
    let leader =
        cluster.lead("job", Quorum::allow_split_brain()).await.expect("a lone node is elected");
    let twice = CandidacyError::AlreadyCandidate(Subject::Job("job".to_owned()));
    let error =
        cluster.lead("job", Quorum::allow_split_brain()).await.expect_err("a second candidacy");
    assert_eq!((error.kind(), error.to_string()), (ErrorKind::AlreadyExists, twice.to_string()));
    sleep(secs(5)).await;
    assert!(leader.is_held(), "the refused call has not withdrawn the first");
}

/// After a pause of the agent, its node may run before the task that drops the candidacy.
#[tokio::test(start_paused = true)]
async fn proxy_stops_voting_when_its_process_dies_even_if_it_is_not_dropped() {
    let lab = Lab::of(1, 1, &Spec::candidate(Quorum::majority_of(3))).await;
    let cluster = node("b", lab.network.host("b")).start().await.expect("start the node");
    let is_alive = Arc::new(AtomicBool::new(true));
    let shared = Arc::clone(&is_alive);
    let proxy = ProxyCandidacy::begin(&cluster, "job", Quorum::majority_of(3), move || {
        shared.load(Ordering::SeqCst)
    });
    let _proxy = proxy.await.expect("valid arguments");
    lab.wait_for_leader().await;
    is_alive.store(false, Ordering::SeqCst);
    sleep(millis(2_500)).await;
    assert_eq!(lab.leader(), None);
}

#[tokio::test(start_paused = true)]
async fn dropped_proxy_keeps_its_term_even_if_the_node_leaves() {
    let mut lab = Lab::new(1);
    let cluster = node("a", lab.network.host("a")).start().await.expect("start the node");
    let voter = node("b", lab.network.host("b")).start().await.expect("start the node");
    let _witness = voter.candidacy("job", Quorum::majority_of(3)).await.expect("valid arguments");
    let proxy = ProxyCandidacy::begin(&cluster, "job", Quorum::majority_of(3), || true)
        .await
        .expect("valid arguments");
    sleep(secs(3)).await;
    proxy.campaign();
    let term = proxy.elected(None).await.expect("the node runs");
    lab.start("c", &Spec::candidate(Quorum::majority_of(3))).await;
    for _ in 0..20 {
        proxy.renew(term);
        sleep(proxy.interval()).await;
    }
    let work_ends = Instant::now() + proxy.term().expect("it leads").time_left + proxy.stop_time();
    drop(proxy);
    cluster.leave().await;
    lab.wait_for_leader().await;
    assert!(Instant::now() >= work_ends);
}

#[tokio::test(start_paused = true)]
async fn debug_output_of_a_cluster_is_one_line() {
    let text = format!("{:?}", single_node().await);
    assert!(text.contains("@a") && text.len() <= 100, "{text}");
}

#[track_caller]
fn assert_invalid(error: Option<chisme::Error>, text: &str) {
    let error = error.expect("an error");
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
    assert!(error.to_string().contains(text), "{error}");
}

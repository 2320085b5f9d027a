//! Tests `Quorum::allow_split_brain`: jobs and keys with any number of replicas.

use chisme::{Cookie, JobProblem, Quorum, QuorumConflict, Service};
use chisme_sim::{millis, secs};
use tokio::time::{sleep, timeout};

use super::lab::{End, JobApi, Lab, Spec, WorkStarts, expect_at_most, for_seeds, renewal_phase};
use super::requests::{KEYS, RequestTime};
use crate::{HOSTS, node};

const QUORUM: Quorum = Quorum::allow_split_brain();

fn replica() -> Spec {
    Spec { job: Some(JobApi::Candidacy), ..Spec::instance(QUORUM) }
}

/// The lab checks that there are never two leaders or owners, because the network is healthy.
#[test]
fn job_and_keys_survive_scaling_from_one_replica_and_back() {
    let gaps = for_seeds(4, async |seed| {
        let spec = Spec { requests: Some(RequestTime::Fixed(millis(100))), ..replica() };
        let mut lab = Lab::of(seed, 1, &spec).await;
        lab.wait_for_leader().await;
        lab.wait_for_majority("a").await;
        sleep(renewal_phase(seed)).await;
        let longest_gap = lab.watch_gaps();

        let added = &HOSTS[1..[3, 4, 2, 5][seed as usize % 4]];
        // The replicas start together, or the later ones just before the majority grows.
        let pause = if seed % 3 == 0 { millis(0) } else { millis(4_500 + seed % 10 * 50) };
        for host in added {
            lab.start(host, &spec).await;
            if *host == "b" {
                sleep(pause).await;
            }
        }
        sleep(secs(10)).await;
        assert_eq!(lab.job_on("a").problems, []);
        assert_eq!(lab.owners_on("a").conflicts(), []);
        assert!((0..KEYS).any(|key| lab.owners_of(key) != ["a"]));

        for host in added {
            lab.end(host, End::Graceful).await;
        }
        sleep(secs(5)).await;
        assert_eq!((lab.leader(), lab.observed().terms.len()), (Some("a"), 1));
        longest_gap.get()
    });
    expect_at_most("a key without an owner while scaling", &gaps, millis(300));
}

/// Such a replica needs two votes from the start, and its own vote counts only after a lease.
#[test]
fn keys_keep_an_owner_when_the_second_replica_joins_before_it_asks_for_keys() {
    let gaps = for_seeds(2, async |seed| {
        let mut lab = Lab::of(seed, 1, &replica()).await;
        lab.wait_for_majority("a").await;
        sleep(renewal_phase(seed)).await;
        let longest_gap = lab.watch_gaps();

        lab.start("b", &Spec { work_starts: WorkStarts::AfterJoining, ..replica() }).await;
        sleep(secs(10)).await;
        assert!((0..KEYS).any(|key| lab.owners_of(key) == ["b"]));
        longest_gap.get()
    });
    expect_at_most("a key without an owner while a pair forms", &gaps, millis(200));
}

#[test]
fn survivor_of_a_pair_leads_as_soon_as_it_is_alone() {
    let delays = for_seeds(4, async |seed| {
        let mut lab = Lab::of(seed, 1, &replica()).await;
        lab.wait_for_leader().await;
        lab.start("b", &replica()).await;
        sleep(secs(5) + renewal_phase(seed)).await;
        lab.end("a", End::PowerOff).await;
        let survivor = &lab.processes["b"].cluster;
        lab.wait_until("the leader is down", || survivor.members().len() == 1).await;
        lab.wait_for_leader().await
    });
    expect_at_most("no leader after the other of a pair is down", &delays, millis(20));
}

/// Two pairs of replicas are far apart, so each pair votes for its own candidate. When a replica
/// stops, two votes become a majority. The lab checks that there are never two leaders.
#[test]
fn replica_that_stops_during_an_election_takes_its_vote_along() {
    for_seeds(40, async |seed| {
        let mut lab = Lab::of(seed, 4, &Spec::candidate(QUORUM)).await;
        sleep(secs(1)).await;
        lab.network.delay(&["a", "d"], &["b", "c"], millis(100));
        // The first campaigns are under way one lease and one round trip after the start.
        sleep(millis(1_750 + seed % 3 * 30)).await;
        lab.end("d", End::Graceful).await;
        lab.wait_for_leader().await;
        sleep(secs(3)).await;
    });
}

#[test]
fn leader_of_a_pair_stays_while_the_other_replica_is_replaced() {
    let gaps = for_seeds(3, async |seed| {
        let mut lab = Lab::of(seed, 1, &replica()).await;
        lab.wait_for_leader().await;
        lab.start("b", &replica()).await;
        sleep(secs(12) + renewal_phase(seed)).await;
        let longest_gap = lab.watch_gaps();

        lab.start("c", &replica()).await;
        sleep(millis(seed % 15 * 200)).await;
        lab.end("b", End::Graceful).await;
        sleep(secs(12)).await;
        assert_eq!((lab.leader(), lab.observed().terms.len()), (Some("a"), 1));
        longest_gap.get()
    });
    expect_at_most("a key without an owner in a rolling update", &gaps, millis(200));
}

#[tokio::test(start_paused = true)]
async fn last_replica_takes_over() {
    for how in [End::Graceful, End::Kill, End::PowerOff] {
        let mut lab = Lab::of(1, 2, &replica()).await;
        lab.wait_for_leader().await;
        lab.end(lab.leader().expect("a leader"), how).await;
        lab.wait_for_leader().await;
        lab.wait_for_owners().await;
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_is_not_ready_neither_leads_nor_owns_keys() {
    let lab = Lab::with_leader(1, 1, QUORUM).await;
    let wrong_cookie = Cookie::new(&"77".repeat(32)).expect("a cookie");
    let builder = node("c", lab.network.host("c")).cookie(wrong_cookie);
    let stranger = builder.start().await.expect("start the node");
    let mut owners = stranger.own_keys(Service::new("carts", 80), QUORUM).await.expect("a service");
    let owns_keys = async {
        while !owners.owns("key") {
            owners.changed().await.expect("the node runs");
        }
    };
    tokio::select! {
        _ = stranger.lead("job", QUORUM) => panic!("the node leads"),
        () = owns_keys => panic!("the node owns keys"),
        () = sleep(secs(60)) => assert!(stranger.readiness().is_err()),
    }
}

/// The newcomers wait for their seed for longer than a lease.
#[test]
fn replicas_that_join_late_do_not_take_over() {
    for_seeds(3, async |seed| {
        let mut lab = Lab::of(seed, 1, &replica()).await;
        lab.wait_for_leader().await;
        lab.network.partition(&["a"], &["b", "c"]);
        lab.network.partition(&["b"], &["c"]);
        lab.start("b", &replica()).await;
        lab.start("c", &replica()).await;
        sleep(secs(3) + renewal_phase(seed)).await;
        assert!(lab.processes["b"].cluster.readiness().is_err());
        lab.network.heal();
        sleep(secs(15)).await;
        assert_eq!(lab.job_on("a").voters, 3);
        assert_eq!((lab.leader(), lab.observed().terms.len()), (Some("a"), 1));
    });
}

#[test]
fn each_side_of_a_partition_leads_until_8_s_after_they_merge() {
    let times = for_seeds(2, async |seed| {
        let lab = Lab::of(seed, 2 + seed as usize % 3, &replica()).await;
        lab.wait_for_leader().await;
        lab.network.partition(&["a"], &lab.others("a"));
        sleep(secs(30) + renewal_phase(seed)).await;
        let leaders = || lab.observed().working.len();
        assert_eq!(leaders(), 2);
        assert!((0..KEYS).all(|key| lab.owners_of(key).len() == 2));

        lab.network.heal();
        let has_merged =
            || lab.processes.values().all(|one| one.cluster.members().len() == lab.processes.len());
        lab.wait_until("the sides merge", has_merged).await;
        let is_single = || leaders() <= 1 && (0..KEYS).all(|key| lab.owners_of(key).len() <= 1);
        let time = lab.wait_until("the split brain ends", is_single).await;
        sleep(secs(5)).await;
        assert_eq!(leaders(), 1);
        lab.observed().violations.clear();
        time
    });
    // That is three leases, and the time until the records have spread and were noticed.
    expect_at_most("two leaders after the sides have merged", &times, secs(8));
}

#[tokio::test(start_paused = true)]
async fn lone_strict_candidate_names_the_mode() {
    let lab = Lab::of(1, 1, &Spec::candidate(Quorum::majority_of(3))).await;
    timeout(secs(10), lab.wait_for_leader()).await.expect_err("one of three is no majority");
    assert!(lab.job_on("a").problems[0].to_string().contains("allow_split_brain"));
}

#[tokio::test(start_paused = true)]
async fn mixed_modes_are_reported() {
    let mut lab = Lab::with_leader(1, 2, Quorum::majority_of(3)).await;
    lab.start("c", &Spec::candidate(QUORUM)).await;
    sleep(secs(10)).await;
    let problems = lab.job_on("a").problems;
    assert!(matches!(
        problems[..],
        [JobProblem::Quorum(QuorumConflict::ModesDiffer { bound: 3, .. })]
    ));
    assert!(problems[0].to_string().contains("split brain"));
}

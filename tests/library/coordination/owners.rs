//! Tests how keys are assigned to instances and handed over.

use std::assert_matches;

use chisme::internal::ClusterExt;
use chisme::{MAX_OWNERS, Owners, Quorum, Service, ServiceStatus, select};
use chisme_sim::{millis, secs};
use chisme_test::Network;
use tokio::time::{Instant, sleep, timeout};

use super::lab::{End, Lab, Spec, expect_at_most, for_seeds, renewal_phase};
use super::requests::KEYS;
use crate::node;

async fn settled(seed: u64, count: usize, quorum: Quorum) -> Lab {
    let lab = Lab::of(seed, count, &Spec::instance(quorum)).await;
    lab.wait_for_owners().await;
    sleep(secs(2) + renewal_phase(seed)).await;
    lab
}

#[tokio::test(start_paused = true)]
async fn instances_and_clients_agree_on_key_owners() {
    let mut lab = settled(1, 2, Quorum::majority_of(3)).await;
    let service = Some(Service::new("carts", 80).with_id("carts-c"));
    lab.start("c", &Spec { service, ..Spec::instance(Quorum::majority_of(3)) }).await;
    sleep(secs(5)).await;
    let instances = lab.processes["a"].cluster.running_instances("carts");
    for key in 0..KEYS {
        let selected = &select::owner(&instances, [key]).expect("three run").member.name;
        assert_eq!(lab.owners_of(key), [selected.host()]);
        for host in ["a", "b", "c"] {
            let owner = lab.owners_on(host).owner([key]).expect("the node has a majority");
            assert_eq!(owner.member.name, *selected);
        }
    }
}

#[test]
fn keys_move_in_time() {
    let limits = [
        (End::Graceful, millis(50)),
        (End::Leave, millis(50)),
        (End::Kill, secs(3)),
        (End::PowerOff, secs(3)),
    ];
    for (how, limit) in limits {
        let gaps = for_seeds(1, async |seed| {
            let mut lab = settled(seed, 3, Quorum::majority_of(3)).await;
            let start = Instant::now();
            lab.end(lab.owners_of(0)[0], how).await;
            lab.wait_for_owners().await;
            start.elapsed()
        });
        expect_at_most(&format!("keys without an owner after {how:?}"), &gaps, limit);
    }
}

#[tokio::test(start_paused = true)]
async fn instance_in_any_status_has_a_majority_only_once_it_can_vote() {
    for status in [ServiceStatus::Starting, ServiceStatus::Running] {
        let mut lab = settled(1, 2, Quorum::majority_of(3)).await;
        let started = Instant::now();
        let service = Some(Service::new("carts", 80).with_status(status));
        lab.start("c", &Spec { service, ..Spec::instance(Quorum::majority_of(3)) }).await;
        let mut owners = lab.owners_on("c");
        while !owners.has_majority() {
            timeout(secs(3), owners.changed()).await.expect("a change").expect("the node runs");
        }
        assert!(started.elapsed() >= millis(2_500), "{status:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn drain_hands_keys_over_at_once_even_with_a_long_lease() {
    let lab = settled(1, 3, Quorum::majority_of(3).lease(secs(60))).await;
    let drained = lab.owners_on(lab.owners_of(0)[0]);
    drained.registration().drain().await.expect("drain the service");
    assert!(!drained.owns([0]));
    assert!(!drained.owner([0]).expect("the drained node knows the owners").member.is_local);
    assert!(lab.wait_for_owners().await <= millis(50));
}

#[tokio::test(start_paused = true)]
async fn new_instance_interrupts_only_its_own_keys() {
    let mut lab = settled(1, 2, Quorum::majority_of(3)).await;
    let before: Vec<_> = (0..KEYS).map(|key| lab.owners_of(key)).collect();
    lab.start("c", &Spec::instance(Quorum::majority_of(3))).await;
    let mut interrupted = Vec::new();
    for _ in 0..350 {
        sleep(millis(10)).await;
        interrupted
            .extend((0..KEYS).filter(|key| lab.owners_of(*key) != before[usize::from(*key)]));
    }
    assert!(!interrupted.is_empty());
    assert!(interrupted.iter().all(|key| lab.owners_of(*key) == ["c"]));
}

#[tokio::test(start_paused = true)]
async fn instance_that_becomes_running_waits_for_its_keys() {
    for is_cut_off in [false, true] {
        let mut lab = settled(1, 2, Quorum::majority_of(3)).await;
        let service = Some(Service::new("carts", 80).with_status(ServiceStatus::Starting));
        lab.start("c", &Spec { service, ..Spec::instance(Quorum::majority_of(3)) }).await;
        sleep(secs(10)).await;
        let owns_keys = || (0..KEYS).any(|key| lab.owners_of(key) == ["c"]);
        assert!(!owns_keys());
        if is_cut_off {
            lab.network.partition(&["c"], &["a", "b"]);
        }
        let owners = lab.owners_on("c");
        owners.registration().set_status(ServiceStatus::Running).await.expect("set the status");
        sleep(secs(4)).await;
        assert_eq!(owns_keys(), !is_cut_off);
    }
}

#[tokio::test(start_paused = true)]
async fn replacing_a_dead_instance_interrupts_no_other_keys() {
    let mut lab = settled(1, 3, Quorum::majority_of(3)).await;
    let before: Vec<_> = (0..KEYS).map(|key| lab.owners_of(key)).collect();
    lab.end("c", End::PowerOff).await;
    lab.start("d", &Spec::instance(Quorum::majority_of(3))).await;
    let mut interrupted = Vec::new();
    for _ in 0..100 {
        sleep(millis(100)).await;
        interrupted.extend((0..KEYS).filter(|key| lab.owners_of(*key).is_empty()));
    }
    for key in interrupted {
        assert!(before[usize::from(key)] == ["c"] || lab.owners_of(key) == ["d"], "key {key}");
    }
}

#[tokio::test(start_paused = true)]
async fn instance_that_cannot_receive_gives_its_keys_up() {
    let lab = settled(1, 3, Quorum::majority_of(3)).await;
    let deaf = lab.owners_of(0)[0];
    lab.network.partition_oneway(&lab.others(deaf), &[deaf]);
    sleep(secs(2)).await;
    assert!(!lab.owners_on(deaf).has_majority());
    assert!(lab.wait_for_owners().await <= secs(3));
}

#[tokio::test(start_paused = true)]
async fn packet_loss_does_not_move_keys() {
    let lab = settled(1, 3, Quorum::majority_of(3)).await;
    let owner = lab.owners_of(0);
    lab.network.loss(0.3);
    for _ in 0..600 {
        sleep(millis(100)).await;
        assert_eq!(lab.owners_of(0), owner);
    }
}

/// Uses 14 instances so that the roster of their claims spans two datagrams.
#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn many_instances_divide_the_keys_under_packet_loss() {
    let network = Network::new(1);
    network.loss(0.1);
    let mut all = Vec::new();
    for host in 'a'..='n' {
        let host = host.to_string();
        let cluster = node(&host, network.host(&host)).start().await.expect("start the node");
        all.push(
            cluster
                .own_keys(Service::new("carts", 80), Quorum::majority_of(15))
                .await
                .expect("valid arguments"),
        );
    }
    let owner_count = |key: u8| all.iter().filter(|owners| owners.owns([key])).count();
    for _ in 0..100 {
        sleep(millis(100)).await;
        assert!((0..64).all(|key| owner_count(key) <= 1));
    }
    assert!((0..64).all(|key| owner_count(key) == 1));
}

#[tokio::test(start_paused = true)]
async fn keys_that_leave_and_return_between_two_calls_are_a_change() {
    let lab = settled(1, 3, Quorum::majority_of(3)).await;
    let key = (0..KEYS).find(|key| lab.owners_of(*key) == ["a"]).expect("each host owns keys");
    let mut owners = lab.owners_on("a");
    owners.changed().await.expect("the first call returns");
    timeout(secs(10), owners.changed()).await.expect_err("a renewal is no change");

    lab.network.partition(&["a"], &["b", "c"]);
    sleep(secs(3)).await;
    assert_matches!(lab.owners_of(key)[..], ["b" | "c"]);
    lab.network.heal();
    sleep(secs(5)).await;
    assert_eq!(lab.owners_of(key), ["a"]);
    timeout(secs(1), owners.changed()).await.expect("a change").expect("the node runs");
}

/// Checks the guide's figure for the traffic of the largest service.
#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn each_owner_sends_about_700_bytes_a_second_to_each_other() {
    let network = Network::new(1);
    let first = node("a", network.host("a")).start().await.expect("start the node");
    let mut all =
        vec![first.own_keys(Service::new("carts", 80), Quorum::majority_of(MAX_OWNERS)).await];
    for number in 1..MAX_OWNERS {
        // The seeds are the hosts `a` and `b`.
        let host = if number == 1 { "b".to_owned() } else { format!("h{number}") };
        let cluster = node(&host, network.host(&host)).start().await.expect("start the node");
        all.push(
            cluster.own_keys(Service::new("carts", 80), Quorum::majority_of(MAX_OWNERS)).await,
        );
    }
    sleep(secs(6)).await;
    assert!(all.iter().all(|owners| owners.as_ref().is_ok_and(Owners::has_majority)));
    let before = first.status().await.expect("the node runs").node.counters.bytes_sent;
    sleep(secs(2)).await;
    let after = first.status().await.expect("the node runs").node.counters.bytes_sent;
    let per_second = (after - before) / 2;
    println!("each of {MAX_OWNERS} owners sends {per_second} bytes a second");
    // The guide's figure includes UDP and IP headers, which add a quarter.
    assert!(per_second < 38_000);
}

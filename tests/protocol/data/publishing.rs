//! Tests `publish` in each node state: joining, first, joined and cut off.

use chisme_proto::{NodeState, PublishError, RequestId};
use chisme_sim::{SimCluster, few_seeds, millis, secs};

use super::fixtures::{settled, texts};

fn answer(
    cluster: &SimCluster,
    label: &str,
    request: RequestId,
) -> Option<Result<(), PublishError>> {
    let mut answers = cluster.log(label).published.iter();
    answers.find(|(answered, _)| *answered == request).map(|(_, result)| *result)
}

/// Publishes a message and waits for the result.
fn publish(cluster: &mut SimCluster, label: &str) -> Result<(), PublishError> {
    let request = cluster.publish(label, "cache", "text");
    cluster
        .expect_within(secs(6), "an answer", |cluster| answer(cluster, label, request).is_some());
    answer(cluster, label, request).expect("the answer has arrived")
}

fn state(cluster: &SimCluster, label: &str) -> NodeState {
    cluster.connectivity(label).state
}

#[test]
fn first_node_delivers_to_its_own_readers() {
    for seeds in [vec![], vec!["n0".to_owned()]] {
        let mut cluster = SimCluster::new(1);
        cluster.setup("n0").seeds = Some(seeds);
        cluster.start("n0");
        assert_eq!(publish(&mut cluster, "n0"), Ok(()));
        assert_eq!(state(&cluster, "n0"), NodeState::First);
        assert_eq!(texts(&cluster, "n0"), ["text"]);
    }
}

#[test]
fn node_whose_required_seed_is_silent_stays_joining() {
    let mut cluster = SimCluster::new(1);
    cluster.start("n0");
    cluster.power_off("n0");
    cluster.setup("n1").config.require_seeds = true;
    cluster.start("n1");
    cluster.run_for(secs(600));
    assert_eq!(publish(&mut cluster, "n1"), Err(PublishError::NotJoined));
    assert!(texts(&cluster, "n1").is_empty());
}

#[test]
fn publish_waits_for_the_join() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(3, seed);
        cluster.start("new");
        assert_eq!(publish(&mut cluster, "new"), Ok(()));
        cluster.run_for(secs(2));
        for label in cluster.running() {
            assert_eq!(texts(&cluster, &label), ["text"], "{label}, seed {seed}");
        }
    }
}

#[test]
fn publish_fails_if_no_peer_receives_the_message() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(3, seed);
        cluster.isolate("n2");
        assert_eq!(publish(&mut cluster, "n2"), Err(PublishError::NotConfirmed));
        cluster.run_for(secs(60));
        assert_eq!(publish(&mut cluster, "n2"), Err(PublishError::NotConfirmed));
        assert_eq!(texts(&cluster, "n2"), ["text", "text"]);
        cluster.heal();
        cluster.expect_complete_within(secs(10));
        assert_eq!(publish(&mut cluster, "n2"), Ok(()));
    }
}

#[test]
fn node_whose_peers_have_exited_is_not_cut_off() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(3, seed);
        cluster.leave("n0");
        cluster.run_for(secs(2));
        cluster.kill("n1");
        cluster.run_for(secs(60));
        assert_eq!(state(&cluster, "n2"), NodeState::Joined, "seed {seed}");
        assert_eq!(publish(&mut cluster, "n2"), Ok(()));
    }
}

#[test]
fn last_node_on_its_side_of_a_partition_is_cut_off() {
    for seed in few_seeds(3, 20) {
        for stop in [SimCluster::leave, SimCluster::kill] {
            let mut cluster = settled(5, seed);
            cluster.partition(&["n3", "n4"]);
            cluster.run_for(secs(30));
            assert_eq!(publish(&mut cluster, "n4"), Ok(()));

            stop(&mut cluster, "n3");
            cluster.run_for(secs(1));
            assert_eq!(publish(&mut cluster, "n4"), Err(PublishError::NotConfirmed), "seed {seed}");
            cluster.run_for(secs(5));
            assert_eq!(state(&cluster, "n4"), NodeState::CutOff, "seed {seed}");

            cluster.start("n3");
            cluster.heal();
            cluster.expect_complete_within(secs(60));
            assert_eq!(publish(&mut cluster, "n4"), Ok(()), "seed {seed}");
        }
    }
}

#[test]
fn cut_off_ends_when_the_last_missing_member_expires() {
    let builder = SimCluster::builder().nodes(3).rng_seed(1);
    let mut cluster = builder.configure(|_, setup| setup.config.forget_after = secs(120)).formed();
    cluster.power_off("n2");
    cluster.run_for(secs(20));
    cluster.leave("n1");
    cluster.run_for(secs(20));
    assert_eq!(state(&cluster, "n0"), NodeState::CutOff);

    cluster.run_for(secs(120));
    assert_eq!(state(&cluster, "n0"), NodeState::Joined);
}

#[test]
fn survivor_is_a_cluster_of_one_a_minute_after_the_down() {
    for fail in [SimCluster::power_off, SimCluster::freeze, SimCluster::isolate] {
        let mut cluster = settled(2, 1);
        fail(&mut cluster, "n1");
        let in_flight = cluster.publish("n0", "cache", "text");
        cluster.expect_within(secs(13), "n1 is down", |cluster| cluster.up_view("n0").is_empty());

        cluster.run_for(millis(59_900));
        assert_eq!(answer(&cluster, "n0", in_flight), Some(Err(PublishError::NotConfirmed)));
        assert_eq!(publish(&mut cluster, "n0"), Err(PublishError::NotConfirmed));
        cluster.run_for(millis(100));
        assert_eq!(publish(&mut cluster, "n0"), Ok(()));
        assert_eq!(texts(&cluster, "n0"), ["text"; 3]);
        assert_eq!(state(&cluster, "n0"), NodeState::CutOff);
    }
}

#[test]
fn old_death_does_not_stop_the_last_node_from_publishing() {
    for stop in [SimCluster::leave, SimCluster::kill] {
        for (last, other) in [("n0", "new"), ("new", "n0")] {
            let mut cluster = settled(2, 1);
            cluster.power_off("n1");
            cluster.run_for(secs(600));
            cluster.start("new");
            cluster.run_for(secs(5));
            stop(&mut cluster, other);
            for _ in 0..3 {
                assert_eq!(publish(&mut cluster, last), Ok(()), "{last}");
                cluster.run_for(secs(5));
            }
        }
    }
}

#[test]
fn frozen_peers_isolate_a_node_only_when_one_is_down() {
    for seed in few_seeds(3, 20) {
        for peers in [&["n2"][..], &["n2", "n3"]] {
            let mut cluster = settled(2 + peers.len(), seed);
            // An old death is no evidence either while a host answers.
            cluster.power_off("n1");
            cluster.run_for(secs(100));
            peers.iter().for_each(|peer| cluster.freeze(peer));
            cluster.expect_within(secs(20), "n0 is cut off", |cluster| {
                state(cluster, "n0") == NodeState::CutOff
            });
            let members = peers.iter().filter_map(|peer| cluster.member("n0", peer));
            let first_down = members.filter(|one| !one.state.is_up()).map(|one| one.since).min();
            assert_eq!(first_down, Some(cluster.connectivity("n0").state_since), "seed {seed}");
        }
    }
}

#[test]
fn restarted_node_without_seeds_waits_for_its_former_peers() {
    let mut cluster = settled(3, 1);
    cluster.setup("n0").seeds = Some(Vec::new());
    cluster.isolate("n0");
    cluster.restart("n0");
    let since = cluster.now();
    assert_eq!(publish(&mut cluster, "n0"), Err(PublishError::NotJoined));
    cluster.run_for(secs(90) - millis(1) - (cluster.now() - since));
    assert_eq!(state(&cluster, "n0"), NodeState::Joining);
    cluster.run_for(millis(2));
    assert_eq!(state(&cluster, "n0"), NodeState::First);
}

#[test]
fn leaving_node_completes_every_publish_request() {
    let mut cluster = settled(3, 1);
    cluster.isolate("n2");
    let sent = cluster.publish("n2", "cache", "sent");
    cluster.leave("n2");
    let late = cluster.publish("n2", "cache", "late");
    cluster.run_for(millis(1));
    assert_eq!(answer(&cluster, "n2", sent), Some(Err(PublishError::NotConfirmed)));
    assert_eq!(answer(&cluster, "n2", late), Some(Err(PublishError::Stopped)));
}

//! Tests rollouts that wait for `Candidacy::ready` and `Owners::ready` before their next step.

use std::time::Duration;

use chisme::{Cookie, Quorum, Service};
use chisme_sim::{millis, secs};
use tokio::time::{Instant, sleep, timeout};

use super::lab::{End, JobApi, Lab, LongestGap, Spec, expect_at_most, for_seeds, renewal_phase};
use crate::{HOSTS, node};

/// The number of replicas, and their quorum.
const SERVICES: [(usize, Quorum); 5] = [
    (3, Quorum::majority_of(3)),
    (4, Quorum::majority_of(5)),
    (5, Quorum::majority_of(5)),
    (2, Quorum::allow_split_brain()),
    (3, Quorum::allow_split_brain()),
];

fn replica(quorum: Quorum) -> Spec {
    Spec { job: Some(JobApi::Candidacy), ..Spec::instance(quorum) }
}

/// Restarts each replica of a settled service in turn, and returns the gap that `watch` measures.
async fn rolling_restart(
    seed: u64,
    (count, quorum): (usize, Quorum),
    watch: fn(&Lab) -> LongestGap,
) -> Duration {
    let mut lab = Lab::of(seed, count, &replica(quorum)).await;
    sleep(secs(15) + renewal_phase(seed)).await;
    let longest_gap = watch(&lab);
    // Every other rollout gives the new processes new names.
    let name = if seed.is_multiple_of(2) { "new" } else { "web" };
    for &host in &HOSTS[..count] {
        lab.end(host, End::Graceful).await;
        lab.start(host, &Spec { name: name.to_owned(), ..replica(quorum) }).await;
        let started = Instant::now();
        lab.wait_until_ready(host).await;
        assert!(started.elapsed() < secs(4), "the rollout is slow");
    }
    sleep(secs(5)).await;
    longest_gap.get()
}

#[test]
fn rollout_leaves_no_key_without_an_owner_for_over_200_ms() {
    for service in SERVICES {
        let gaps = for_seeds(2, async |seed| rolling_restart(seed, service, Lab::watch_gaps).await);
        expect_at_most(&format!("a key without an owner, {service:?}"), &gaps, millis(200));
    }
}

#[test]
fn rollout_leaves_the_job_without_a_leader_for_at_most_200_ms() {
    for service in SERVICES {
        let watch = Lab::watch_leader_gaps;
        let gaps = for_seeds(2, async |seed| rolling_restart(seed, service, watch).await);
        expect_at_most(&format!("no leader, {service:?}"), &gaps, millis(200));
    }
}

/// The new replica has waited for its lease long before it meets the others.
#[test]
fn rollout_leaves_no_gap_although_a_replica_joins_late() {
    let gaps = for_seeds(2, async |seed| {
        let spec = replica(Quorum::majority_of(3));
        let mut lab = Lab::of(seed, 3, &spec).await;
        sleep(secs(10)).await;
        let longest_gaps = [lab.watch_gaps(), lab.watch_leader_gaps()];
        for host in ["a", "b", "c"] {
            lab.end(host, End::Graceful).await;
            lab.network.partition(&[host], &lab.others(host));
            lab.start(host, &spec).await;
            sleep(secs(3) + renewal_phase(seed)).await;
            lab.network.heal();
            lab.wait_until_ready(host).await;
        }
        sleep(secs(5)).await;
        longest_gaps[0].get().max(longest_gaps[1].get())
    });
    expect_at_most("no owner or no leader", &gaps, millis(200));
}

#[tokio::test(start_paused = true)]
async fn first_release_with_a_job_and_keys_rolls_out() {
    let new = replica(Quorum::majority_of(5));
    let mut lab = Lab::of(1, 5, &Spec { job: None, service: None, ..new.clone() }).await;
    sleep(secs(5)).await;
    for host in HOSTS {
        lab.end(host, End::Graceful).await;
        lab.start(host, &new).await;
        assert!(!lab.owners_on(host).is_ready());
        lab.wait_until_ready(host).await;
        assert!(lab.owners_on(host).is_ready());
    }
    assert!(lab.leader().is_some());
    lab.wait_for_owners().await;
}

#[tokio::test(start_paused = true)]
async fn replicas_with_a_wrong_cookie_stop_the_rollout() {
    for (hosts, requires_seeds) in [(&["c"][..], false), (&["c", "d"], false), (&["c", "d"], true)]
    {
        let quorum = Quorum::majority_of(3);
        let lab = Lab::of(1, 2, &replica(quorum)).await;
        sleep(secs(5)).await;
        let mut replicas = Vec::new();
        for host in hosts {
            let wrong_cookie = Cookie::new(&"77".repeat(32)).expect("a cookie");
            let builder = node(host, lab.network.host(host)).seed("c").cookie(wrong_cookie);
            let cluster = builder.require_seeds(requires_seeds).start().await.expect("start");
            let candidacy = cluster.candidacy("job", quorum).await.expect("a valid job");
            let owners = cluster.own_keys(Service::new("carts", 80), quorum).await;
            replicas.push((candidacy, owners.expect("a valid service")));
        }
        for (candidacy, owners) in &replicas {
            timeout(secs(60), candidacy.ready()).await.expect_err("the candidate keeps waiting");
            assert!(!candidacy.is_ready() && !owners.is_ready() && !owners.has_majority());
            timeout(secs(10), candidacy.elected()).await.expect_err("nobody is elected");
        }
    }
}

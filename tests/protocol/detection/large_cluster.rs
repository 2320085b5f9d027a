//! Suspicions in a cluster that is too large for one probe group.

use chisme_proto::{MemberState, Service};
use chisme_sim::{SimCluster, millis, secs};

/// Returns a cluster of 520 nodes, in which `n1` has a service and is frozen.
fn with_frozen_instance() -> SimCluster {
    let builder = SimCluster::builder().nodes(520).rng_seed(1).configure(|number, setup| {
        if number == 1 {
            setup.config.record = setup.config.record.clone().with_service(Service::new("web", 80));
        }
    });
    let mut cluster = builder.acquainted();
    cluster.run_for(secs(3));
    cluster.freeze("n1");
    cluster
}

/// Returns the number of nodes that list `n1` in the given state.
fn count(cluster: &SimCluster, state: MemberState) -> usize {
    let views = cluster.running().into_iter().filter_map(|label| cluster.member(&label, "n1"));
    views.filter(|member| member.state == state).count()
}

#[test]
#[ignore = "slow: a long simulation"]
fn all_callers_learn_of_a_suspicion_and_of_its_end() {
    let mut cluster = with_frozen_instance();
    cluster.run_for(millis(3_500));
    assert_eq!(count(&cluster, MemberState::Alive), 0);

    // Some callers miss the broadcast of the refutation. Each checks again every 8 s, but may
    // first ask a peer that has missed it too.
    cluster.begin_fault("for = '700ms'\npartition = { off = 'node[400..420]' }");
    cluster.thaw("n1");
    cluster.run_for(millis(700));
    assert!(count(&cluster, MemberState::Suspect) > 0);
    cluster.run_for(secs(18));
    assert_eq!(count(&cluster, MemberState::Alive), 519);
}

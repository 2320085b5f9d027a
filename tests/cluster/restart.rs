//! A restarted node replaces its old process, and a rolling restart reports no failure.

use crate::harness::{Cluster, Dns, Net};

/// Restarts the agent right after the crash, without waiting for its peers to detect the failure.
#[test]
fn restart_replaces_old_process() {
    let Some(net) = Net::build(4) else { return };
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 4);
    let spec = cluster[2].spec().clone();
    let marks = cluster.marks();
    cluster[2].crash();
    cluster.replace(2, &spec);
    cluster.expect_all("up", &spec.name, &marks);
    let names = cluster.names();
    cluster[2].expect_ready();
    cluster.expect_views(&names);
    let members = cluster[1].run(&["members"]).expect_success();
    assert!(members.contains(&cluster[2].name), "{members}");
}

#[test]
fn rolling_restart_reports_no_failure() {
    let Some(net) = Net::build(5) else { return };
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 5);
    for number in 1..=5 {
        let spec = cluster[number].spec().clone();
        cluster[number].leave();
        cluster.replace(number, &spec);
        cluster.expect_complete();
    }
    for agent in cluster.agents() {
        let downs: Vec<_> =
            agent.changes().into_iter().filter(|change| change.event == "down").collect();
        assert!(downs.is_empty(), "{}: {downs:?}", agent.name);
    }
}

//! How the cluster reports a member that crashes, leaves or restarts.

use crate::harness::{Cluster, Dns, Net, holds_for, secs, until};

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn all_members_notice_crash_and_restart() {
    let net = Net::build(5);
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 5);
    let victim = cluster[3].name.clone();
    let spec = cluster[3].spec().clone();

    let marks = cluster.marks();
    cluster[3].kill();
    cluster.expect_all("down", &victim, &marks);
    cluster.replace(3, &spec);
    cluster.expect_complete();
    for (name, changes) in cluster.changes_since(&marks) {
        if name != victim {
            assert_eq!(changes, [format!("down {victim}"), format!("up {victim}")], "{name}");
        }
    }
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn cluster_survives_loss_of_first_members() {
    let net = Net::build(6);
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 3);
    Cluster::publish(&net, &dns, &[1, 2, 3, 4, 5, 6]);
    let later = (4..=6).map(|number| Cluster::spec(&net, &dns, number).start());
    cluster.agents_mut().extend(later);
    cluster.expect_complete();
    cluster.agents_mut().drain(..3).for_each(drop);
    let names = cluster.names();
    cluster.expect_views(&names);
    until("`chisme nodes` lists the other two survivors", || {
        let nodes = cluster[1].run(&["nodes"]).expect_success();
        nodes.lines().count() == 2
    });
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn leaving_node_is_never_down() {
    let net = Net::build(6);
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 6);
    let marks = cluster.marks();

    let first = cluster[6].name.clone();
    cluster[6].leave();
    cluster.expect_all("left", &first, &marks);
    let second = cluster[5].name.clone();
    let out = cluster[5].run(&["leave"]).expect_success();
    assert_eq!(cluster[5].expect_end(), Some(0), "{out}");
    cluster.agents_mut().truncate(5);
    cluster.expect_all("left", &second, &marks);
    cluster.agents_mut().truncate(4);

    // All other agents leave one after another, and the last agent sees each of them leave.
    while cluster.agents().len() > 1 {
        let mut last = cluster.agents_mut().pop().expect("more than one");
        last.leave();
        cluster[1].expect("left", &last.name);
    }
    holds_for("no leave turns into a failure", secs(8), || {
        !cluster[1].changes().iter().any(|change| change.event == "down")
    });
}

/// Restarts the agent right after the crash, without waiting for its peers to detect the failure.
#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn restart_replaces_old_process() {
    let net = Net::build(4);
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 4);
    let spec = cluster[2].spec().clone();
    let marks = cluster.marks();
    cluster[2].kill();
    cluster.replace(2, &spec);
    cluster.expect_all("up", &spec.name, &marks);
    let names = cluster.names();
    cluster[2].expect_ready();
    cluster.expect_views(&names);
    let members = cluster[1].run(&["members"]).expect_success();
    assert!(members.contains(&cluster[2].name), "{members}");
}

#[test]
#[ignore = "needs root, ip, nft and dnsmasq"]
fn rolling_restart_reports_no_failure() {
    let net = Net::build(5);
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

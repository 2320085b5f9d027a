//! All members detect a crash, and the cluster does not depend on its first members.

use crate::harness::{Cluster, Dns, Net, until};

#[test]
fn all_members_notice_crash_and_restart() {
    let Some(net) = Net::build(5) else { return };
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 5);
    let victim = cluster[3].name.clone();
    let spec = cluster[3].spec().clone();

    let marks = cluster.marks();
    cluster[3].crash();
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
fn cluster_survives_loss_of_first_members() {
    let Some(net) = Net::build(6) else { return };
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

//! A node that leaves is reported as left, never as down.

use crate::harness::{Cluster, Dns, Net, secs, whenever_until};

#[test]
fn leaving_node_is_never_down() {
    let Some(net) = Net::build(6) else { return };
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
    whenever_until("no leave turns into a failure", secs(8), || {
        !cluster[1].changes().iter().any(|change| change.event == "down")
    });
}

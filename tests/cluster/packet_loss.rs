//! A cluster recovers from packet loss.

use super::fixtures::stays_complete;
use crate::harness::{Cluster, Dns, Net, secs, until, whenever_until};

#[test]
fn cluster_recovers_from_20_percent_loss() {
    let Some(net) = Net::build(7) else { return };
    let dns = Dns::start(&net);
    net.lose(20);
    let mut cluster = Cluster::from_dns(&net, &dns, 7);
    cluster.expect_complete();
    whenever_until("all processes keep running", secs(20), || {
        cluster.agents_mut().iter_mut().all(|agent| agent.is_running())
    });
    until("the network has lost 100 packets", || net.lost() > 100);
    net.heal();
    cluster.expect_views(&cluster.names());
    stays_complete(&cluster);
}

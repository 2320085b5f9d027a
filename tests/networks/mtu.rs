//! A link with a small MTU.

use super::fixtures::members;
use crate::harness::{Net, until};

/// The router fragments large datagrams, or silently drops them if Don't Fragment is set.
#[test]
fn records_cross_a_link_with_a_small_mtu() {
    let Some(mut net) = Net::build(2) else { return };
    net.add_behind(2, 9);
    let router = net.host(2);
    router.ip_command("route replace 172.17.0.9 dev inner mtu lock 576");
    router.ip_command("route replace 10.77.0.1 dev eth0 mtu lock 576");
    router.nft(
        "add table ip f; add chain ip f out { type filter hook output priority 0; }; \
         add rule ip f out icmp type destination-unreachable drop",
    );
    let cluster = members(&net, &[1, 9]);
    for agent in cluster.agents() {
        let tags = [1, 2, 3].map(|number| format!("t{number}={}", "x".repeat(800)));
        agent.run(&["tags", "set", &tags[0], &tags[1], &tags[2]]).expect_success();
    }
    until("each has the tags of the other", || {
        cluster.agents().iter().all(|agent| {
            let members = agent.run(&["members", "--json"]).expect_success();
            members.matches("\"t3\":\"xxx").count() == 2
        })
    });
}

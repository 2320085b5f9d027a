//! Joining through a virtual IP that balances across several members.

use crate::harness::{Cluster, Net, Spec};

/// Each new flow to the virtual IP reaches a random member, possibly the sender itself.
#[test]
fn all_nodes_join_through_a_virtual_ip() {
    let Some(net) = Net::build(3) else { return };
    for number in 1..=3 {
        net.host(number).nft(
            "add table ip v; add chain ip v out { type nat hook output priority -100; }; \
             add rule ip v out ip daddr 10.96.0.1 udp dport 4747 dnat to \
             numgen random mod 3 map { 0 : 10.77.0.1, 1 : 10.77.0.2, 2 : 10.77.0.3 }",
        );
    }
    for _ in 0..4 {
        let spec = |number: u8| {
            Spec::named(&format!("n{number}")).on(net.host(number)).seeds(&["10.96.0.1"])
        };
        let mut cluster = Cluster::of((1..=3).map(|number| spec(number).start()).collect());
        cluster.expect_complete();
    }
}

//! Members that get new addresses while they run.

use std::net::SocketAddr;

use chisme_proto::Service;
use chisme_sim::{SimCluster, few_seeds, millis, secs};

fn formed(nodes: usize, seed: u64) -> SimCluster {
    let builder = SimCluster::builder().nodes(nodes).rng_seed(seed);
    let mut cluster = builder.service(Service::new("web", 80)).formed();
    cluster.run_for(secs(10));
    cluster
}

/// Returns whether each node lists each peer as up, at its current address and at no other.
fn are_addresses_current(cluster: &SimCluster) -> bool {
    let running = cluster.running();
    for observer in &running {
        for peer in running.iter().filter(|peer| *peer != observer) {
            let Some(member) = cluster.member(observer, peer) else { return false };
            let listed: Vec<SocketAddr> = member.endpoints.all().collect();
            if !member.state.is_up() || listed != [cluster.address(peer)] {
                return false;
            }
        }
    }
    true
}

#[test]
fn nodes_that_move_together_learn_each_others_addresses() {
    for seed in few_seeds(3, 30) {
        let mut cluster = formed(16, seed);
        // The second move has to replace the addresses that the first has published.
        for _ in 0..2 {
            cluster.begin_fault("change_address = 'node[1..]'");
            cluster.expect_within(secs(30), "the addresses are current", are_addresses_current);
        }
        cluster.run_for(secs(30));
        assert!(are_addresses_current(&cluster), "seed {seed}");
    }
}

#[test]
fn lost_broadcast_of_a_move_is_repaired_without_a_direct_link() {
    for seed in few_seeds(3, 30) {
        let mut cluster = formed(5, seed);
        cluster.begin_fault("partition = { between = ['n1', 'n2'] }");
        cluster.begin_fault("change_address = 'n1'");
        // n1 notices its new address after 2 s, and broadcasts it while n2 is cut off.
        cluster.begin_fault("at = '1900ms'\nfor = '500ms'\npartition = { off = 'n2' }");
        cluster.expect_within(secs(10), "the addresses are current", are_addresses_current);
    }
}

#[test]
fn member_that_moves_while_it_is_down_returns_at_its_new_address() {
    for seed in few_seeds(3, 30) {
        let mut cluster = formed(8, seed);
        cluster.begin_fault("change_address = 'n5'");
        cluster.run_for(secs(10));
        cluster.partition(&["n5", "n6"]);
        cluster.run_for(secs(20));
        cluster.begin_fault("change_address = 'n5'");
        cluster.run_for(secs(10));
        cluster.heal();
        cluster.expect_within(secs(20), "the addresses are current", are_addresses_current);
    }
}

#[test]
fn late_datagrams_do_not_bring_back_an_old_address() {
    for seed in few_seeds(3, 30) {
        let mut cluster = formed(4, seed);
        // n2 hears of the move from the others, and then gets what n1 has sent before it noticed.
        let slow_link = "link = { from = 'n1', to = 'n2', is = { latency = '2500ms' } }";
        cluster.begin_fault(format!("for = '3s'\n{slow_link}").as_str());
        cluster.run_for(secs(2));
        cluster.begin_fault("change_address = 'n1'");
        cluster.expect_within(secs(20), "the addresses are current", are_addresses_current);
        for _ in 0..1_000 {
            cluster.run_for(millis(10));
            assert!(are_addresses_current(&cluster), "seed {seed}");
        }
    }
}

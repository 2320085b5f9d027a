//! A member behind a slow link does not flap between up and down.

use chisme_sim::{Simulation, few_seeds, secs};

#[test]
fn member_behind_a_slow_link_is_down_at_most_once() {
    for latency in ["1200ms", "1600ms", "3s", "10s"] {
        for seed in few_seeds(1, 3) {
            let mut cluster = Simulation::of(6, seed);
            cluster.expect_complete_within(secs(5));
            let since = cluster.now();
            let link = format!(
                "link = {{ from = 'node[5]', to = 'rest', both_ways = true, is = {{ latency = '{latency}' }} }}"
            );
            let fault = cluster.begin_fault(link.as_str());
            cluster.run_for(secs(120));
            for label in cluster.running() {
                let seen = cluster.comings_and_goings(&label, since);
                assert!(
                    seen.iter().all(|change| change.starts_with("down")),
                    "{latency}, {label}: {seen:?}"
                );
            }
            cluster.end_fault(fault);
            cluster.expect_complete_within(secs(3));
        }
    }
}

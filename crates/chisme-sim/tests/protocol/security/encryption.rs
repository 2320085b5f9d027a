//! A running cluster turns encryption on or off.

use chisme_proto::{Command, Encryption};
use chisme_sim::{Simulation, secs, seeds};

/// Rolls encryption out node by node, first as `On` and then as `Required`, and rolls it back
/// again.
#[test]
fn encryption_rollout_loses_no_member() {
    for seed in seeds(5) {
        let mut cluster = Simulation::of(5, seed);
        cluster.expect_complete_within(secs(5));
        let since = cluster.now();
        for encryption in [Encryption::On, Encryption::Required, Encryption::On, Encryption::Off] {
            for label in cluster.running() {
                cluster.command(&label, Command::Encrypt(encryption));
                cluster.run_for(secs(5));
            }
        }
        cluster.assert_complete();
        cluster.assert_quiet(since, &[]);
    }
}

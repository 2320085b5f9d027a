//! Randomly generated scenarios: no invariant is violated, and all views converge.

use std::collections::BTreeMap;

use chisme_sim::outcome::Verdict;
use chisme_sim::{few_seeds, run, swarm};

#[test]
fn random_scenarios_pass() {
    for seed in few_seeds(15, 60) {
        let outcome = run(&swarm(seed), &BTreeMap::new(), seed);
        assert_eq!(outcome.verdict, Verdict::Passed, "seed {seed}");
    }
}

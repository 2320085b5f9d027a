//! Injects random faults, then ends all of them. The views of all running nodes must converge.

use chisme_sim::{SimCluster, few_seeds, millis, secs};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

const NODES: usize = 9;

struct Chaos {
    cluster: SimCluster,
    rng: ChaCha8Rng,
    frozen: Vec<String>,
    moves: u16,
}

impl Chaos {
    fn new(seed: u64) -> Self {
        let mut cluster = SimCluster::of(NODES, seed);
        cluster.set_seed_nodes(&["n0", "n1", "n2"]);
        let rng = ChaCha8Rng::seed_from_u64(seed ^ 0xc4a05);
        Self { cluster, rng, frozen: Vec::new(), moves: 0 }
    }

    fn some_node(&mut self) -> String {
        format!("n{}", self.rng.random_range(0..NODES))
    }

    fn some_nodes(&mut self) -> Vec<String> {
        (0..NODES).filter(|_| self.rng.random_bool(0.4)).map(|i| format!("n{i}")).collect()
    }

    fn inject_random_fault(&mut self) {
        let node = self.some_node();
        let frozen = self.frozen.contains(&node);
        let running = self.cluster.is_running(&node);
        match self.rng.random_range(0..10) {
            0 if running => {
                self.frozen.retain(|label| *label != node);
                self.cluster.power_off(&node);
            }
            1 | 2 if !running => self.cluster.start(&node),
            3 if !running => {
                self.moves += 1;
                let [high, low] = self.moves.to_be_bytes();
                self.cluster.move_to(&node, &format!("10.50.{high}.{low}:4747"));
                self.cluster.start(&node);
            }
            4 if running && !frozen => self.cluster.restart(&node),
            5 if running && !frozen => self.cluster.leave(&node),
            6 if frozen => {
                self.frozen.retain(|label| *label != node);
                self.cluster.thaw(&node);
            }
            6 if running => {
                self.cluster.freeze(&node);
                self.frozen.push(node);
            }
            7 => {
                let side = self.some_nodes();
                let side: Vec<&str> = side.iter().map(String::as_str).collect();
                if !side.is_empty() && side.len() < NODES {
                    self.cluster.partition(&side);
                }
            }
            8 => self.cluster.heal(),
            9 => {
                let loss = self.rng.random_range(0..4);
                self.cluster.loss(f64::from(loss) * 0.08);
            }
            _ => {}
        }
    }

    fn end_all_faults(&mut self) {
        self.cluster.heal();
        self.cluster.loss(0.0);
        for label in std::mem::take(&mut self.frozen) {
            self.cluster.thaw(&label);
        }
        // Let pending leaves finish, then restart every stopped node.
        self.cluster.run_for(secs(2));
        for i in 0..NODES {
            let label = format!("n{i}");
            if !self.cluster.is_running(&label) {
                self.cluster.start(&label);
            }
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn views_converge_after_random_faults() {
    for seed in few_seeds(15, 60) {
        let mut chaos = Chaos::new(seed);
        for _ in 0..60 {
            let pause = chaos.rng.random_range(100..8_000);
            chaos.cluster.run_for(millis(pause));
            chaos.inject_random_fault();
        }
        chaos.end_all_faults();
        chaos.cluster.expect_within(secs(60), "all nodes list each other as alive", |cluster| {
            let mut members =
                cluster.running().into_iter().flat_map(|label| cluster.members(&label));
            cluster.is_complete()
                && members.all(|member| member.state != chisme_sim::proto::MemberState::Suspect)
        });
        let since = chaos.cluster.now();
        chaos.cluster.run_for(secs(120));
        chaos.cluster.assert_complete();
        chaos.cluster.assert_quiet(since, &[]);
        for label in chaos.cluster.running() {
            let counters = chaos.cluster.counters(&label);
            assert_eq!(counters.outputs_dropped, 0, "{label}: {counters:?}");
            assert_eq!(counters.swim_errors, 0, "{label}: {counters:?}");
        }
    }
}

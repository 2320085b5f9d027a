//! Property test: three nodes converge after any sequence of restarts, pauses, packet loss and
//! false reports.

use proptest::prelude::*;

use super::harness::{START, World, addr, node_with};
use crate::node::Phase;
use crate::types::Status;
use crate::{Command, MemberState, Session};

/// A command or fault applied to the three-node cluster.
#[derive(Clone, Copy, Debug)]
enum Step {
    Run(u64),
    Connect(u8, u8),
    Stop(u8),
    Resume(u8),
    Restart(u8),
    Leave(u8),
    Report(u8, u8, u8, u16, u8),
    Lose(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let n = || 1..=3_u8;
    prop_oneof![
        4 => (1..3_000_u64).prop_map(Step::Run),
        2 => (n(), n()).prop_map(|(by, to)| Step::Connect(by, to)),
        1 => n().prop_map(Step::Stop),
        1 => n().prop_map(Step::Resume),
        1 => n().prop_map(Step::Restart),
        1 => n().prop_map(Step::Leave),
        2 => (n(), n(), n(), 0..3_u16, 0..3_u8).prop_map(|(by, to, about, incarnation, state)| {
            Step::Report(by, to, about, incarnation, state)
        }),
        1 => prop_oneof![Just(usize::MAX), 2..9_usize].prop_map(Step::Lose),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// The harness also compares the member table with foca's after each input.
    #[test]
    fn cluster_converges_after_random_steps(steps in proptest::collection::vec(step(), 1..24)) {
        let mut world = World::joined(3);
        world.has_seeds = true;
        let mut sessions = START;
        for step in steps {
            let is_stopped = |n| world.stopped.iter().any(|(at, _)| *at == addr(n));
            match step {
                Step::Run(ms) => world.run(ms),
                Step::Connect(by, to) if !is_stopped(by) => world.connect(by, to),
                Step::Stop(n) if !is_stopped(n) => world.stop(n),
                Step::Resume(n) if is_stopped(n) => world.resume(n),
                Step::Restart(n) if !is_stopped(n) => {
                    sessions += 60_000;
                    let now = world.now;
                    *world.node(n) = node_with(n, Session::new(sessions, 1), now, |_| {});
                }
                Step::Leave(n) if !is_stopped(n) => {
                    world.command(n, Command::Leave);
                }
                Step::Report(by, to, about, incarnation, state) if !is_stopped(to) => {
                    // Left is omitted, because recovering from a false Left takes much longer.
                    let states = [MemberState::Alive, MemberState::Suspect, MemberState::Down];
                    let state = states[usize::from(state)];
                    world.report((by, to), about, Status::new(state, incarnation));
                }
                Step::Lose(every) => world.loses = every,
                _ => {}
            }
            for (_, node) in &world.nodes {
                for usage in node.usage() {
                    prop_assert!(usage.held <= usage.most, "{usage}");
                }
            }
        }
        world.loses = usize::MAX;
        for n in 1..=3 {
            if world.stopped.iter().any(|(at, _)| *at == addr(n)) {
                world.resume(n);
            }
        }
        // Restart any node that has left.
        for n in 1..=3 {
            if !matches!(world.node(n).phase, Phase::Running) {
                sessions += 60_000;
                let now = world.now;
                *world.node(n) = node_with(n, Session::new(sessions, 1), now, |_| {});
            }
        }
        world.run(30_000);
        for (address, node) in &world.nodes {
            prop_assert_eq!(node.members.up(), 2, "in the view of {}", address);
        }
    }
}

//! Property test: three nodes converge after any sequence of restarts, pauses, packet loss and
//! false reports.

use proptest::prelude::*;

use super::network::Network;
use super::network::setup::{START, contact, millis, secs};
use crate::node::Phase;
use crate::types::Status;
use crate::{Command, MemberState, Session};

/// A command or fault applied to the three-node cluster.
#[derive(Clone, Copy, Debug)]
enum Step {
    Run(u64),
    Connect(u8, u8),
    Pause(u8),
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
        1 => n().prop_map(Step::Pause),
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
    #[ignore = "slow: many random cases"]
    fn cluster_converges_after_random_steps(steps in proptest::collection::vec(step(), 1..24)) {
        let mut net = Network::joined(3);
        net.seeds = Some((1..=3).map(contact).collect());
        let mut sessions = START;
        for step in steps {
            match step {
                Step::Run(ms) => net.run_for(millis(ms)),
                Step::Connect(by, to) if !net.is_paused(by) => net.connect(by, to),
                Step::Pause(n) if !net.is_paused(n) => net.pause(n),
                Step::Resume(n) if net.is_paused(n) => net.resume(n),
                Step::Restart(n) if !net.is_paused(n) => {
                    sessions += 60_000;
                    net.start_with(n, |setup| setup.identity.session = Session::new(sessions, 1));
                }
                Step::Leave(n) if !net.is_paused(n) => {
                    net.command(n, Command::Leave);
                }
                Step::Report(by, to, about, incarnation, state) if !net.is_paused(to) => {
                    // Never report a member as `Left`, because recovery from that takes much
                    // longer.
                    let states = [MemberState::Alive, MemberState::Suspect, MemberState::Down];
                    let state = states[usize::from(state)];
                    net.report((by, to), about, Status::new(state, incarnation));
                }
                Step::Lose(every) => net.lose_every(every),
                _ => {}
            }
            for (_, node) in net.nodes() {
                for usage in node.usage() {
                    prop_assert!(usage.held <= usage.most, "{usage}");
                }
            }
        }
        net.heal();
        for n in 1..=3 {
            if net.is_paused(n) {
                net.resume(n);
            }
        }
        // Restart any node that has left.
        for n in 1..=3 {
            if !matches!(net.node(n).phase, Phase::Running) {
                sessions += 60_000;
                net.start_with(n, |setup| setup.identity.session = Session::new(sessions, 1));
            }
        }
        net.run_for(secs(30));
        for (n, node) in net.nodes() {
            prop_assert_eq!(node.members.up(), 2, "in the view of node {}", n);
        }
    }
}

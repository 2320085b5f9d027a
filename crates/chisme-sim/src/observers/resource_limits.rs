//! Checks that each node stays within its resource limits, and that rejected datagrams do not
//! change its view.
//!
//! Each check looks at a single node, before and after an input.

use std::collections::BTreeMap;

use chisme_proto::{Input, Instant, MemberView, NodeName, NodeStatus};

use crate::world::{Member, Observer, ProcessState, Sent, World};

/// `TOMBSTONES` and `WINDOWS` are the numbers of tombstones and replay windows allowed in a small
/// cluster. Both limits grow with the cluster size.
const TOMBSTONES: usize = 256;
const WINDOWS: usize = 1_024;

/// The additional room for the tombstones of the last minute.
const YOUNG_TOMBSTONES: usize = 1_024;

/// The number of replay windows allowed per live member in larger clusters.
const WINDOWS_PER_MEMBER: usize = 4;

/// A node may send this many datagrams per second, plus `SENDS_PER_MACHINE` for each simulated
/// machine. The base is twice the node's own reply rate limit, to allow for join storms. The
/// per-machine part allows for updates and leaves.
const SENDS_PER_SECOND: u64 = 4_000;
const SENDS_PER_MACHINE: u64 = 8;

/// The cluster size above which checks are sampled, because checking every input would cost more
/// than handling it.
///
/// When sampling, only one in every `hosts.len()` datagrams is checked for its effect on the view,
/// and table sizes and error counters are checked once a second. This still finds bugs, because
/// counters never decrease and an oversized table rarely shrinks.
const SAMPLING_THRESHOLD: usize = 48;

/// The number of inputs between checks of a node's maps and queues. Periodic checks are enough
/// because an oversized collection rarely shrinks. A final check runs when the process exits or the
/// run ends.
const QUEUE_CHECK_PERIOD: u64 = 64;

/// Resource usage statistics for one process.
#[derive(Clone, Debug, Default)]
struct Sizes {
    /// The number of inputs so far.
    inputs: u64,
    most_live: usize,
    second: u64,
    sent: u64,
    /// The second in which the sizes were last checked.
    looked: Option<u64>,
    /// The highest number of datagrams sent within one second.
    peak: u64,
}

impl Sizes {
    /// Counts one input and returns whether a check of all maps and queues is due.
    fn count_input(&mut self) -> bool {
        self.inputs += 1;
        self.inputs.is_multiple_of(QUEUE_CHECK_PERIOD)
    }

    /// Counts one sent datagram. Returns the number sent in the current second.
    fn sends(&mut self, now: Instant) -> u64 {
        let second = now.as_nanos() / 1_000_000_000;
        if second != self.second {
            (self.second, self.sent) = (second, 0);
        }
        self.sent += 1;
        self.peak = self.peak.max(self.sent);
        self.sent
    }

    /// Checks that a node's table sizes and error counters are within their limits.
    fn holds(&mut self, status: &NodeStatus, room: usize) -> Result<(), String> {
        self.most_live = self.most_live.max(status.live);
        let tombstones = TOMBSTONES.max(self.most_live) + YOUNG_TOMBSTONES + self.most_live;
        // Each tombstone may keep its window.
        let windows = WINDOWS.max(WINDOWS_PER_MEMBER * self.most_live) + status.tombstones;
        for (what, is, max) in [
            ("members", status.live as u64, room as u64 + 1),
            ("tombstones", status.tombstones as u64, tombstones as u64),
            ("replay windows", status.windows as u64, windows as u64),
            ("outputs dropped", status.counters.outputs_dropped, 0),
            ("errors of foca", status.counters.swim_errors, 0),
        ] {
            if is > max {
                return Err(format!("{is} {what}, but the limit is {max}"));
            }
        }
        Ok(())
    }
}

/// The state of a node before it handles a datagram.
struct Before {
    status: NodeStatus,
    members: Vec<MemberView>,
}

impl Before {
    /// If the node rejected the datagram but its member table changed anyway, describes the change.
    fn disturbed(&self, node: &Member) -> Option<String> {
        let status = node.status();
        let before = &self.status;
        if rejected(&status) == rejected(before) {
            return None;
        }
        if (status.live, status.tombstones) != (before.live, before.tombstones) {
            return Some(format!(
                "{} members and {} tombstones before, {} and {} after",
                before.live, before.tombstones, status.live, status.tombstones
            ));
        }
        let members = node.members();
        for (before, after) in self.members.iter().zip(&members) {
            if before != after {
                return Some(format!("{before:?} before, {after:?} after"));
            }
        }
        if self.members.len() != members.len() {
            return Some(format!("{} members before, {} after", self.members.len(), members.len()));
        }
        None
    }
}

fn rejected(status: &NodeStatus) -> u64 {
    status.counters.rejections().map(|(_, count)| count).sum()
}

/// Checks every node's resource usage.
#[derive(Default)]
pub(crate) struct UsageLimits {
    /// Usage statistics, indexed by machine.
    sizes: Vec<Sizes>,
    /// Each machine's state before its current input. Only present for sampled datagrams.
    before: BTreeMap<usize, Before>,
}

impl UsageLimits {
    /// Returns the highest number of datagrams that any node has sent within one second.
    pub(crate) fn peak(&self) -> u64 {
        self.sizes.iter().map(|sizes| sizes.peak).max().unwrap_or(0)
    }
}

impl Observer for UsageLimits {
    fn started(&mut self, _: &World, machine: usize) {
        if self.sizes.len() <= machine {
            self.sizes.resize_with(machine + 1, Sizes::default);
        }
        self.sizes[machine] = Sizes::default();
    }

    fn ends(&mut self, world: &World, machine: usize, _: ProcessState) {
        check_queues(world, machine);
    }

    fn input(&mut self, world: &World, machine: usize, input: &Input<'_>) {
        if !matches!(input, Input::Datagram { .. }) {
            return;
        }
        // Offset by the machine index to stagger sampling across nodes.
        let turn = self.sizes[machine].inputs + machine as u64;
        let all = world.hosts.len();
        if let Some(process) = &world.hosts[machine].process
            && (all <= SAMPLING_THRESHOLD || turn.is_multiple_of(all as u64))
        {
            let node = &process.node;
            self.before.insert(machine, Before { status: node.status(), members: node.members() });
        }
    }

    fn handled(&mut self, world: &World, machine: usize) {
        if self.sizes[machine].count_input() {
            check_queues(world, machine);
        }
        let host = &world.hosts[machine];
        if let Some(before) = self.before.remove(&machine)
            && let Some(process) = &host.process
            && let Some(difference) = before.disturbed(&process.node)
        {
            let label = &host.label;
            world.report_violation(&format!(
                "{label}: a datagram that was rejected has changed the view: {difference}"
            ));
        }
    }

    fn drained(&mut self, world: &World, machine: usize, _: &[NodeName]) {
        let host = &world.hosts[machine];
        let Some(process) = &host.process else { return };
        let sizes = &mut self.sizes[machine];
        let second = world.now.as_nanos() / 1_000_000_000;
        if world.hosts.len() > SAMPLING_THRESHOLD && sizes.looked.replace(second) == Some(second) {
            return;
        }
        let status = process.node.status();
        if let Err(violation) = sizes.holds(&status, host.setup.config.room_for_members()) {
            world.report_violation(&format!("{}: {violation}", host.label));
        }
    }

    fn sent(&mut self, world: &World, sent: &Sent<'_>) {
        let max = SENDS_PER_SECOND + SENDS_PER_MACHINE * world.hosts.len() as u64;
        if sent.datagram.is_some() && self.sizes[sent.from].sends(world.now) > max {
            let label = &world.hosts[sent.from].label;
            world.report_violation(&format!(
                "{label} sends more than {max} datagrams in one second"
            ));
        }
    }
}

/// Checks every map and queue of a node against its limit.
fn check_queues(world: &World, machine: usize) {
    let host = &world.hosts[machine];
    if let Some(process) = &host.process
        && let Some(usage) = process.node.overfull()
    {
        world.report_violation(&format!("{}: {usage}", host.label));
    }
}

/// Checks every map and queue of all running nodes.
pub(crate) fn check_all_queues(world: &World) {
    for machine in 0..world.hosts.len() {
        check_queues(world, machine);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chisme_proto::Counters;

    fn status(live: usize, tombstones: usize, windows: usize) -> NodeStatus {
        NodeStatus {
            saved_key: None,
            counters: Counters::default(),
            live,
            tombstones,
            windows,
            keys: Vec::new(),
        }
    }

    #[test]
    fn sizes_above_their_limits_are_rejected() {
        let mut sizes = Sizes::default();
        let mut holds = |status: &NodeStatus| sizes.holds(status, 1_000);
        holds(&status(1_001, 1_001, 1_024)).expect("at the limit");
        assert!(holds(&status(1_002, 0, 0)).is_err(), "too many members");
        holds(&status(10, 3_028, 0)).expect("tombstones of former members");
        assert!(holds(&status(10, 3_029, 0)).is_err(), "too many tombstones");
        holds(&status(10, 0, 4_008)).expect("windows of former members");
        assert!(holds(&status(10, 0, 4_009)).is_err(), "too many windows");
        let mut dropped = status(10, 0, 0);
        dropped.counters.outputs_dropped = 1;
        assert!(holds(&dropped).is_err());
        let mut failed = status(10, 0, 0);
        failed.counters.swim_errors = 1;
        assert!(holds(&failed).is_err());
    }

    #[test]
    fn send_count_resets_every_second() {
        let mut sizes = Sizes::default();
        let at = |millis: u64| Instant::from_nanos(millis * 1_000_000);
        assert_eq!([0, 400, 999, 1_000, 1_001].map(|ms| sizes.sends(at(ms))), [1, 2, 3, 1, 2]);
        assert_eq!(sizes.peak, 3);
    }
}

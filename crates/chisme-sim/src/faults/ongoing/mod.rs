//! A single fault: resolves its groups, applies its effects and undoes them.
//!
//! The schedule is in the parent module.

mod subnets;

use std::collections::BTreeMap;
use std::time::Duration;

use chisme_proto::Instant;
use rand::rngs::ChaCha8Rng;

use crate::conditions::zone_number;
use crate::scenario::{Fault, Group, Link, Partition, SubnetChange, TimedFault};
use crate::world::{EffectCounts, NodeSet, Pulse, RuleId, Scope, World};

pub(super) struct Ongoing {
    pub(super) timed: TimedFault,
    /// The number of machines at the time the groups were resolved.
    pub(super) count: usize,
    zones: Vec<String>,
    /// The members of each group.
    pub(super) groups: Vec<Vec<usize>>,
    /// The affected machines. `others` holds the machines at the far end of the affected links.
    pub(super) nodes: Vec<usize>,
    others: Vec<usize>,
    /// The sets of machines that a partition separates. Empty for other faults.
    pub(super) sides: Vec<Vec<usize>>,
    pub(super) began: Option<Instant>,
    pub(super) ended: Option<Instant>,
    /// How many times the fault has taken effect. Some effects are only added by `count_effects`.
    pub(super) effects: u64,
    /// The number of clocks affected by drift.
    drifted: u64,
    stepped: u64,
    /// The effect counts accumulated from removed network rules.
    link_effects: EffectCounts,
    rules: Vec<RuleId>,
    /// The active network rule for each machine that a swizzle fault has clogged.
    pub(super) clog_rules: BTreeMap<usize, RuleId>,
    /// The processes that the fault stopped or impaired, as (machine, run number).
    pub(super) processes: Vec<(usize, u64)>,
    /// Machines without a process at the start of the fault, each with its last run number. A
    /// process that starts there during the fault is affected too.
    idle: Vec<(usize, u64)>,
    /// Extra machines that run under the same names as `nodes` while the fault lasts.
    twins: Vec<usize>,
    /// The number of datagrams that the affected sockets or subnet had already dropped when the
    /// fault began.
    pub(super) dropped_before: u64,
    /// The number of volleys that an attacker has sent.
    pub(super) volleys: u32,
}

impl Ongoing {
    /// Determines which of the existing machines belong to each of the fault's groups.
    pub(super) fn resolve(
        timed: TimedFault,
        count: usize,
        zones: &[String],
        leader: Option<usize>,
        rng: &mut ChaCha8Rng,
    ) -> Self {
        let groups = Group::resolve_all(&timed.fault.groups(), count, zones, leader, rng);
        let (nodes, others) = match (&timed.fault, &groups[..]) {
            (
                Fault::Link { .. }
                | Fault::PartitionOneway { .. }
                | Fault::Partition(Partition::Between(..)),
                [from, to],
            ) => (from.clone(), to.clone()),
            (Fault::Partition(Partition::Majorities), _) => ((0..count).collect(), Vec::new()),
            _ => {
                let nodes = groups.concat();
                let others = (0..count).filter(|node| !nodes.contains(node)).collect();
                (nodes, others)
            }
        };
        Self {
            sides: sides(&timed.fault, &groups, &others),
            timed,
            count,
            zones: zones.to_vec(),
            groups,
            nodes,
            others,
            began: None,
            ended: None,
            effects: 0,
            drifted: 0,
            stepped: 0,
            link_effects: EffectCounts::default(),
            rules: Vec::new(),
            clog_rules: BTreeMap::new(),
            processes: Vec::new(),
            idle: Vec::new(),
            twins: Vec::new(),
            dropped_before: 0,
            volleys: 0,
        }
    }

    /// Applies the fault's initial effects. Rolling faults and attacks are driven by the parent
    /// module's schedule instead.
    pub(super) fn begin(&mut self, world: &mut World) {
        for &node in &self.nodes {
            if world.hosts[node].process.is_none() {
                self.idle.push((node, world.hosts[node].run));
            }
        }
        self.apply_setting(world);
        match self.timed.fault.clone() {
            Fault::Link { link, .. } => self.change_links(&link, world),
            Fault::Partition(_) | Fault::PartitionOneway { .. } => self.cut(world),
            Fault::FlipFlop { period, ingress, .. } => self.flip_flop(period, ingress, world),
            Fault::PowerOff(_) => self.apply_to_each(world, World::power_off),
            Fault::Kill(_) => self.apply_to_each(world, World::kill),
            Fault::Restart { .. } => {
                for &node in &self.nodes {
                    world.power_off(node);
                    self.effects += 1;
                }
                if self.timed.lasts.is_none() {
                    self.restart_processes(world);
                    self.ended = Some(world.now);
                }
            }
            Fault::Freeze(_) => self.apply_to_each(world, World::freeze),
            Fault::Pause(_) => {
                self.apply_to_each(world, World::freeze);
                // A paused machine's kernel is silent too, so cut its links to block host probes
                // and TCP.
                let links = Scope::Across(NodeSet::of(&self.nodes));
                self.rules.push(world.rule(links, Link::cut(), None));
            }
            Fault::Stall(_) => self.apply_to_each(world, World::stall),
            Fault::Slow { .. } => {
                self.apply_to_each(world, |world, node| world.hosts[node].process.is_some());
            }
            Fault::SmallBuffer { .. } => self.dropped_before = self.dropped(world),
            Fault::ReuseAddress(_) => {
                for &node in &self.nodes {
                    self.effects += u64::from(world.power_off(node));
                    world.inherit_address(node);
                }
                self.ended = Some(world.now);
            }
            Fault::ChangeAddress(_) => {
                self.apply_to_each(world, World::change_address);
                self.ended = Some(world.now);
            }
            Fault::DuplicateName(_) => {
                self.twins = self.nodes.iter().map(|&node| world.start_twin(node)).collect();
            }
            Fault::Clock { step_seconds, .. } => {
                for &node in &self.nodes {
                    world.hosts[node].clock.step(step_seconds);
                }
            }
            Fault::Subnet { .. } => self.change_subnet(world),
            Fault::Dns { .. }
            | Fault::Swizzle { .. }
            | Fault::Terminate { .. }
            | Fault::RollingRestart { .. }
            | Fault::Record { .. }
            | Fault::Message { .. }
            | Fault::Attack(_) => {}
        }
    }

    /// Undoes the effects of the fault. Does nothing if it has already ended.
    pub(super) fn end(&mut self, world: &mut World) {
        if self.ended.is_some() {
            return;
        }
        if self.began.is_some() {
            self.count_effects(world);
            self.reset_setting(world);
            match &self.timed.fault {
                Fault::PowerOff(_) | Fault::Kill(_) => {
                    for &(node, _) in &self.processes {
                        world.start_if_gone(node);
                    }
                }
                Fault::Terminate { .. } if self.timed.lasts.is_some() => {
                    self.resume(world, |world, node| {
                        // The process may still be leaving.
                        world.kill(node);
                        world.start(node);
                    });
                }
                Fault::Restart { .. } => self.restart_processes(world),
                Fault::Freeze(_) | Fault::Pause(_) => self.resume(world, World::thaw),
                Fault::Stall(_) => self.resume(world, World::unstall),
                Fault::DuplicateName(_) => {
                    for &twin in &self.twins {
                        world.power_off(twin);
                    }
                }
                Fault::Subnet { .. } => self.restore_subnet(world),
                _ => {}
            }
        }
        self.ended = Some(world.now);
    }

    /// Completes a restart fault: applies any clock and address changes, then starts the processes.
    fn restart_processes(&self, world: &mut World) {
        let Fault::Restart { new_address, swap_addresses, clock, .. } = self.timed.fault else {
            return;
        };
        for &node in &self.nodes {
            // Another fault may have started the process in the meantime.
            world.power_off(node);
            world.hosts[node].clock.step(clock.unwrap_or(0));
            if new_address {
                world.readdress(node);
            }
        }
        if swap_addresses {
            // Rotate the addresses: each machine takes the address of the next machine, wrapping
            // around at the end.
            for &[node, next] in self.nodes.array_windows() {
                world.exchange_addresses(node, next);
            }
        }
        for &node in &self.nodes {
            world.start(node);
        }
    }

    /// Applies the fault's per-machine setting, if it has one: processing delay, buffer size, clock
    /// drift or DNS answers.
    fn apply_setting(&self, world: &mut World) {
        for &node in &self.nodes {
            match self.timed.fault {
                Fault::Slow { per_datagram, .. } => world.slow(node, per_datagram),
                Fault::SmallBuffer { datagrams, .. } => world.set_buffer(node, Some(datagrams)),
                Fault::Clock { drift_ppm, .. } => world.drift(node, drift_ppm),
                Fault::Dns { answer, addresses, .. } => {
                    let peers = self.machines_in_zone_of(node);
                    world.begin_dns_fault(node, answer, addresses.unwrap_or(1), peers);
                }
                _ => {}
            }
        }
    }

    /// Undoes `apply_setting`, except for DNS, which `count_effects` restores.
    fn reset_setting(&self, world: &mut World) {
        for &node in &self.nodes {
            match self.timed.fault {
                Fault::Slow { .. } => world.slow(node, Duration::ZERO),
                Fault::SmallBuffer { .. } => world.set_buffer(node, None),
                Fault::Clock { .. } => world.drift(node, 0),
                _ => {}
            }
        }
    }

    /// Returns the machines in the same zone as `node`, or all machines if there are no zones.
    fn machines_in_zone_of(&self, node: usize) -> Vec<usize> {
        let zone = zone_number(&self.zones, node);
        (0..self.count).filter(|&peer| zone_number(&self.zones, peer) == zone).collect()
    }

    /// Reapplies this fault's setting if the fault is still active and of the same kind as `ended`.
    /// This is needed because ending a fault resets the setting even on machines that another fault
    /// still affects.
    pub(super) fn reapply_setting(&self, ended: &Fault, world: &mut World) {
        let is_active = self.began.is_some() && self.ended.is_none();
        if is_active && self.timed.fault.key() == ended.key() {
            self.apply_setting(world);
        }
    }

    /// Removes the fault's network rules and updates its effect counts. A clock step is never
    /// undone, so it is also counted for processes that started after the fault ended.
    pub(super) fn count_effects(&mut self, world: &mut World) {
        for id in std::mem::take(&mut self.rules) {
            self.end_rule(id, world);
        }
        for (_, id) in std::mem::take(&mut self.clog_rules) {
            self.end_rule(id, world);
        }
        let is_on = self.ended.is_none();
        match self.timed.fault {
            Fault::SmallBuffer { .. } if is_on => {
                self.effects = self.dropped(world) - self.dropped_before;
            }
            Fault::Subnet { change: SubnetChange::Break | SubnetChange::Firewall, .. } if is_on => {
                self.effects = self.dropped_in_subnet(world) - self.dropped_before;
            }
            Fault::DuplicateName(_) if is_on => {
                let running = (self.nodes.len() - self.idle.len()) as u64;
                self.effects = running + self.late_duplicate_names(world);
            }
            Fault::Dns { .. } if is_on => {
                for &node in &self.nodes {
                    self.effects += world.end_dns_fault(node);
                }
            }
            Fault::Clock { drift_ppm, step_seconds, .. } => {
                let mut reached = self.nodes.len() as u64;
                for &(node, run) in &self.idle {
                    if world.hosts[node].run == run {
                        reached -= 1;
                    }
                }
                if is_on && drift_ppm != 0 {
                    self.drifted = reached;
                }
                if step_seconds != 0 {
                    self.stepped = reached;
                }
                self.effects = self.drifted + self.stepped;
            }
            _ => {}
        }
    }

    /// Returns a description and an occurrence count for each of the fault's configured effects.
    pub(super) fn effect_counts(&self) -> Vec<(String, u64)> {
        let fault = &self.timed.fault;
        match fault {
            Fault::Link { link, .. } => {
                let mut counts = Vec::new();
                for (setting, given) in link.demanded() {
                    counts.push((fault.doing(&given.description), self.link_effects.of(setting)));
                }
                if !counts.is_empty() {
                    return counts;
                }
            }
            Fault::Clock { drift_ppm, step_seconds, .. }
                if *drift_ppm != 0 && *step_seconds != 0 =>
            {
                let drift = fault.doing(&format!("drift {drift_ppm} ppm"));
                let step = fault.doing(&format!("step {step_seconds} s"));
                return vec![(drift, self.drifted), (step, self.stepped)];
            }
            _ => {}
        }
        vec![(fault.to_string(), self.effects)]
    }

    /// Counts the name conflicts that arose after the fault began. Such a conflict occurs when an
    /// initially idle machine starts a process while its twin is using the same name.
    fn late_duplicate_names(&self, world: &World) -> u64 {
        let mut doubles = 0;
        for (&node, &twin) in self.nodes.iter().zip(&self.twins) {
            let idle = self.idle.iter().find(|&&(idle, _)| idle == node);
            let Some(&(_, last_run)) = idle else { continue };
            let has_started = world.hosts[node].run > last_run;
            if has_started && world.hosts[twin].ran_beside(&world.hosts[node]) {
                doubles += 1;
            }
        }
        doubles
    }

    /// Returns the total number of datagrams lost to socket buffer overflow on the affected
    /// machines.
    fn dropped(&self, world: &World) -> u64 {
        self.nodes.iter().map(|&node| world.hosts[node].overflowed).sum()
    }

    /// Returns whether `node` is the last one that a rolling fault affects.
    pub(super) fn is_last(&self, node: usize) -> bool {
        self.nodes.last() == Some(&node)
    }

    /// Applies an action to each process and counts the processes for which it succeeded.
    pub(super) fn apply_to_each(
        &mut self,
        world: &mut World,
        how: impl Fn(&mut World, usize) -> bool,
    ) {
        for &node in &self.nodes {
            let run = world.hosts[node].run;
            if how(world, node) {
                self.processes.push((node, run));
            }
        }
        self.effects += self.processes.len() as u64;
    }

    /// Calls `how` on each affected process, unless it was restarted during the fault.
    fn resume(&self, world: &mut World, how: impl Fn(&mut World, usize)) {
        for &(node, run) in &self.processes {
            if world.hosts[node].run == run {
                how(world, node);
            }
        }
    }

    fn change_links(&mut self, link: &Link, world: &mut World) {
        for scope in self.links() {
            self.rules.push(world.rule(scope, link.clone(), None));
        }
        world.reset_lifelines();
    }

    /// Alternately isolates and reconnects the nodes. With `ingress`, only incoming traffic is
    /// dropped.
    fn flip_flop(&mut self, period: Duration, ingress: bool, world: &mut World) {
        let inside = NodeSet::of(&self.nodes);
        let scope = if ingress {
            Scope::Between(NodeSet::but(&self.nodes), inside)
        } else {
            Scope::Across(inside)
        };
        let pulse = Pulse { since: world.now, period };
        self.rules.push(world.rule(scope, Link::cut(), Some(pulse)));
    }

    /// Returns the links that a partition or a link fault affects. Empty for other faults.
    pub(super) fn links(&self) -> Vec<Scope> {
        let nodes = NodeSet::of(&self.nodes);
        let others = NodeSet::of(&self.others);
        let partition = match &self.timed.fault {
            Fault::Partition(partition) => partition,
            Fault::Link { both_ways: true, .. } => {
                let there = Scope::Between(nodes.clone(), others.clone());
                return vec![there, Scope::Back(nodes, others)];
            }
            Fault::Link { .. } | Fault::PartitionOneway { .. } => {
                return vec![Scope::Between(nodes, others)];
            }
            _ => return Vec::new(),
        };
        match partition {
            Partition::Off(_) => vec![Scope::Across(nodes)],
            Partition::Between(..) => {
                vec![Scope::Between(nodes.clone(), others.clone()), Scope::Between(others, nodes)]
            }
            Partition::Sides(_) | Partition::Islands(_) | Partition::Bridge(_) => {
                vec![self.parts()]
            }
            // Each node reaches just enough of its nearest ring neighbours to form a majority with
            // them.
            Partition::Majorities => {
                vec![Scope::Ring { count: self.count, reach: (self.count / 2).div_ceil(2) }]
            }
        }
    }

    fn cut(&mut self, world: &mut World) {
        for scope in self.links() {
            self.rules.push(world.rule(scope, Link::cut(), None));
        }
    }

    /// Returns the links that cross between the sides. A machine on no side is in part 0, and stays
    /// connected to all parts.
    fn parts(&self) -> Scope {
        let mut part_of = vec![0; self.count];
        for (number, side) in (1..).zip(&self.sides) {
            for &node in side {
                part_of[node] = number;
            }
        }
        Scope::Parts(part_of)
    }

    /// Removes a network rule and adds its effect counts to the fault's totals.
    pub(super) fn end_rule(&mut self, id: RuleId, world: &mut World) {
        let effects = world.end_rule(id);
        self.link_effects += effects;
        self.effects += effects.total();
    }
}

/// Returns the sets of machines that `fault` separates, given the members of its `groups` and the
/// `others` outside of them. A machine that is on no side still reaches all sides.
fn sides(fault: &Fault, groups: &[Vec<usize>], others: &[usize]) -> Vec<Vec<usize>> {
    let partition = match fault {
        Fault::Partition(partition) => partition,
        Fault::PartitionOneway { .. } => return groups.to_vec(),
        _ => return Vec::new(),
    };
    let mut sides = groups.to_vec();
    match partition {
        Partition::Sides(_) | Partition::Off(_) => sides.push(others.to_vec()),
        Partition::Islands(_) => sides.extend(others.iter().map(|&node| vec![node])),
        Partition::Bridge(_) => {
            let (one, other) = others.split_at(others.len() / 2);
            sides = vec![one.to_vec(), other.to_vec()];
        }
        Partition::Between(..) | Partition::Majorities => {}
    }
    sides
}

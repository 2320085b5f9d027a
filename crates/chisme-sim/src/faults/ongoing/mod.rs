//! A single fault: resolves its groups, applies its effects and undoes them.
//!
//! The schedule is in the parent module.

mod subnets;

use std::collections::BTreeMap;
use std::time::Duration;

use chisme_proto::Instant;
use rand::rngs::ChaCha8Rng;

use crate::scenario::{Cut, Fault, Group, Link, SubnetChange, TimedFault};
use crate::world::{
    Disturbance, DisturbanceId, EffectCounts, NodeSet, Pulse, RuleId, Scope, World,
};

pub(super) struct Ongoing {
    pub(super) timed: TimedFault,
    /// The number of machines when the groups were resolved, and of zones.
    pub(super) count: usize,
    zones: usize,
    /// The members of each group.
    pub(super) groups: Vec<Vec<usize>>,
    /// The affected machines, and those at the other end of their links.
    pub(super) nodes: Vec<usize>,
    others: Vec<usize>,
    pub(super) began: Option<Instant>,
    pub(super) ended: Option<Instant>,
    /// How often the fault had an effect, as far as known yet.
    pub(super) effects: u64,
    /// The numbers of clocks that drifted and that jumped.
    drifted: u64,
    stepped: u64,
    /// The effects of rules that have ended.
    link_effects: EffectCounts,
    rules: Vec<RuleId>,
    /// For faults that affect machines in turn: the present rule of each machine.
    pub(super) turns: BTreeMap<usize, RuleId>,
    disturbances: Vec<DisturbanceId>,
    /// The processes that the fault has stopped or impaired, each with its machine and run number.
    pub(super) processes: Vec<(usize, u64)>,
    /// Machines without a process at the start of the fault, each with its last run number. A
    /// process that starts there during the fault is affected too.
    idle: Vec<(usize, u64)>,
    /// Additional machines that use the names of `nodes` while the fault lasts.
    twins: Vec<usize>,
    /// How many datagrams the sockets, or the subnet, had dropped before the fault.
    pub(super) dropped_before: u64,
    /// The number of volleys that an attacker has sent.
    pub(super) volleys: u32,
}

impl Ongoing {
    /// Resolves the groups of a fault to the existing machines.
    pub(super) fn resolve(
        timed: TimedFault,
        count: usize,
        zones: &[String],
        rng: &mut ChaCha8Rng,
    ) -> Self {
        let groups = Group::resolve_all(&timed.fault.groups(), count, zones, rng);
        let (nodes, others) = match (&timed.fault, &groups[..]) {
            (
                Fault::Link { .. } | Fault::Cut(Cut::OneWay { .. } | Cut::Between(..)),
                [from, to],
            ) => (from.clone(), to.clone()),
            (Fault::Cut(Cut::Majorities), _) => ((0..count).collect(), Vec::new()),
            _ => {
                let nodes = groups.concat();
                let others = (0..count).filter(|node| !nodes.contains(node)).collect();
                (nodes, others)
            }
        };
        Self {
            timed,
            count,
            zones: zones.len(),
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
            turns: BTreeMap::new(),
            disturbances: Vec::new(),
            processes: Vec::new(),
            idle: Vec::new(),
            twins: Vec::new(),
            dropped_before: 0,
            volleys: 0,
        }
    }

    /// Applies all effects that are due at the start. The schedule handles machines that follow one
    /// by one.
    pub(super) fn begin(&mut self, world: &mut World) {
        for &node in &self.nodes {
            if world.hosts[node].process.is_none() {
                self.idle.push((node, world.hosts[node].run));
            }
        }
        self.apply_setting(world);
        match self.timed.fault.clone() {
            Fault::Link { both_ways, link, .. } => self.change_links(both_ways, &link, world),
            Fault::Cut(cut) => self.cut(&cut, world),
            Fault::FlipFlop { period, ingress, .. } => self.flip_flop(period, ingress, world),
            Fault::Crash(_) => self.apply_to_each(world, World::crash),
            Fault::Kill(_) => self.apply_to_each(world, World::kill),
            Fault::Restart { .. } => {
                for &node in &self.nodes {
                    world.crash(node);
                    self.effects += 1;
                }
                if self.timed.lasts.is_none() {
                    self.restart_processes(world);
                    self.ended = Some(world.now);
                }
            }
            Fault::Freeze(_) => self.impair(world, World::freeze),
            Fault::Pause(_) => {
                self.impair(world, World::freeze);
                // Questions to the kernel and TCP connections follow the rules of links, too.
                let links = Scope::Across(NodeSet::of(&self.nodes));
                self.rules.push(world.rule(links, Link::cut(), None));
            }
            Fault::Stall(_) => self.impair(world, World::stall),
            Fault::Slow { .. } => {
                self.impair(world, |world, node| world.hosts[node].process.is_some());
            }
            Fault::SmallBuffer { .. } => {
                self.dropped_before = self.dropped(world);
                let everybody = (0..self.count).collect();
                self.disturb_links(everybody, self.nodes.clone(), world);
            }
            Fault::ReuseAddress(_) => {
                for &node in &self.nodes {
                    self.effects += u64::from(world.crash(node));
                    world.inherit_address(node);
                }
                self.ended = Some(world.now);
            }
            Fault::DuplicateName(_) => {
                self.twins = self.nodes.iter().map(|&node| world.start_twin(node)).collect();
                self.disturb(Disturbance::Impaired(self.twins.clone()), world);
            }
            Fault::Clock { step_seconds, .. } => {
                for &node in &self.nodes {
                    world.hosts[node].clock.step(step_seconds);
                }
            }
            Fault::Subnet { .. } => self.change_subnet(world),
            Fault::Dns { .. }
            | Fault::Swizzle { .. }
            | Fault::Leave { .. }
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
                Fault::Crash(_) | Fault::Kill(_) => {
                    for &(node, _) in &self.processes {
                        world.start_if_gone(node);
                    }
                }
                Fault::Restart { .. } => self.restart_processes(world),
                Fault::Freeze(_) | Fault::Pause(_) => self.resume(world, World::thaw),
                Fault::Stall(_) => self.resume(world, World::unstall),
                Fault::DuplicateName(_) => {
                    for &twin in &self.twins {
                        world.crash(twin);
                    }
                }
                Fault::Subnet { .. } => self.restore_subnet(world),
                _ => {}
            }
            for id in std::mem::take(&mut self.disturbances) {
                world.calm(id);
            }
        }
        self.ended = Some(world.now);
    }

    /// Starts the processes of a restart, with the clocks and the addresses that their machines have from now on.
    fn restart_processes(&self, world: &mut World) {
        let Fault::Restart { new_address, swap_addresses, clock, .. } = self.timed.fault else {
            return;
        };
        for &node in &self.nodes {
            // Another fault may have started it in the meantime.
            world.crash(node);
            world.hosts[node].clock.step(clock.unwrap_or(0));
            if new_address {
                world.readdress(node);
            }
        }
        if swap_addresses {
            // After the last step, each machine has the address of the next one, and the last that of the first.
            for pair in self.nodes.windows(2) {
                world.exchange_addresses(pair[0], pair[1]);
            }
        }
        for &node in &self.nodes {
            world.start(node);
        }
    }

    /// Changes the setting of each machine that this fault is about, if it is about one.
    fn apply_setting(&self, world: &mut World) {
        for &node in &self.nodes {
            match self.timed.fault {
                Fault::Slow { per_datagram, .. } => world.slow(node, per_datagram),
                Fault::SmallBuffer { datagrams, .. } => world.set_buffer(node, Some(datagrams)),
                Fault::Clock { drift_ppm, .. } => world.drift(node, drift_ppm),
                Fault::Dns { answer, addresses, .. } => {
                    let peers = self.machines_in_zone_of(node);
                    world.dns_says(node, answer, addresses.unwrap_or(1), peers);
                }
                _ => {}
            }
        }
    }

    /// Sets the same settings to their defaults. Those of DNS return when their effects are counted.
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

    /// Returns the machines in the zone of a machine, or all if there are no zones.
    fn machines_in_zone_of(&self, node: usize) -> Vec<usize> {
        if self.zones == 0 {
            return (0..self.count).collect();
        }
        (0..self.count).filter(|peer| peer % self.zones == node % self.zones).collect()
    }

    /// Applies the setting of this fault again after another fault of the same kind has ended, because that has reset
    /// it on the machines of both. Does nothing if this fault is not active.
    pub(super) fn reapply_setting(&self, ended: &Fault, world: &mut World) {
        let is_active = self.began.is_some() && self.ended.is_none();
        if is_active && self.timed.fault.key() == ended.key() {
            self.apply_setting(world);
        }
    }

    /// Removes all network rules of this fault, and counts the effects that are only known later. After a clock jump,
    /// processes that start after the end of the fault count too, because the jump persists.
    pub(super) fn count_effects(&mut self, world: &mut World) {
        for id in std::mem::take(&mut self.rules) {
            self.end_rule(id, world);
        }
        for (_, id) in std::mem::take(&mut self.turns) {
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
                    self.effects += world.dns_is_right(node);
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

    /// Returns how often the fault had each requested effect, with its description.
    pub(super) fn effect_counts(&self) -> Vec<(String, u64)> {
        let fault = &self.timed.fault;
        match fault {
            Fault::Link { link, .. } => {
                let mut counts = Vec::new();
                for (setting, given) in link.demanded() {
                    counts.push((fault.doing(&given.words), self.link_effects.of(setting)));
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

    /// Returns how many idle machines have started while a second machine used their name.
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

    /// Returns how many datagrams the sockets of the machines have dropped so far.
    fn dropped(&self, world: &World) -> u64 {
        self.nodes.iter().map(|&node| world.hosts[node].overflowed).sum()
    }

    /// Returns whether the node is the last one of a fault that affects one node after another.
    pub(super) fn is_last(&self, node: usize) -> bool {
        self.nodes.last() == Some(&node)
    }

    pub(super) fn disturb(&mut self, disturbance: Disturbance, world: &mut World) {
        self.disturbances.push(world.disturb(disturbance));
    }

    /// Registers that datagrams from one group do not reach the other.
    pub(super) fn separate(&mut self, from: &[usize], to: &[usize], world: &mut World) {
        self.disturb(Disturbance::Apart { from: from.to_vec(), to: to.to_vec() }, world);
    }

    /// Registers that the links from one group to the other are worse than others.
    fn disturb_links(&mut self, from: Vec<usize>, to: Vec<usize>, world: &mut World) {
        self.disturb(Disturbance::Links { from, to, all: self.count }, world);
    }

    fn impair(&mut self, world: &mut World, how: impl Fn(&mut World, usize) -> bool) {
        self.apply_to_each(world, how);
        self.disturb(Disturbance::Impaired(self.nodes.clone()), world);
    }

    /// Applies an action to each process, and counts the processes for which it succeeded.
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

    /// Undoes the action on each process that is still the same run.
    fn resume(&self, world: &mut World, how: impl Fn(&mut World, usize)) {
        for &(node, run) in &self.processes {
            if world.hosts[node].run == run {
                how(world, node);
            }
        }
    }

    fn change_links(&mut self, both_ways: bool, link: &Link, world: &mut World) {
        let from = NodeSet::of(&self.nodes);
        let to = NodeSet::of(&self.others);
        let there = Scope::Between(from.clone(), to.clone());
        self.rules.push(world.rule(there, link.clone(), None));
        if both_ways {
            let back = Scope::Between(to, from);
            self.rules.push(world.rule(back, link.clone(), None));
        }
        world.reset_lifelines();
        if link.clog || link.reject {
            self.separate(&self.nodes.clone(), &self.others.clone(), world);
        } else {
            self.disturb_links(self.nodes.clone(), self.others.clone(), world);
        }
    }

    /// Cuts the nodes off and reconnects them in turn. With `ingress`, only what they receive is lost.
    fn flip_flop(&mut self, period: Duration, ingress: bool, world: &mut World) {
        let inside = NodeSet::of(&self.nodes);
        let scope = if ingress {
            Scope::Between(NodeSet::but(&self.nodes), inside)
        } else {
            Scope::Across(inside)
        };
        let pulse = Pulse { since: world.now, period };
        self.rules.push(world.rule(scope, Link::cut(), Some(pulse)));
        let nodes = self.nodes.clone();
        let others = self.others.clone();
        self.separate(&others, &nodes, world);
        if !ingress {
            self.separate(&nodes, &others, world);
        }
    }

    /// Returns the links that this fault cuts. There are none unless it is a `cut`.
    pub(super) fn cut_links(&self) -> Vec<Scope> {
        let Fault::Cut(cut) = &self.timed.fault else { return Vec::new() };
        let nodes = NodeSet::of(&self.nodes);
        let others = NodeSet::of(&self.others);
        match cut {
            Cut::Off(_) => vec![Scope::Across(nodes)],
            Cut::OneWay { .. } => vec![Scope::Between(nodes, others)],
            Cut::Between(..) => {
                vec![Scope::Between(nodes.clone(), others.clone()), Scope::Between(others, nodes)]
            }
            Cut::Islands(_) => vec![self.parts(&self.groups, &[])],
            Cut::Bridge(_) => {
                // `others` does not contain the bridge. It is split into two halves.
                let (one, other) = self.others.split_at(self.others.len() / 2);
                vec![self.parts(&[one.to_vec(), other.to_vec()], &self.nodes)]
            }
            // Including itself, each node reaches a majority: its nearest neighbours on the ring.
            Cut::Majorities => {
                vec![Scope::Ring { count: self.count, reach: (self.count / 2).div_ceil(2) }]
            }
        }
    }

    fn cut(&mut self, cut: &Cut, world: &mut World) {
        let nodes = self.nodes.clone();
        let others = self.others.clone();
        let links = self.cut_links();
        match cut {
            Cut::Off(_) | Cut::Between(..) => {
                self.separate(&nodes, &others, world);
                self.separate(&others, &nodes, world);
            }
            Cut::OneWay { .. } => self.separate(&nodes, &others, world),
            // Without a smaller side, each machine is separated from those that it does not reach.
            Cut::Islands(_) | Cut::Bridge(_) | Cut::Majorities => {
                for node in 0..self.count {
                    let unreached: Vec<usize> =
                        (0..self.count).filter(|&other| links[0].has(node, other)).collect();
                    if !unreached.is_empty() {
                        self.separate(&[node], &unreached, world);
                    }
                }
            }
        }
        for scope in links {
            self.rules.push(world.rule(scope, Link::cut(), None));
        }
    }

    /// Returns the links between different parts. The machines in `both` still reach all parts.
    fn parts(&self, parts: &[Vec<usize>], both: &[usize]) -> Scope {
        // Each machine that is in no part gets a part of its own.
        let mut part_of: Vec<u32> = Vec::new();
        for node in 0..self.count {
            part_of.push(u32::MAX - u32::try_from(node).unwrap_or(0));
        }
        for (number, part) in (1..).zip(parts) {
            for &node in part {
                part_of[node] = number;
            }
        }
        for &node in both {
            part_of[node] = 0;
        }
        Scope::Parts(part_of)
    }

    /// Removes a network rule, and adds its effects.
    pub(super) fn end_rule(&mut self, id: RuleId, world: &mut World) {
        let effects = world.end_rule(id);
        self.link_effects += effects;
        self.effects += effects.total();
    }
}

//! Answers "who is called down, by whom, and when?" for each fault.

use std::collections::BTreeMap;

use chisme_proto::{DownReason, Event, Instant, NameHash};

use super::figures::{Detection, FaultDowns, Figures};
use crate::world::{FastMap, GRACE, Observer, World};

/// A fault, as far as Downs are attributed to it.
pub(crate) struct Window {
    pub(crate) name: String,
    pub(crate) from: Instant,
    pub(crate) to: Option<Instant>,
    /// Whether the Downs between its groups are detections, as those after a crash are.
    pub(crate) is_partition: bool,
    /// The names of its groups, and the group of each machine that is in one.
    pub(crate) group_names: Vec<String>,
    pub(crate) groups: BTreeMap<usize, usize>,
}

/// Counts the Downs of a run by fault.
#[derive(Default)]
pub(crate) struct DownsByFault {
    /// Sorted by their start.
    windows: Vec<Window>,
    /// The first machine with each name.
    machines: FastMap<NameHash, usize>,
    /// Machine `i` is in zone `zones[i % zones.len()]`.
    zones: Vec<String>,
    /// By window, subject, observer and reason.
    tallies: BTreeMap<(usize, Side, Side, &'static str), Tally>,
    detections: Vec<Detection>,
    /// By window and subject: the times of the first and the last detection.
    detected: BTreeMap<(usize, usize), Tally>,
}

/// Where a machine stands in a fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Group(usize),
    Zone(usize),
    Rest,
}

struct Tally {
    count: u64,
    first: f64,
    last: f64,
}

impl Tally {
    fn add<K: Ord>(tallies: &mut BTreeMap<K, Self>, key: K, seconds: f64) {
        let tally = tallies.entry(key).or_insert(Self { count: 0, first: seconds, last: seconds });
        tally.count += 1;
        tally.last = seconds;
    }
}

impl Observer for DownsByFault {
    fn started(&mut self, world: &World, machine: usize) {
        self.machines.entry(NameHash::of(&world.hosts[machine].setup.name)).or_insert(machine);
    }

    fn event(&mut self, world: &World, observer: usize, event: &Event) {
        let Event::Down(member) = event else { return };
        let Some(&subject) = self.machines.get(&NameHash::of(&member.name)) else { return };
        let Some(place) = self.window_of(subject, observer, world.now) else { return };
        let window = &self.windows[place];
        let seconds = (world.now - window.from).as_secs_f64();
        let reason =
            member.down_cause.as_ref().map_or(DownReason::NoResponse, |cause| cause.reason);
        let key = (place, self.side(window, subject), self.side(window, observer), reason.as_str());
        Tally::add(&mut self.tallies, key, seconds);

        let is_across = window.groups.get(&subject) != window.groups.get(&observer);
        let is_active = window.to.is_none_or(|to| world.now <= to);
        // The Down of a process that has ended counts from that end.
        let process = world.hosts[subject].process.as_ref();
        let is_running = process.is_some_and(|process| process.node.session() == member.session);
        if window.is_partition && is_across && is_active && is_running {
            self.detections.push(Detection::new(observer, subject, seconds));
            Tally::add(&mut self.detected, (place, subject), seconds);
        }
    }
}

impl DownsByFault {
    /// Attributes the Downs from now on to these faults.
    pub(crate) fn watch(&mut self, mut windows: Vec<Window>, zones: &[String]) {
        windows.sort_by_key(|window| window.from);
        self.windows = windows;
        self.zones = zones.to_vec();
    }

    /// Returns the fault that best explains a Down: the latest one that hits its subject, else its observer, else anybody.
    fn window_of(&self, subject: usize, observer: usize, now: Instant) -> Option<usize> {
        let mut best = None;
        for (place, window) in self.windows.iter().enumerate() {
            if now < window.from || window.to.is_some_and(|to| now > to + GRACE) {
                continue;
            }
            let hits_subject = window.groups.contains_key(&subject);
            let hits_either = hits_subject || window.groups.contains_key(&observer);
            best = best.max(Some((hits_subject, hits_either, place)));
        }
        best.map(|(_, _, place)| place)
    }

    fn side(&self, window: &Window, machine: usize) -> Side {
        match window.groups.get(&machine) {
            Some(&group) => Side::Group(group),
            None if self.zones.is_empty() => Side::Rest,
            None => Side::Zone(machine % self.zones.len()),
        }
    }

    fn name_of(&self, window: &Window, side: Side) -> String {
        match side {
            Side::Group(group) => window.group_names[group].clone(),
            Side::Zone(zone) => format!("zone:{}", self.zones[zone]),
            Side::Rest if window.groups.is_empty() => "all".to_owned(),
            Side::Rest => "rest".to_owned(),
        }
    }

    /// Adds the Downs by fault, and the detections of partitions, to the figures of the run.
    pub(crate) fn complete(self, figures: &mut Figures) {
        for (&(place, subject, observer, reason), tally) in &self.tallies {
            let window = &self.windows[place];
            let downs = FaultDowns {
                fault: window.name.clone(),
                down: self.name_of(window, subject),
                by: self.name_of(window, observer),
                reason: reason.to_owned(),
                count: tally.count,
                first: tally.first,
                last: tally.last,
            };
            downs.add_to(&mut figures.downs_by_fault);
        }
        figures.detections.extend(self.detections);
        for tally in self.detected.values() {
            figures.first_detections.push(tally.first);
            figures.last_detections.push(tally.last);
        }
    }
}

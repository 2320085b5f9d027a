//! Validates scenarios: numbers must be in range and groups must not be empty.
//!
//! Key paths in errors are relative to the table being checked.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use chisme_proto::{
    ClusterName, Config, Cookie, KeyRing, LeaseTime, MAX_CANDIDATES, StretchedCookie,
};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use super::expect::{CONVERGED, Expect, QUIET};
use super::fault::{Attack, Fault, LEAVE_TIME, TimedFault};
use super::group::{Group, check_zone};
use super::key_path::{ScenarioError, entry, invalid};
use super::model::{MAX_NODES, Scenario, Tuning};
use super::partition::Partition;
use crate::conditions::{Answer, DRIFT, Latency, Link, MAX_DURATION};

/// The maximum number of repetitions of one fault.
pub(super) const MAX_REPETITIONS: u32 = 1_000;

/// The maximum number of points in a parameter grid.
const MAX_POINTS: usize = 10_000;

/// The maximum warm-up time before the faults start. Simulating 32 nodes for a day takes about a
/// minute.
const MAX_AGE: Duration = Duration::from_hours(24);

/// The maximum number of datagrams per second that an attacker sends to one node.
const MAX_RATE: u32 = 10_000;

/// The maximum size of generated tag text, in bytes. Leaves room in the record for keys and length
/// prefixes.
const MAX_RECORD_BYTES: usize = 65_000;

/// The allowed range of a wall clock jump, in seconds. It is limited to 50 years in either
/// direction so that the clock stays after 1970.
const STEP: RangeInclusive<i64> = -MAX_STEP..=MAX_STEP;
const MAX_STEP: i64 = 50 * 365 * 24 * 60 * 60;

/// The minimum mean duration of a loss burst, and of the gap between bursts. Every transition has
/// to be simulated, so shorter durations would be slow.
const SHORTEST_BURST: Duration = Duration::from_millis(1);

/// Keys that have no effect in a grid.
const NOT_IN_GRID: [&str; 7] = ["seeds", "grid", "why", "expected", "source", "paper", "target"];

/// The keys that can't be combined with `[swarm]`. Each one is either generated at random or refers
/// to randomly generated nodes.
const DRAWN: [&str; 9] = [
    "nodes",
    "override",
    "network",
    "subnet",
    "fault",
    "expect",
    "quiet",
    "quiet_allows",
    "all_faults_happen",
];

const NO_JOB: &str = "but no node is a candidate: set max_candidates in a config";
const NO_SERVICE: &str = "but no node has a service: set service = true in a config";

type Checked = Result<(), ScenarioError>;

fn wrong(key: &str, problem: impl Into<String>) -> Checked {
    Err(invalid(key, problem.into()))
}

fn within<T: PartialOrd + Display>(key: &str, number: T, range: RangeInclusive<T>) -> Checked {
    if range.contains(&number) {
        return Ok(());
    }
    wrong(key, format!("is {number}; expected a value from {} to {}", range.start(), range.end()))
}

/// Rejects a zero duration, which would make the fault a no-op.
fn not_zero(key: &str, time: Duration) -> Checked {
    if time.is_zero() { wrong(key, "is 0s, which has no effect: increase it") } else { Ok(()) }
}

/// Checks that the `[swarm]` ranges are valid and that the file sets none of the keys in `DRAWN`.
pub(super) fn swarm(scenario: &Scenario) -> Checked {
    let Some(ranges) = &scenario.swarm else { return Ok(()) };
    for nodes in [ranges.nodes.start(), ranges.nodes.end()] {
        within("swarm.nodes", *nodes, 2..=1_000)?;
    }
    for faults in [ranges.faults.start(), ranges.faults.end()] {
        within("swarm.faults", *faults, 1..=100)?;
    }
    match DRAWN.iter().find(|key| scenario.table.contains_key(**key)) {
        None => Ok(()),
        Some(key) => {
            wrong(key, "conflicts with [swarm], which generates the cluster: remove one of them")
        }
    }
}

/// Checks that the node count and age are in range and that no setting conflicts with `acquainted`.
pub(super) fn nodes(scenario: &Scenario) -> Checked {
    let nodes = &scenario.nodes;
    within("nodes.count", nodes.count, 2..=MAX_NODES)?;
    within("nodes.former_members", nodes.former_members, 0..=5_000)?;
    if nodes.age > MAX_AGE {
        let age = humantime::format_duration(nodes.age);
        let longest = humantime::format_duration(MAX_AGE);
        return wrong("nodes.age", format!("is {age}; at most {longest} are allowed"));
    }
    if !nodes.acquainted {
        return Ok(());
    }
    let mut forming = vec![
        "nodes.spread".to_owned(),
        "nodes.formed_within".to_owned(),
        "expect.formed_within".to_owned(),
    ];
    for target in 0..scenario.targets.len() {
        forming.push(format!("target.{target}.expect.formed_within"));
    }
    for key in forming {
        if entry(&scenario.table, &key).is_some() {
            return wrong(
                &key,
                "has no effect, because acquainted nodes know each other from the start: remove this key or nodes.acquainted",
            );
        }
    }
    Ok(())
}

/// Checks that a grid has between one and `MAX_POINTS` points.
pub(super) fn grid(grid: &BTreeMap<String, Vec<toml::Value>>) -> Checked {
    let mut points = 1_usize;
    for (key, values) in grid {
        if values.is_empty() {
            return wrong(
                &format!("grid.{key}"),
                "is an empty list, so nothing would run: add values or remove it",
            );
        }
        if NOT_IN_GRID.contains(&key.split('.').next().unwrap_or_default()) {
            return wrong(
                &format!("grid.{key}"),
                "has no effect in a grid: remove it (set seeds with --seeds or `seeds`)",
            );
        }
        points = points.saturating_mul(values.len());
    }
    if points > MAX_POINTS {
        let problem =
            format!("has {points} points; at most {MAX_POINTS} are allowed: shorten a list");
        return wrong("grid", problem);
    }
    Ok(())
}

/// Validates the scenario at one grid point, where the node count is known. `faults` pairs each
/// fault with its index in the file, for error messages.
pub(super) fn point(scenario: &Scenario, faults: &[(usize, TimedFault)]) -> Checked {
    let nodes = &scenario.nodes;
    let seeds = nodes.seeds.check_at_start(nodes.count, &nodes.zones);
    seeds.map_err(|problem| invalid("nodes.seeds", problem))?;
    scenario.check_subnets()?;
    for (n, timed) in faults {
        fault(timed, nodes.count, &nodes.zones, scenario.all_faults_happen)
            .map_err(|error| error.within(&format!("fault.{n}")))?;
        if timed.fault.aims_at_leader() && !scenario.has_job() {
            return wrong(&format!("fault.{n}"), format!("aims at the leader, {NO_JOB}"));
        }
        if let Fault::Subnet { name, change, .. } = &timed.fault {
            let is_valid = scenario.check_change(name, *change);
            is_valid.map_err(|error| error.within(&format!("fault.{n}")))?;
        }
    }
    let expect = &scenario.expect;
    if expect.without_leader.is_some() && !scenario.has_job() {
        return wrong("expect.without_leader", format!("is set, {NO_JOB}"));
    }
    if expect.bad_answers.or(expect.empty_answers).is_some() && !scenario.has_service() {
        return wrong("expect", format!("limits the answers, {NO_SERVICE}"));
    }
    survivors(scenario, faults).map_err(|problem| invalid("fault", problem))?;
    config(scenario)
}

/// Validates the shared `[config]` table and each per-node override.
fn config(scenario: &Scenario) -> Checked {
    let cookie = Cookie::new(&"00".repeat(32)).expect("64 hexadecimal digits are a cookie");
    let keys = KeyRing::new(&StretchedCookie::stretch(&cookie), &ClusterName::default());
    let nodes = &scenario.nodes;
    let mut config = Config::new(keys);
    tuning(&scenario.config, scenario, &mut config).map_err(|error| error.within("config"))?;
    if scenario.config.lease.is_some() && is_lease_overridden(scenario) {
        return wrong("config.lease", "has no effect: each candidate has its own in an override");
    }
    for (n, one) in scenario.overrides.iter().enumerate() {
        let place = format!("override.{n}");
        let is_valid = one.nodes.check_at_start(nodes.count, &nodes.zones);
        is_valid.map_err(|problem| invalid(format!("{place}.nodes"), problem))?;
        let place = format!("{place}.config");
        if one.config == Tuning::default() {
            return wrong(&place, "is empty and changes nothing: give it a setting");
        }
        let mut config = config.clone();
        tuning(&one.config.or(&scenario.config), scenario, &mut config)
            .map_err(|error| error.within(&place))?;
    }
    Ok(())
}

/// Returns whether all candidates get their lease from an override.
fn is_lease_overridden(scenario: &Scenario) -> bool {
    if !scenario.has_job() || scenario.config.max_candidates.is_some() {
        return false;
    }
    let mut of_candidates = scenario.tunings().filter(|tuning| tuning.max_candidates.is_some());
    of_candidates.all(|tuning| tuning.lease.is_some())
}

/// Applies `tuning` on top of `config` and checks that the result is valid for the scenario.
fn tuning(tuning: &Tuning, scenario: &Scenario, config: &mut Config) -> Checked {
    let nodes = &scenario.nodes;
    if let Some(max) = tuning.max_members
        && nodes.acquainted
        && max + 1 < nodes.count
    {
        let count = nodes.count;
        let problem =
            format!("is {max}, and each of {count} acquainted nodes remembers all others");
        return wrong("max_members", problem);
    }
    within("record_bytes", tuning.record_bytes.unwrap_or(0), 0..=MAX_RECORD_BYTES)?;
    within("max_candidates", tuning.max_candidates.unwrap_or(2), 2..=MAX_CANDIDATES)?;
    if let Some(lease) = tuning.lease.filter(|lease| LeaseTime::new(*lease).is_none()) {
        return wrong("lease", format!("is {lease:?}; expected 1s to 60s"));
    }
    // A swarm has its candidates, instances and zones only once it is drawn.
    if scenario.swarm.is_none() && scenario.all_faults_happen {
        has_effect(tuning, scenario)?;
    }
    tuning.apply(config).map_err(|error| invalid("", error))
}

/// Checks that the scenario has the job or the service that `tuning` configures.
fn has_effect(tuning: &Tuning, scenario: &Scenario) -> Checked {
    if tuning.lease.is_some() && !scenario.has_job() {
        return wrong("lease", format!("is set, {NO_JOB}"));
    }
    if tuning.prefer_zone != Some(true) {
        return Ok(());
    }
    if !scenario.has_service() {
        return wrong("prefer_zone", format!("is set, {NO_SERVICE}"));
    }
    if scenario.nodes.zones.is_empty() {
        return wrong("prefer_zone", "requires zones: set nodes.zones");
    }
    Ok(())
}

/// Checks that limits are finite and non-negative, and that each known miss names an expectation.
pub(super) fn expectations(scenario: &Scenario) -> Checked {
    limits(&scenario.expect).map_err(|error| error.within("expect"))?;
    for (n, target) in scenario.targets.iter().enumerate() {
        limits(&target.expect).map_err(|error| error.within(&format!("target.{n}.expect")))?;
        let keys: Vec<String> = target.expect.limits().into_iter().map(|limit| limit.key).collect();
        known_misses(&target.known_misses, &keys)
            .map_err(|error| error.within(&format!("target.{n}")))?;
    }
    known_misses(&scenario.known_misses, &scenario.expectations())
}

fn known_misses(names: &[String], possible: &[String]) -> Checked {
    match names.iter().find(|name| !possible.contains(*name)) {
        None => Ok(()),
        Some(unknown) => wrong(
            "known_misses",
            format!("{unknown:?} is not a limit here: expected one of {}", possible.join(", ")),
        ),
    }
}

fn limits(expect: &Expect) -> Checked {
    within("bad_answers", expect.bad_answers.unwrap_or(0.0), 0.0..=1.0)?;
    within("empty_answers", expect.empty_answers.unwrap_or(0.0), 0.0..=1.0)?;
    for limit in expect.limits() {
        if !(limit.max.is_finite() && limit.max >= 0.0) {
            let problem =
                format!("is {}; it must be a finite number that is not negative", limit.max);
            return wrong(&limit.key, problem);
        }
    }
    Ok(())
}

impl Scenario {
    /// Returns the expectation names that `known_misses` may refer to.
    fn expectations(&self) -> Vec<String> {
        let mut names = Vec::new();
        if !self.nodes.formed_within.is_zero() {
            names.push("formed".to_owned());
        }
        names.extend(self.expect.limits().into_iter().map(|limit| limit.key));
        names.extend([CONVERGED.to_owned(), QUIET.to_owned()]);
        names
    }
}

/// Checks that targets refer to parameters of the grid.
pub(super) fn targets(scenario: &Scenario) -> Checked {
    for (n, target) in scenario.targets.iter().enumerate() {
        let place = format!("target.{n}");
        if target.expect.limits().is_empty() {
            return wrong(&place, "expects nothing");
        }
        for (key, value) in &target.at {
            if !scenario.grid.get(key).is_some_and(|values| values.contains(value)) {
                return wrong(&place, format!("{key} = {value} does not appear in [grid]"));
            }
        }
    }
    Ok(())
}

/// Checks that a fault targets at least one of the `count` machines, has parameters in range, and
/// lasts long enough to reach all its targets. If `happens` is set, a no-op clock fault is rejected
/// too.
///
/// Error messages are self-contained, so callers can show them without the key.
pub(crate) fn fault(
    timed: &TimedFault,
    count: usize,
    zones: &[String],
    happens: bool,
) -> Result<(), ScenarioError> {
    numbers(&timed.fault).map_err(|error| {
        error.map(|key, problem| {
            let complete = format!("{key} {problem}");
            (key, complete)
        })
    })?;
    groups_of(&timed.fault, count, zones, happens)
        .map_err(|problem| invalid(timed.fault.key(), problem))?;
    let rollout = rollout_duration(&timed.fault, count, zones);
    if let Some(lasts) = timed.lasts.filter(|lasts| *lasts < rollout) {
        let lasts = humantime::format_duration(lasts);
        let rollout = humantime::format_duration(rollout);
        let problem = format!(
            "takes {rollout} until the last node is done, but would end after {lasts}: increase `for`, or omit it"
        );
        return wrong("for", problem);
    }
    let end = end(timed, count, zones);
    if end > MAX_DURATION {
        let end = humantime::format_duration(Duration::from_secs(end.as_secs()));
        let longest = humantime::format_duration(MAX_DURATION);
        let problem = format!("ends after {end}; faults must end within {longest}");
        return wrong(timed.fault.key(), problem);
    }
    Ok(())
}

/// Returns the time at which a fault ends.
fn end(timed: &TimedFault, count: usize, zones: &[String]) -> Duration {
    let rollout = rollout_duration(&timed.fault, count, zones);
    timed.at.saturating_add(rollout.max(timed.lasts.unwrap_or_default()))
}

/// Resolves the fault's groups to node indices. A fixed RNG seed is enough for validation, because
/// `random(N)` always selects `N` nodes. Likewise, any node can stand for the leader.
fn members(fault: &Fault, count: usize, zones: &[String]) -> Vec<Vec<usize>> {
    Group::resolve_all(&fault.groups(), count, zones, Some(0), &mut ChaCha8Rng::seed_from_u64(0))
}

/// Checks that the fault's groups are non-empty and do not make the fault a no-op.
fn groups_of(fault: &Fault, count: usize, zones: &[String], happens: bool) -> Result<(), String> {
    let groups = fault.groups();
    for group in &groups {
        group.check(count, zones)?;
    }
    let members = members(fault, count, zones);
    for (group, members) in groups.iter().zip(&members) {
        if members.is_empty() {
            return Err(format!("\"{group}\" names none of {count} nodes"));
        }
    }
    match (fault, &groups[..]) {
        (Fault::Restart { swap_addresses: true, .. }, [nodes]) if members[0].len() < 2 => {
            Err(format!("swaps nothing: \"{nodes}\" is a single node; name two or more"))
        }
        (
            Fault::Link { .. }
            | Fault::PartitionOneway { .. }
            | Fault::Partition(Partition::Between(..)),
            [from, to],
        ) => {
            let is_random = from.is_drawn() || to.is_drawn();
            if members[0].len() == 1 && members[0] == members[1] && !is_random {
                return Err(format!(
                    "does nothing: \"{from}\" and \"{to}\" are the same node; name two"
                ));
            }
            Ok(())
        }
        (
            Fault::Partition(
                Partition::Sides(_)
                | Partition::Off(_)
                | Partition::Islands(_)
                | Partition::Bridge(_),
            )
            | Fault::FlipFlop { .. },
            [.., last],
        ) if members.last().is_some_and(|members| members.len() == count) => {
            Err(format!("has no effect: \"{last}\" includes every node"))
        }
        (Fault::Partition(Partition::Sides(_) | Partition::Islands(_)), _) => {
            disjoint(&groups, &members)
        }
        (Fault::Partition(Partition::Bridge(_)), [bridge]) if members[0].len() + 1 == count => {
            Err(format!(
                "has no effect: only one node is outside of \"{bridge}\", and two halves need two"
            ))
        }
        (Fault::Partition(Partition::Majorities), _) if count < 4 => {
            Err(format!("has no effect with {count} nodes: each would reach all others"))
        }
        (Fault::Dns { answer: Answer::Disjoint, .. }, _) if zones.is_empty() => {
            Err("requires zones: set nodes.zones".to_owned())
        }
        (Fault::Clock { drift_ppm: 0, step_seconds: 0, .. }, _) if happens => {
            Err("changes nothing: give it a drift_ppm or step_seconds other than 0".to_owned())
        }
        _ => Ok(()),
    }
}

/// Checks that the sides of a partition cannot overlap, whatever the random seed.
fn disjoint(islands: &[&Group], members: &[Vec<usize>]) -> Result<(), String> {
    for (place, one) in islands.iter().enumerate() {
        for (earlier, other) in islands[..place].iter().enumerate() {
            let has_rest = one.is_rest() || other.is_rest();
            if !has_rest && (one.is_drawn() || other.is_drawn()) {
                return Err(format!(
                    "the sides \"{other}\" and \"{one}\" may overlap: a random side, or the leader, can only be combined with \"rest\""
                ));
            }
            if let Some(node) = members[place].iter().find(|node| members[earlier].contains(node)) {
                return Err(format!(
                    "n{node} is on two sides, \"{other}\" and \"{one}\"; for nodes that reach both sides, use `bridge` or `between`"
                ));
            }
        }
    }
    Ok(())
}

/// Returns how long a staggered fault takes to work through all its nodes, including their
/// recovery.
fn rollout_duration(fault: &Fault, count: usize, zones: &[String]) -> Duration {
    let nodes = members(fault, count, zones).concat().len();
    let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
    let after_the_first = nodes.saturating_sub(1);
    match *fault {
        Fault::Terminate { every, .. }
        | Fault::Record { every, .. }
        | Fault::Message { every, .. } => every.saturating_mul(after_the_first),
        Fault::RollingRestart { every, .. } => {
            every.saturating_mul(after_the_first).saturating_add(LEAVE_TIME)
        }
        Fault::Swizzle { step, .. } => step.saturating_mul(nodes.saturating_add(after_the_first)),
        _ => Duration::ZERO,
    }
}

/// Runs the fault checks that do not depend on the cluster's size or zones.
pub(super) fn fault_parameters(timed: &TimedFault) -> Checked {
    numbers(&timed.fault)?;
    timed.lasts.map_or(Ok(()), |lasts| not_zero("for", lasts))
}

/// Checks that a fault's parameters are in range and do not make it a no-op.
fn numbers(fault: &Fault) -> Checked {
    match fault {
        Fault::Link { link, .. } => {
            self::link(link).map_err(|error| error.within("link.is"))?;
            if *link == Link::default() {
                let problem = "is empty and changes nothing: add a link setting";
                return wrong("link.is", problem);
            }
            Ok(())
        }
        Fault::Clock { drift_ppm, step_seconds, .. } => {
            within("clock.drift_ppm", *drift_ppm, DRIFT)?;
            within("clock.step_seconds", *step_seconds, STEP)
        }
        Fault::Restart { new_address: true, swap_addresses: true, .. } => {
            wrong("restart.swap_addresses", "conflicts with new_address: remove one of them")
        }
        Fault::Restart { clock: Some(seconds), .. } => within("restart.clock", *seconds, STEP),
        Fault::Record { bytes, .. } => within("record.bytes", *bytes, 1..=MAX_RECORD_BYTES),
        Fault::Slow { per_datagram, .. } => not_zero("slow.per_datagram", *per_datagram),
        Fault::Swizzle { step, .. } => not_zero("swizzle.step", *step),
        Fault::FlipFlop { period, .. } => not_zero("flip_flop.period", *period),
        Fault::Partition(Partition::Islands(islands)) if islands.is_empty() => {
            wrong("partition.islands", "is empty: name the groups that reach only themselves")
        }
        Fault::Dns { answer, addresses: Some(_), .. } if *answer != Answer::Partial => {
            wrong("dns.addresses", "requires answer = \"partial\"")
        }
        Fault::Attack(Attack { rate, .. }) => within("attack.rate", *rate, 1..=MAX_RATE),
        _ => Ok(()),
    }
}

/// Checks the settings of all links, and that those between zones name zones of the scenario.
pub(super) fn network(scenario: &Scenario) -> Checked {
    link(&scenario.network.link)?;
    let nodes = &scenario.nodes;
    for (n, links) in scenario.network.between.iter().enumerate() {
        let place = format!("between.{n}");
        link(&links.link).map_err(|error| error.within(&place))?;
        if links.link == Link::default() {
            return wrong(&place, "changes nothing: add a link setting, such as latency");
        }
        if links.zones.iter().all(|zone| *zone == links.zones[0]) {
            return wrong(&format!("{place}.zones"), "needs two or more different zones");
        }
        // A grid may set the zones, and each of its points is checked later.
        if !scenario.grid.is_empty() {
            continue;
        }
        for zone in &links.zones {
            let is_known = check_zone(zone, nodes.count, &nodes.zones);
            is_known.map_err(|problem| invalid(format!("{place}.zones"), problem))?;
        }
    }
    Ok(())
}

/// Checks that a link's parameters are in range.
fn link(link: &Link) -> Checked {
    for (_, given) in link.given() {
        if let Some((key, part)) = given.fraction
            && !(0.0..=1.0).contains(&part)
        {
            let problem = format!("is {part}; expected a fraction from 0.0 to 1.0");
            return wrong(key, problem);
        }
    }
    if link.bandwidth == Some(0) {
        return wrong("bandwidth", "is 0: increase it, or use `clog = true` to block the link");
    }
    if let Some(burst) = link.burst {
        for (key, time) in [("burst.good", burst.good), ("burst.bad", burst.bad)] {
            if time < SHORTEST_BURST {
                let problem = format!(
                    "is {time:?}; expected {SHORTEST_BURST:?} or longer; for loss without bursts, use `loss`"
                );
                return wrong(key, problem);
            }
        }
    }
    match link.latency {
        Some(Latency::Uniform { min, max }) if min > max => {
            let problem = format!("is {min:?}; it must not exceed latency.max, {max:?}");
            wrong("latency.min", problem)
        }
        Some(Latency::Bimodal { percent, .. }) => within("latency.percent", percent, 0..=100),
        _ => Ok(()),
    }
}

/// Rejects a fault that permanently stops every node, which would leave no views to check.
fn survivors(scenario: &Scenario, faults: &[(usize, TimedFault)]) -> Result<(), String> {
    let nodes = &scenario.nodes;
    let mut ends_everybody = None;
    for (_, timed) in faults {
        match &timed.fault {
            // These faults start new processes, so assume that a node survives.
            Fault::Restart { .. } | Fault::RollingRestart { .. } | Fault::ReuseAddress(_) => {
                return Ok(());
            }
            Fault::PowerOff(_) | Fault::Kill(_) | Fault::Terminate { .. }
                if timed.lasts.is_some() =>
            {
                return Ok(());
            }
            Fault::PowerOff(group) | Fault::Kill(group) => {
                let members = members(&timed.fault, nodes.count, &nodes.zones).concat();
                if members.len() == nodes.count {
                    ends_everybody.get_or_insert(group);
                }
            }
            _ => {}
        }
    }
    match ends_everybody {
        None => Ok(()),
        Some(group) => {
            Err(format!("\"{group}\" stops permanently and no node is left: give it a `for`"))
        }
    }
}

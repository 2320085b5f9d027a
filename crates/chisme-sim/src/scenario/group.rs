//! Selects the nodes of a fault: `n2`, `all`, `half`, `third`, `first(3)`, `random(10)`, `node[0]`,
//! `node[2..5]`, `node[1..]`, `zone:b`, `random(1) in zone:b`, `leader`, `rest`. Several can be
//! combined in a list, or with `+` or a comma.
//!
//! A group is only a selector. It is resolved to concrete nodes in each run.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use rand::Rng;
use rand::seq::IteratorRandom;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// A description of a set of nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    text: String,
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    All,
    /// The first `n` nodes.
    First(usize),
    /// The first half or third of the nodes, rounded down.
    Share(usize),
    Random(usize),
    Range(usize, usize),
    /// All nodes from this index onward.
    From(usize),
    Zone(String),
    RandomInZone(usize, String),
    /// The leader of the job, which is only known when the fault begins.
    Leader,
    /// All nodes that are not in another group of the same fault.
    Rest,
}

/// The error returned when a string is not a valid group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} selects no nodes: expected a name such as n2, or all, half, third, first(N), random(N), node[I..J], node[I..], zone:NAME, random(N) in zone:NAME, leader or rest. Join several with +"
)]
pub struct GroupError(String);

impl FromStr for Group {
    type Err = GroupError;

    fn from_str(text: &str) -> Result<Self, GroupError> {
        let mut parts = Vec::new();
        for part in text.split(['+', ',']) {
            let part = Part::parse(part.trim()).ok_or_else(|| GroupError(text.to_owned()))?;
            parts.push(part);
        }
        Ok(Self { text: text.to_owned(), parts })
    }
}

impl<'de> Deserialize<'de> for Group {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(TextOrList)
    }
}

/// Reads a group from a string such as `"n0+n1"`, or from a list such as `["n0", "n1"]`.
struct TextOrList;

impl<'de> Visitor<'de> for TextOrList {
    type Value = Group;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"nodes, such as "n2", ["n0", "n1"] or "half""#)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Group, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut list: S) -> Result<Group, S::Error> {
        let mut texts = Vec::new();
        while let Some(group) = list.next_element::<Group>()? {
            texts.push(group.text);
        }
        if texts.is_empty() {
            return Err(Error::invalid_length(0, &self));
        }
        self.visit_str(&texts.join("+"))
    }
}

impl Part {
    fn parse(text: &str) -> Option<Self> {
        if let Some((random, zone)) = text.split_once(" in zone:") {
            let count = between(random, "random(", ")")?.parse().ok()?;
            return Some(Self::RandomInZone(count, zone.to_owned()));
        }
        if let Some(count) = between(text, "first(", ")") {
            return Some(Self::First(count.parse().ok()?));
        }
        if let Some(count) = between(text, "random(", ")") {
            return Some(Self::Random(count.parse().ok()?));
        }
        if let Some(numbers) = between(text, "node[", "]") {
            return Self::parse_numbers(numbers);
        }
        if let Some(node) = number_of(text) {
            return Some(Self::Range(node, node.checked_add(1)?));
        }
        match text {
            "all" => Some(Self::All),
            "half" => Some(Self::Share(2)),
            "third" => Some(Self::Share(3)),
            "leader" => Some(Self::Leader),
            "rest" => Some(Self::Rest),
            _ => {
                let zone = text.strip_prefix("zone:").filter(|zone| !zone.is_empty())?;
                Some(Self::Zone(zone.to_owned()))
            }
        }
    }

    /// Parses `2`, `2..5` or `2..`.
    fn parse_numbers(text: &str) -> Option<Self> {
        match text.split_once("..") {
            Some((from, "")) => Some(Self::From(from.parse().ok()?)),
            Some((from, to)) => Some(Self::Range(from.parse().ok()?, to.parse().ok()?)),
            None => {
                let node: usize = text.parse().ok()?;
                Some(Self::Range(node, node.checked_add(1)?))
            }
        }
    }

    /// Checks that the part refers to existing nodes. The caller prefixes the error with the
    /// group's text.
    fn check(&self, count: usize, zones: &[String]) -> Result<(), String> {
        let last = count.saturating_sub(1);
        match self {
            Self::First(n) | Self::Random(n) if !(1..=count).contains(n) => {
                Err(format!("selects {n} of {count} nodes; from 1 to {count} are allowed"))
            }
            Self::Range(from, to) if from >= to => {
                Err(format!("has an empty range {from}..{to}: the end is not included"))
            }
            Self::Range(_, to) if *to > count => {
                Err(format!("names n{}, but the nodes are n0 to n{last}", to - 1))
            }
            Self::From(from) if *from >= count => {
                Err(format!("begins with n{from}, but the nodes are n0 to n{last}"))
            }
            Self::Zone(zone) => check_zone(zone, count, zones),
            Self::RandomInZone(n, zone) => {
                check_zone(zone, count, zones)?;
                Self::Random(*n).check(nodes_in(zone, count, zones).len(), zones)
            }
            _ => Ok(()),
        }
    }
}

/// Checks that one of the `count` nodes is in `zone`.
pub(super) fn check_zone(zone: &str, count: usize, zones: &[String]) -> Result<(), String> {
    if !nodes_in(zone, count, zones).is_empty() {
        return Ok(());
    }
    let known: BTreeSet<&str> = zones.iter().take(count).map(String::as_str).collect();
    let known = if known.is_empty() { "none".to_owned() } else { Vec::from_iter(known).join(", ") };
    Err(format!("names zone {zone:?}; nodes.zones has {known}"))
}

fn nodes_in(zone: &str, count: usize, zones: &[String]) -> Vec<usize> {
    let mut nodes = Vec::new();
    for (node, its_zone) in (0..count).zip(zones.iter().cycle()) {
        if its_zone == zone {
            nodes.push(node);
        }
    }
    nodes
}

/// Returns the number of the node called `name`: 2 for `n2`, or for its full name `n2@sim`.
fn number_of(name: &str) -> Option<usize> {
    let label = name.trim_suffix("@sim");
    label.strip_prefix('n')?.parse().ok()
}

/// Strips the prefix `start` and the suffix `end`, or returns `None` if either is missing.
fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    text.strip_prefix(start)?.strip_suffix(end)
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Group {
    /// Returns the group of all nodes.
    pub fn all() -> Self {
        Self { text: "all".to_owned(), parts: vec![Part::All] }
    }

    /// Returns the group of a single node, by number.
    pub fn node(index: usize) -> Self {
        Self { text: format!("node[{index}]"), parts: vec![Part::Range(index, index + 1)] }
    }

    /// Returns whether this is the group `rest`.
    pub(crate) fn is_rest(&self) -> bool {
        self.parts == [Part::Rest]
    }

    /// Returns whether the group is the name of one node, such as `n2`.
    pub(super) fn is_node_name(&self) -> bool {
        number_of(&self.text).is_some()
    }

    /// Returns whether any part of the group depends on the random seed.
    pub(crate) fn is_drawn(&self) -> bool {
        self.parts
            .iter()
            .any(|part| matches!(part, Part::Random(_) | Part::RandomInZone(..) | Part::Leader))
    }

    /// Returns whether the group includes `leader`.
    pub(crate) fn has_leader(&self) -> bool {
        self.parts.contains(&Part::Leader)
    }

    /// Returns the group with `leader` replaced by that node, if there is one.
    fn with_leader(&self, leader: Option<usize>) -> Self {
        let mut group = self.clone();
        if let Some(node) = leader.filter(|_| self.has_leader()) {
            group.parts.push(Part::Range(node, node + 1));
        }
        group
    }

    /// Like [`check`](Self::check), for a group that is resolved before the nodes start.
    pub(crate) fn check_at_start(&self, count: usize, zones: &[String]) -> Result<(), String> {
        if self.has_leader() {
            return Err(format!("\"{self}\" names the leader, which only a fault can do"));
        }
        self.check(count, zones)
    }

    /// Checks that every part of the group refers to existing nodes.
    pub(crate) fn check(&self, count: usize, zones: &[String]) -> Result<(), String> {
        for part in &self.parts {
            part.check(count, zones).map_err(|problem| format!("\"{self}\" {problem}"))?;
        }
        Ok(())
    }

    /// Returns the sorted numbers of the nodes in this group. Node `i` of `count` is in zone
    /// `zones[i % zones.len()]`, `rest` contains the nodes that are not in `others`, and `rng`
    /// selects `random(N)`. `leader` selects no node.
    pub fn resolve(
        &self,
        count: usize,
        zones: &[String],
        others: &[usize],
        rng: &mut impl Rng,
    ) -> Vec<usize> {
        let mut nodes: Vec<usize> = Vec::new();
        for part in &self.parts {
            match part {
                Part::All => nodes.extend(0..count),
                Part::First(n) => nodes.extend(0..count.min(*n)),
                Part::Share(of) => nodes.extend(0..count / of),
                Part::Random(n) => nodes.extend((0..count).sample(rng, *n)),
                Part::Range(from, to) => nodes.extend((*from).min(count)..(*to).min(count)),
                Part::From(from) => nodes.extend(*from..count),
                Part::Zone(zone) => nodes.extend(nodes_in(zone, count, zones)),
                Part::RandomInZone(n, zone) => {
                    nodes.extend(nodes_in(zone, count, zones).into_iter().sample(rng, *n));
                }
                Part::Leader => {}
                Part::Rest => nodes.extend((0..count).filter(|i| !others.contains(i))),
            }
        }
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Resolves each group to node indices. `rest` is resolved last, because it consists of the
    /// nodes that no other group selected.
    pub(crate) fn resolve_all(
        groups: &[&Self],
        count: usize,
        zones: &[String],
        leader: Option<usize>,
        rng: &mut impl Rng,
    ) -> Vec<Vec<usize>> {
        let mut members = vec![Vec::new(); groups.len()];
        for rest in [false, true] {
            for n in (0..groups.len()).filter(|&n| groups[n].is_rest() == rest) {
                let others = members.concat();
                members[n] = groups[n].with_leader(leader).resolve(count, zones, &others, rng);
            }
        }
        members
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use rand::SeedableRng;
    use rand::rngs::ChaCha8Rng;

    fn resolve(text: &str) -> Vec<usize> {
        let zones = ["a".to_owned(), "b".to_owned()];
        let group: Group = text.parse().expect("a group");
        assert_eq!(group.to_string(), text);
        group.resolve(6, &zones, &[0, 1], &mut ChaCha8Rng::seed_from_u64(1))
    }

    #[test]
    fn groups_resolve_to_the_described_nodes() {
        assert_eq!(resolve("n2"), [2]);
        assert_eq!(resolve("n4, n0+n2@sim"), [0, 2, 4]);
        assert_eq!(resolve("all"), [0, 1, 2, 3, 4, 5]);
        assert_eq!(resolve("half"), [0, 1, 2]);
        assert_eq!(resolve("third"), [0, 1]);
        assert_eq!(resolve("first(4)"), [0, 1, 2, 3]);
        assert_eq!(resolve("node[3]"), [3]);
        assert_eq!(resolve("node[3..9]"), [3, 4, 5]);
        assert_eq!(resolve("node[4..]"), [4, 5]);
        assert!(resolve("node[6..]").is_empty());
        assert_eq!(resolve("zone:b"), [1, 3, 5]);
        assert_eq!(resolve("rest"), [2, 3, 4, 5]);
        assert_eq!(resolve("node[0]+zone:b"), [0, 1, 3, 5]);
        assert_eq!(resolve("random(3)").len(), 3);
        assert_eq!(resolve("random(3) in zone:b"), [1, 3, 5]);
        assert_matches!(resolve("random(1) in zone:b")[..], [1 | 3 | 5]);
    }

    #[test]
    fn invalid_groups_are_quoted_in_errors() {
        for text in ["", "nobody", "n", "n-1", "node[x]", "node[..3]", "first(", "zone:", "all+"] {
            let error = text.parse::<Group>().expect_err(text).to_string();
            assert!(error.contains(&format!("{text:?}")), "{error}");
        }
    }
}

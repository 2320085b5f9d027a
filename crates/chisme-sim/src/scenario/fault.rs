//! Fault definitions, with their parsing and short descriptions.

use std::fmt;
use std::time::Duration;

use serde::de::value::SeqAccessDeserializer;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};

use super::group::Group;
use super::hints;
use super::partition::Partition;
use super::subnet::SubnetChange;
use crate::conditions::{Answer, Link, span};

/// The delay between a node's leave and its next start in a rolling restart.
pub(crate) const LEAVE_TIME: Duration = Duration::from_millis(1_500);

/// The maximum number of link settings shown in a description. The rest are replaced by an
/// ellipsis.
const MAX_LISTED_SETTINGS: usize = 2;

/// A fault with its start time and duration.
#[derive(Clone, Debug)]
pub struct TimedFault {
    /// The start time.
    pub at: Duration,
    /// The duration. `None` for momentary faults and for those that never end.
    pub lasts: Option<Duration>,
    /// The fault.
    pub fault: Fault,
    /// The repetitions requested in the file. Parsing a scenario expands them into separate faults.
    pub(super) again: Option<Repetition>,
}

/// How many times a fault repeats, and the pause before each repetition.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Repetition {
    pub(super) times: u32,
    #[serde(deserialize_with = "span")]
    pub(super) pause: Duration,
}

/// The kinds of faults.
///
/// To add one, add a variant, its name in `parts`, its ranges in `validate.rs`, its effect in
/// `faults/ongoing/mod.rs` (or in `faults/mod.rs`, if it affects one node after another), and a
/// section in the book's `reference/scenario-files.md`. Failing tests point out the remaining
/// steps. A fault that only changes links is a setting of `Link`.
#[expect(missing_docs, reason = "the variant explains its fields")]
#[expect(clippy::large_enum_variant, reason = "a scenario has a handful of them")]
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Fault {
    /// Changes the links from one group to another.
    Link {
        from: Group,
        to: Group,
        #[serde(default)]
        both_ways: bool,
        #[serde(rename = "is")]
        link: Link,
    },
    /// Partitions the network in both directions.
    Partition(Partition),
    /// Drops datagrams from one group to another. The opposite direction stays open.
    PartitionOneway { from: Group, to: Group },
    /// Alternately isolates and reconnects nodes, with each phase lasting `period`. If `ingress` is
    /// set, only incoming datagrams are lost.
    FlipFlop {
        nodes: Group,
        #[serde(deserialize_with = "span")]
        period: Duration,
        #[serde(default)]
        ingress: bool,
    },
    /// Clogs the nodes' links one node at a time, then releases them in a different order.
    Swizzle {
        nodes: Group,
        #[serde(deserialize_with = "span")]
        step: Duration,
    },
    /// Powers off hosts, so that their peers get no answer at all. If the fault has a duration, the
    /// processes restart when it ends.
    PowerOff(Group),
    /// Kills processes, as SIGKILL would. The hosts stay up and close the processes' connections.
    /// If the fault has a duration, the processes restart when it ends.
    Kill(Group),
    /// Powers off hosts and starts new processes, immediately or when the fault ends. If
    /// `new_address` is set, the new processes get unused addresses. If `swap_addresses` is set,
    /// each takes the address of the next node in the group.
    Restart {
        nodes: Group,
        #[serde(default)]
        new_address: bool,
        #[serde(default)]
        swap_addresses: bool,
        clock: Option<i64>,
    },
    /// Stops processes gracefully, as SIGTERM would, one after another if `every` is not zero. If
    /// the fault has a duration, the processes restart when it ends.
    Terminate {
        nodes: Group,
        #[serde(default, deserialize_with = "span")]
        every: Duration,
    },
    /// Makes nodes leave and restart, one after another.
    RollingRestart {
        nodes: Group,
        #[serde(default, deserialize_with = "span")]
        every: Duration,
    },
    /// Makes nodes publish new tags containing `bytes` bytes of text. If `every` is not zero, the
    /// nodes publish one after another.
    Record {
        nodes: Group,
        bytes: usize,
        #[serde(default, deserialize_with = "span")]
        every: Duration,
    },
    /// Makes nodes broadcast a message, one after another if `every` is not zero.
    Message {
        nodes: Group,
        #[serde(default, deserialize_with = "span")]
        every: Duration,
    },
    /// Freezes whole processes. They continue when the fault ends.
    Freeze(Group),
    /// Pauses whole machines: their processes are frozen, and their kernels do not respond.
    Pause(Group),
    /// Makes processes stop reading from their sockets, while their timers keep running.
    Stall(Group),
    /// Sets the processing time of each datagram.
    Slow {
        nodes: Group,
        #[serde(deserialize_with = "span")]
        per_datagram: Duration,
    },
    /// Limits the number of datagrams that the sockets can hold.
    SmallBuffer { nodes: Group, datagrams: usize },
    /// Powers off hosts and starts differently named nodes at the same addresses.
    ReuseAddress(Group),
    /// Gives hosts new addresses while their processes keep running, as when a laptop joins another
    /// network.
    ChangeAddress(Group),
    /// For each node in the group, starts a second node with the same name.
    DuplicateName(Group),
    /// Makes the monotonic and wall clocks drift, and steps the wall clock by `step_seconds`.
    /// Running nodes notice the step at their next DNS lookup.
    Clock {
        nodes: Group,
        #[serde(default)]
        drift_ppm: i64,
        #[serde(default)]
        step_seconds: i64,
    },
    /// Changes the DNS answers for the seeds. `addresses` is the number of addresses in a partial
    /// answer, and defaults to 1.
    Dns { nodes: Group, answer: Answer, addresses: Option<usize> },
    /// Sends datagrams from an attacker who doesn't have the cluster key.
    Attack(Attack),
    /// Changes the interfaces of nodes in one subnet.
    Subnet { name: String, nodes: Group, change: SubnetChange },
}

/// An attacker that sends datagrams to a group.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Attack {
    /// The attacked nodes.
    pub nodes: Group,
    /// The kind of attack.
    pub kind: AttackKind,
    /// Datagrams per second to each node.
    pub rate: u32,
}

/// The kinds of attacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AttackKind {
    /// Hellos from a node with a different cookie.
    WrongKey,
    /// Hellos from a node with the same cookie but a different cluster name.
    ForeignCluster,
    /// Recorded datagrams with a flipped bit.
    Tamper,
    /// Recorded datagrams, unchanged.
    Replay,
    /// Recorded Hellos with the address of a victim as their source.
    Reflect,
    /// Random bytes.
    Flood,
    /// Forged ICMP port unreachable errors for the target's latest probe.
    Unreachable,
}

impl TimedFault {
    /// Returns the same fault with a later start.
    #[must_use]
    pub fn after(self, wait: Duration) -> Self {
        Self { at: self.at + wait, ..self }
    }

    /// Returns the same fault with this duration.
    #[must_use]
    pub fn lasting(self, lasts: Duration) -> Self {
        Self { lasts: Some(lasts), ..self }
    }
}

impl From<Fault> for TimedFault {
    /// Returns a fault that starts immediately and never ends.
    fn from(fault: Fault) -> Self {
        Self { at: Duration::ZERO, lasts: None, fault, again: None }
    }
}

/// Parses a table with optional timing keys and exactly one key that names the fault kind.
impl<'de> Deserialize<'de> for TimedFault {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Table)
    }
}

/// Parses all faults of a scenario. Unlike a plain `Vec`, it explains the mistake of `[fault]` in
/// single brackets.
pub(super) fn list_of_faults<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<TimedFault>, D::Error> {
    from.deserialize_seq(List)
}

struct List;

impl<'de> Visitor<'de> for List {
    type Value = Vec<TimedFault>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the heading [[fault]], in double brackets, above each fault")
    }

    fn visit_seq<S: SeqAccess<'de>>(self, list: S) -> Result<Self::Value, S::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list))
    }
}

struct Table;

#[derive(Deserialize)]
struct Span(#[serde(deserialize_with = "span")] Duration);

impl<'de> Visitor<'de> for Table {
    type Value = TimedFault;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table under the heading [[fault]]")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut table: M) -> Result<TimedFault, M::Error> {
        let mut at = Duration::ZERO;
        let mut lasts = None;
        let mut again = None;
        let mut fault = None;
        while let Some(key) = table.next_key::<String>()? {
            match key.as_str() {
                "at" => at = table.next_value::<Span>()?.0,
                "for" => lasts = Some(table.next_value::<Span>()?.0),
                "again" => again = Some(table.next_value()?),
                _ => {
                    if fault.replace(table.next_value_seed(Named(key))?).is_some() {
                        let problem = "a second fault: give each its own [[fault]]";
                        return Err(M::Error::custom(problem));
                    }
                }
            }
        }
        let Some(fault) = fault else {
            return Err(M::Error::custom(format!(
                "the fault has no kind. {}",
                hints::whole_fault()
            )));
        };
        Ok(TimedFault { at, lasts, fault, again })
    }
}

/// Deserializes the parameters of the fault kind with the given name. Doing this while the value is
/// being read makes errors point at the right line.
struct Named(String);

impl<'de> DeserializeSeed<'de> for Named {
    type Value = Fault;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Fault, D::Error> {
        let Self(name) = self;
        let value = toml::Value::deserialize(from)?;
        // serde would also take a list, as the fields of the table in their order.
        if hints::takes_table(&name) && !value.is_table() {
            return Err(Error::custom(hints::explain(&name, &value, "expected a table")));
        }
        let fault = toml::Table::from_iter([(name.clone(), value.clone())]);
        fault
            .try_into()
            .map_err(|error| Error::custom(hints::explain(&name, &value, error.message())))
    }
}

/// The properties common to every fault kind.
struct Parts<'a> {
    /// The key in a scenario file.
    key: &'static str,
    /// The text that precedes the node groups in the fault's description.
    description: &'static str,
    /// The node groups, in declaration order.
    groups: Vec<&'a Group>,
}

impl Fault {
    fn parts(&self) -> Parts<'_> {
        let (key, description, groups) = match self {
            Self::Link { from, to, .. } => ("link", "links", vec![from, to]),
            Self::Partition(Partition::Off(nodes)) => ("partition", "partition of", vec![nodes]),
            Self::PartitionOneway { from, to } => {
                ("partition_oneway", "one-way partition", vec![from, to])
            }
            Self::Partition(Partition::Between(one, other)) => {
                ("partition", "partition", vec![one, other])
            }
            Self::Partition(Partition::Sides(sides)) if sides.len() == 1 => {
                ("partition", "partition of", sides.iter().collect())
            }
            Self::Partition(Partition::Sides(sides) | Partition::Islands(sides)) => {
                ("partition", "partition into", sides.iter().collect())
            }
            Self::Partition(Partition::Bridge(nodes)) => {
                ("partition", "partition bridged by", vec![nodes])
            }
            Self::Partition(Partition::Majorities) => {
                ("partition", "partition into a ring of majorities", Vec::new())
            }
            Self::FlipFlop { nodes, ingress: true, .. } => {
                ("flip_flop", "ingress flapping:", vec![nodes])
            }
            Self::FlipFlop { nodes, .. } => ("flip_flop", "flapping:", vec![nodes]),
            Self::Swizzle { nodes, .. } => ("swizzle", "swizzled:", vec![nodes]),
            Self::PowerOff(nodes) => ("power_off", "power off", vec![nodes]),
            Self::Kill(nodes) => ("kill", "kill", vec![nodes]),
            Self::Restart { nodes, swap_addresses: true, .. } => {
                ("restart", "restart, addresses swapped:", vec![nodes])
            }
            Self::Restart { nodes, .. } => ("restart", "restart", vec![nodes]),
            Self::Terminate { nodes, .. } => ("terminate", "terminate", vec![nodes]),
            Self::RollingRestart { nodes, .. } => {
                ("rolling_restart", "rolling restart", vec![nodes])
            }
            Self::Record { nodes, .. } => ("record", "new tags:", vec![nodes]),
            Self::Message { nodes, .. } => ("message", "messages:", vec![nodes]),
            Self::Freeze(nodes) => ("freeze", "frozen:", vec![nodes]),
            Self::Pause(nodes) => ("pause", "paused:", vec![nodes]),
            Self::Stall(nodes) => ("stall", "stalled:", vec![nodes]),
            Self::Slow { nodes, .. } => ("slow", "slow:", vec![nodes]),
            Self::SmallBuffer { nodes, .. } => ("small_buffer", "small buffers:", vec![nodes]),
            Self::ReuseAddress(nodes) => ("reuse_address", "addresses reused:", vec![nodes]),
            Self::ChangeAddress(nodes) => ("change_address", "new addresses:", vec![nodes]),
            Self::DuplicateName(nodes) => ("duplicate_name", "duplicate names:", vec![nodes]),
            Self::Clock { nodes, .. } => ("clock", "wrong clocks:", vec![nodes]),
            Self::Dns { nodes, .. } => ("dns", "DNS", vec![nodes]),
            Self::Attack(Attack { nodes, .. }) => ("attack", "attack", vec![nodes]),
            Self::Subnet { nodes, .. } => ("subnet", "subnet", vec![nodes]),
        };
        Parts { key, description, groups }
    }

    /// Returns the key of the fault in a scenario file.
    pub fn key(&self) -> &'static str {
        self.parts().key
    }

    /// Returns the fault's node groups, in declaration order.
    pub(crate) fn groups(&self) -> Vec<&Group> {
        self.parts().groups
    }

    /// Returns whether one of the fault's groups includes `leader`.
    pub fn aims_at_leader(&self) -> bool {
        self.groups().iter().any(|group| group.has_leader())
    }

    /// Returns whether the fault blocks links entirely, rather than degrading them.
    pub(crate) const fn blocks_links(&self) -> bool {
        match self {
            Self::Partition(_)
            | Self::PartitionOneway { .. }
            | Self::FlipFlop { .. }
            | Self::Swizzle { .. } => true,
            Self::Link { link, .. } => link.clog || link.reject,
            _ => false,
        }
    }

    /// Formats a label for `what`, one of this fault's effects.
    pub(crate) fn doing(&self, what: &str) -> String {
        match self {
            Self::Link { from, to, both_ways: true, .. } => {
                format!("links between {from} and {to}: {what}")
            }
            Self::Link { from, to, .. } => format!("links from {from} to {to}: {what}"),
            _ => format!("{self}: {what}"),
        }
    }
}

/// Describes the fault in scenario file terms, for reports, traces and effect counts.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Parts { description, groups, .. } = self.parts();
        match self {
            Self::Link { link, .. } => f.write_str(&self.doing(&in_short(link))),
            Self::PartitionOneway { from, to } => write!(f, "{description} from {from} to {to}"),
            Self::Partition(Partition::Between(one, other)) => {
                write!(f, "{description} between {one} and {other}")
            }
            Self::Dns { nodes, answer, addresses: Some(addresses @ 2..) } => {
                write!(f, "{description} {}, addresses = {addresses}: {nodes}", name(answer))
            }
            Self::Dns { nodes, answer, .. } => write!(f, "{description} {}: {nodes}", name(answer)),
            Self::Attack(Attack { nodes, kind, .. }) => {
                write!(f, "{description} {}: {nodes}", name(kind))
            }
            Self::Subnet { name: subnet, nodes, change } => {
                write!(f, "{description} {subnet}, {}: {nodes}", name(change))
            }
            _ => {
                let groups: Vec<String> = groups.iter().map(|group| group.to_string()).collect();
                f.write_str(format!("{description} {}", groups.join(" | ")).trim_end())
            }
        }
    }
}

/// Summarizes a link's settings.
fn in_short(link: &Link) -> String {
    if link.clog {
        return "clogged".to_owned();
    }
    let settings: Vec<String> =
        link.given().into_iter().map(|(_, given)| given.description).collect();
    let rest = if settings.len() > MAX_LISTED_SETTINGS { ", …" } else { "" };
    settings[..settings.len().min(MAX_LISTED_SETTINGS)].join(", ") + rest
}

/// Returns an enum variant's name as spelled in scenario files.
fn name(value: impl Serialize) -> String {
    let value = toml::Value::try_from(value).expect("a name is a string");
    value.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::TimedFault;

    fn of(text: &str) -> String {
        let timed = TimedFault::try_from(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        timed.fault.to_string()
    }

    #[test]
    fn answers_and_attacks_use_file_terms() {
        for word in ["empty", "no_such_name", "timeout", "stale", "partial", "disjoint", "flapping"]
        {
            let told = of(&format!("dns = {{ nodes = 'half', answer = '{word}' }}"));
            assert_eq!(told, format!("DNS {word}: half"));
        }
        for word in
            ["wrong_key", "foreign_cluster", "tamper", "replay", "reflect", "flood", "unreachable"]
        {
            let told = of(&format!("attack = {{ nodes = 'all', kind = '{word}', rate = 9 }}"));
            assert_eq!(told, format!("attack {word}: all"));
        }
        let told = of("dns = { nodes = 'half', answer = 'partial', addresses = 3 }");
        assert_eq!(told, "DNS partial, addresses = 3: half");
    }

    #[test]
    fn link_label_lists_its_settings() {
        let told = |is: &str| of(&format!("link = {{ from = 'node[1]', to = 'rest', {is} }}"));
        for (is, how) in [
            ("clog = true, loss = 0.1", "clogged"),
            ("loss = 0.8", "loss 80 %"),
            ("latency = { min = '200ms', max = '400ms' }", "latency 200 ms to 400 ms"),
            ("latency = '1500ms'", "latency 1.5 s"),
            ("duplicate = 0.3, reorder = 0.25", "duplicate 30 %, reorder 25 %"),
            (
                "duplicate = 0.3, bandwidth = 2000, mtu = 200",
                "duplicate 30 %, bandwidth 2000 B/s, …",
            ),
            ("burst = { good = '1s', bad = '1s', loss = 0.5 }", "bursts of loss 50 %"),
            ("late_replay = { part = 0.002, after = '3s' }", "late_replay 0.2 %"),
        ] {
            assert_eq!(
                told(&format!("is = {{ {is} }}")),
                format!("links from node[1] to rest: {how}")
            );
            let both = format!("both_ways = true, is = {{ {is} }}");
            assert_eq!(told(&both), format!("links between node[1] and rest: {how}"));
        }
    }
}

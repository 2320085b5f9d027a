//! A scenario with its nodes and their settings.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use chisme_proto::{Config, ConfigError, Detector, LeaseTime, Service, Tags};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::expect::{AllowedEvent, Expect, Target};
use super::fault::{TimedFault, list_of_faults};
use super::group::Group;
use super::paper::PaperResult;
use super::subnet::Subnet;
use crate::conditions::{Network, span};

/// The faults of a cluster and the expected results.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The name, which is also the name of its file.
    #[serde(skip)]
    pub name: String,
    /// The purpose.
    #[serde(default)]
    pub why: String,
    /// The expected behaviour in words.
    #[serde(default)]
    pub expected: String,
    /// The source of comparable results: a paper with figure or table, or another program.
    #[serde(default)]
    pub source: String,
    /// The results of the paper that the scenario repeats.
    #[serde(default)]
    pub paper: Vec<PaperResult>,
    /// The nodes.
    #[serde(default)]
    pub nodes: Nodes,
    /// Settings of the nodes that differ from the production defaults.
    #[serde(default)]
    pub config: Tuning,
    /// Per-node settings. If several apply to the same node, the last one wins.
    #[serde(default, rename = "override")]
    pub overrides: Vec<Override>,
    /// The settings of the links while no fault changes them.
    #[serde(default)]
    pub network: Network,
    /// The subnets. Without any, each node has one address, which all others reach.
    #[serde(default, rename = "subnet")]
    pub subnets: Vec<Subnet>,
    /// The faults, sorted by time.
    #[serde(default, rename = "fault", deserialize_with = "list_of_faults")]
    pub faults: Vec<TimedFault>,
    /// The maximum time from the end of the last fault until all views are correct. Default: 60 s,
    /// or twice the longest detection timeout if that is longer.
    #[serde(default, deserialize_with = "span")]
    pub liveness: Option<Duration>,
    /// The length of the quiet phase after that, in which nothing may change.
    #[serde(default = "twenty_seconds", deserialize_with = "span")]
    pub quiet: Duration,
    /// The kinds of events that are allowed during the quiet phase.
    #[serde(default)]
    pub(crate) quiet_allows: Vec<AllowedEvent>,
    /// Further expectations of each run.
    #[serde(default)]
    pub expect: Expect,
    /// Expectations aggregated over all seeds.
    #[serde(default, rename = "target")]
    pub targets: Vec<Target>,
    /// Expectations that are missed because of a known defect. They are reported but do not fail
    /// the run. Possible values are keys of `[expect]` such as `detection.p99`, and `formed`,
    /// `converged`, `quiet`.
    #[serde(default)]
    pub known_misses: Vec<String>,
    /// Whether each fault and each network setting must have an effect. If one has none, the
    /// scenario is reported as wrong. False for random scenarios.
    #[serde(default = "yes")]
    pub all_faults_happen: bool,
    /// The random seeds to run if `--seeds` is not given.
    #[serde(default = "twenty_seeds", deserialize_with = "range")]
    pub seeds: RangeInclusive<u64>,
    /// Parameters with their values. The scenario runs for each combination. A key is the path of a
    /// setting.
    #[serde(default)]
    pub grid: BTreeMap<String, Vec<toml::Value>>,
    /// The ranges of random scenarios. If set, nodes, network and faults are generated from the
    /// seed of each run.
    pub swarm: Option<Ranges>,
    /// The raw TOML, from which `at` derives variants.
    #[serde(skip)]
    pub(crate) table: toml::Table,
}

const fn one_minute() -> Duration {
    Duration::from_secs(60)
}

const fn twenty_seconds() -> Duration {
    Duration::from_secs(20)
}

const fn yes() -> bool {
    true
}

const fn twenty_seeds() -> RangeInclusive<u64> {
    1..=20
}

impl Scenario {
    /// Returns how long the guarantees allow a view to be wrong, with this scenario's settings.
    pub(crate) fn guaranteed_convergence(&self) -> Duration {
        let longest = self.tunings().map(Tuning::longest_timeout).max();
        one_minute().max(longest.unwrap_or_default() * 2)
    }

    /// Returns whether the file has neither `[expect]` nor `[[target]]`. A cluster that does not
    /// become quiet is then a result, and does not fail the run.
    pub fn is_question(&self) -> bool {
        !self.table.contains_key("expect") && self.targets.is_empty() && self.swarm.is_none()
    }

    /// Returns the scenario with an empty `[expect]` if it has none, so that all checks apply.
    #[must_use]
    pub fn with_all_checks(mut self) -> Self {
        self.table.entry("expect").or_insert_with(|| toml::Table::new().into());
        self
    }

    /// Returns whether any node is a candidate for the job.
    pub fn has_job(&self) -> bool {
        self.tunings().any(|tuning| tuning.max_candidates.is_some())
    }

    /// Returns whether any node runs an instance of the service.
    pub fn has_service(&self) -> bool {
        self.tunings().any(|tuning| tuning.service == Some(true))
    }

    /// Returns how long a run waits for a leader, before the faults and after them. Old votes and
    /// new voters can each delay an election by one lease.
    pub(crate) fn election_timeout(&self) -> Duration {
        let longest = self.tunings().filter_map(|tuning| tuning.lease).max();
        longest.unwrap_or_default().max(LeaseTime::DEFAULT.length()) * 4
    }

    /// Returns the shared settings, and those of each override.
    pub(super) fn tunings(&self) -> impl Iterator<Item = &Tuning> {
        self.overrides.iter().map(|one| &one.config).chain([&self.config])
    }

    /// Returns [`liveness`](Self::liveness), or its default.
    pub(crate) fn convergence_timeout(&self) -> Duration {
        self.liveness.unwrap_or_else(|| self.guaranteed_convergence())
    }
}

/// The maximum number of seeds in a file.
const MAX_SEEDS: u64 = 1_000_000;

/// Parses an inclusive range such as `1..50`, or a single number.
fn range<'de, D: Deserializer<'de>, T: TryFrom<u64>>(
    from: D,
) -> Result<RangeInclusive<T>, D::Error> {
    let text = String::deserialize(from)
        .map_err(|_| D::Error::custom("expected a range as a string, such as \"1..50\""))?;
    let (first, last) = text.split_once("..").unwrap_or((&text, &text));
    let last = last.trim_prefix('=');
    let (Ok(first), Ok(last)) = (first.parse::<u64>(), last.parse::<u64>()) else {
        return Err(D::Error::custom(format!("{text:?} is not a range such as \"1..50\"")));
    };
    if last.saturating_sub(first) >= MAX_SEEDS {
        return Err(D::Error::custom(format!(
            "{text:?} is more than {MAX_SEEDS} seeds: use fewer, and run the rest with --seeds"
        )));
    }
    match (T::try_from(first), T::try_from(last)) {
        (Ok(from), Ok(to)) if first <= last => Ok(from..=to),
        _ => Err(D::Error::custom(format!("{text:?} is an empty range"))),
    }
}

/// The ranges of random scenarios.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Ranges {
    /// The number of nodes.
    #[serde(deserialize_with = "range")]
    pub nodes: RangeInclusive<usize>,
    /// The number of faults.
    #[serde(deserialize_with = "range")]
    pub faults: RangeInclusive<usize>,
    /// The latest start of a fault after the views are complete.
    #[serde(deserialize_with = "span")]
    pub begin_within: Duration,
    /// The maximum duration of a fault. Some kinds last longer because they would otherwise have no
    /// effect.
    #[serde(deserialize_with = "span")]
    pub last_at_most: Duration,
}

impl Default for Ranges {
    /// Returns ranges within which a correct implementation passes every check. Small clusters
    /// expose the most bugs, because every fault affects every node.
    fn default() -> Self {
        Self {
            nodes: 2..=20,
            faults: 1..=6,
            begin_within: Duration::from_secs(40),
            last_at_most: Duration::from_secs(45),
        }
    }
}

/// The nodes and how they start.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table, such as nodes = { count = 5 }")]
pub struct Nodes {
    /// The number of nodes. They are labelled n0, n1 and so on.
    pub count: usize,
    /// Node `i` is in zone `zones[i % zones.len()]`. A file can also give the size of each zone,
    /// and this list then has one entry for each node.
    #[serde(deserialize_with = "names_or_sizes")]
    pub zones: Vec<String>,
    /// The time over which the starts are evenly distributed.
    #[serde(deserialize_with = "span")]
    pub spread: Duration,
    /// Whether all nodes start at once and already know each other.
    pub acquainted: bool,
    /// The seed nodes.
    pub seeds: Group,
    /// Whether DNS returns one virtual address, which leads to a random seed node for each flow.
    pub virtual_seed: bool,
    /// The time within which all views must be complete. The times of faults count from that
    /// moment. With zero they count from the last start.
    #[serde(deserialize_with = "span")]
    pub formed_within: Duration,
    /// How long the formed cluster runs before the fault schedule starts.
    #[serde(deserialize_with = "span")]
    pub age: Duration,
    /// How many further members join and depart before `age` begins.
    pub former_members: usize,
}

impl Default for Nodes {
    fn default() -> Self {
        Self {
            count: 0,
            zones: Vec::new(),
            spread: Duration::ZERO,
            acquainted: false,
            seeds: Group::node(0),
            virtual_seed: false,
            formed_within: one_minute(),
            age: Duration::ZERO,
            former_members: 0,
        }
    }
}

/// The maximum number of nodes.
pub(super) const MAX_NODES: usize = 20_000;

/// Parses a list of zones, or a table with the number of nodes in each zone.
fn names_or_sizes<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(
        untagged,
        expecting = r#"expected zones such as ["eu", "us"], or their sizes, such as { eu = 6, us = 3 }"#
    )]
    enum Zones {
        Names(Vec<String>),
        Sizes(BTreeMap<String, usize>),
    }

    let sizes = match Zones::deserialize(from)? {
        Zones::Names(names) => return Ok(names),
        Zones::Sizes(sizes) => sizes,
    };
    let mut zones = Vec::new();
    for (zone, size) in sizes {
        if size == 0 || size > MAX_NODES - zones.len() {
            return Err(D::Error::custom(format!(
                "zone {zone:?} has {size} nodes; each zone needs one, and all together may have {MAX_NODES}"
            )));
        }
        zones.extend(std::iter::repeat_n(zone, size));
    }
    Ok(zones)
}

/// Settings that apply only to some nodes.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Override {
    /// The nodes.
    pub nodes: Group,
    /// Their settings. Unset values fall back to the scenario's `config`.
    pub config: Tuning,
}

/// The filler characters for generated tags. Nodes start with the first, and updates alternate
/// between the two.
const LETTERS: [char; 2] = ['x', 'y'];

/// Returns tags that hold `bytes` bytes of filler text, using a different letter from the one in
/// `before`.
pub(crate) fn other_tags(before: &Tags, bytes: usize) -> Tags {
    let [first, second] = LETTERS;
    let has_first = before.iter().any(|(_, text)| text.starts_with(first));
    tags_of(bytes, if has_first { second } else { first })
}

/// Returns a single tag whose value is `letter` repeated `bytes` times, or no tags if `bytes` is
/// zero.
fn tags_of(bytes: usize, letter: char) -> Tags {
    if bytes == 0 {
        return Tags::default();
    }
    [("text-0", letter.to_string().repeat(bytes))].into()
}

/// Defines [`Tuning`] from `name: Type => path` entries, where `path` is the `Config` field to set.
macro_rules! tuning {
    ($($(#[$attribute:meta])* $name:ident: $type:ty => $($place:ident).+,)*) => {
        /// Settings of the production node. Unset ones keep their defaults.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct Tuning {
            /// The time within which a dead host is declared down. See [`Detector::new`].
            #[serde(deserialize_with = "span")]
            pub down_after: Option<Duration>,
            /// How long a process may be frozen while its host answers. See [`Detector::new`].
            #[serde(deserialize_with = "span")]
            pub max_freeze: Option<Duration>,
            /// The size of the tags that each node publishes at startup, in bytes of text, 0 to
            /// 65,000.
            pub record_bytes: Option<usize>,
            /// Enters the node in a leader election with at most this many candidates, 1 to 256.
            pub max_candidates: Option<usize>,
            /// The lease with which a candidate takes part in the election, 1 s to 60 s.
            #[serde(deserialize_with = "span")]
            pub lease: Option<Duration>,
            /// Whether the node runs an instance of the scenario's service.
            pub service: Option<bool>,
            /// Whether the node's lookups prefer the instances in its own zone.
            pub prefer_zone: Option<bool>,
            $($(#[$attribute])* pub $name: Option<$type>,)*
        }

        impl Tuning {
            /// Returns these settings, with unset fields taken from `base`.
            pub(crate) fn or(&self, base: &Self) -> Self {
                Self {
                    down_after: self.down_after.or(base.down_after),
                    max_freeze: self.max_freeze.or(base.max_freeze),
                    record_bytes: self.record_bytes.or(base.record_bytes),
                    max_candidates: self.max_candidates.or(base.max_candidates),
                    lease: self.lease.or(base.lease),
                    service: self.service.or(base.service),
                    prefer_zone: self.prefer_zone.or(base.prefer_zone),
                    $($name: self.$name.or(base.$name),)*
                }
            }

            /// Applies the settings to `config` and validates the result.
            pub(crate) fn apply(&self, config: &mut Config) -> Result<(), ConfigError> {
                let down_after = self.down_after.unwrap_or(Detector::DEFAULT_DOWN_AFTER);
                config.detector = Detector::new(down_after, self.max_freeze)?;
                $(if let Some(value) = self.$name {
                    config.$($place).+ = value;
                })*
                if let Some(bytes) = self.record_bytes {
                    config.record.tags = tags_of(bytes, LETTERS[0]);
                }
                if self.service == Some(true) {
                    config.record = config.record.clone().with_service(Service::new("web", 80));
                }
                config.validate()
            }
        }
    };
}

tuning! {
    /// See [`Detector::probe_period`].
    #[serde(deserialize_with = "span")]
    probe_period: Duration => detector.probe_period,
    /// See [`Detector::probe_timeout`].
    #[serde(deserialize_with = "span")]
    probe_timeout: Duration => detector.probe_timeout,
    /// See [`Detector::indirect_probes`].
    indirect_probes: u8 => detector.indirect_probes,
    /// See [`Detector::suspicion_timeout`].
    #[serde(deserialize_with = "span")]
    suspicion_timeout: Duration => detector.suspicion_timeout,
    /// See [`Detector::suspect_probe_interval`].
    #[serde(deserialize_with = "span")]
    suspect_probe_interval: Duration => detector.suspect_probe_interval,
    /// See [`Detector::busy_timeout`].
    #[serde(deserialize_with = "span")]
    busy_timeout: Duration => detector.busy_timeout,
    /// See [`Config::forget_after`].
    #[serde(deserialize_with = "span")]
    forget_after: Duration => forget_after,
    /// See [`Config::max_members`].
    max_members: usize => max_members,
    /// See [`Config::lifelines`].
    lifelines: bool => lifelines,
    /// The initial interval at which a node without peers resolves its seeds.
    #[serde(deserialize_with = "span")]
    seeds_alone_min: Duration => seeds.alone_min,
    /// The longest interval at which a node without peers resolves its seeds.
    #[serde(deserialize_with = "span")]
    seeds_alone_max: Duration => seeds.alone_max,
    /// The interval at which a node with peers resolves its seeds.
    #[serde(deserialize_with = "span")]
    seeds_in_company: Duration => seeds.in_company,
}

impl Tuning {
    /// Returns how long a node with these settings may freeze: `max_freeze` if it is set, and
    /// otherwise its default or any longer timeout.
    pub(crate) fn tolerated_freeze(&self) -> Duration {
        self.max_freeze.unwrap_or(Detector::default().busy_timeout.max(self.longest_timeout()))
    }

    /// Returns the longest detection timeout that is set, or zero.
    fn longest_timeout(&self) -> Duration {
        let timeouts =
            [self.down_after, self.max_freeze, self.suspicion_timeout, self.busy_timeout];
        timeouts.into_iter().flatten().max().unwrap_or_default()
    }
}

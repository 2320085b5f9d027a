//! A node that has outlived many members holds no more than it did before them.
//!
//! The sizes come from the `Debug` output of the node's state. So a new map or count is checked
//! without being listed here, and it is the exceptions that need an entry.

use std::collections::BTreeMap;

use super::network::setup::{START, millis, secs};
use super::network::{Firewall, Network};
use crate::{
    CandidacyCommand, CandidacyId, Command, Goal, LeaseTime, Node, NodeName, QuorumMode,
    RecordEdit, RequestId, Service, Session,
};

/// The nodes that stay.
const VETERANS: [u8; 3] = [1, 2, 3];

/// The nodes that come and go, under a new name in each round.
const PODS: [u8; 6] = [11, 12, 13, 14, 15, 16];

/// The node that claims the name of a running pod.
const TWIN: u8 = 20;

const JOB: CandidacyId = CandidacyId(1);
const KEYS: CandidacyId = CandidacyId(2);

/// The fields that need not return to their earlier size, by the end of their path.
const EXCEPTIONS: &[&str] = &[
    // Serial numbers, high-water marks, and other numbers that count no entries.
    "timers.count",
    "lifelines.last",
    "progress.version",
    "published.version",
    "members.tombstone_clock",
    "members.peak",
    "windows.most_live",
    "mtu.lost_pages",
    "reconnect.sweep_budget",
    "all.level",
    "budget.level",
    ".tidy_at",
    // Caches that evict only as they fill up. They have limits, which the simulator checks.
    "pages.sources",
    "unvalidated.sources",
    "budget.sources",
    "sent.sources",
    "conflicts.reported.last",
    "followed_up.last",
    "hints.recent",
    "paths.searches",
    "paths.searches.datagrams",
    "pubsub.streams.all",
    "reconnect.pending",
    // The latest datagrams, for replay protection.
    "window.seen",
    "tags.old",
    "tags.young",
];

/// The fields that are only cleaned up when they are next used. After five rounds, they may hold
/// three times as much as after the first.
const CLEANED_ON_USE: &[&str] = &[
    "members.entries",
    "members.free",
    "paths.probes",
    "log.arrivals",
    "log.bytes",
    "log.contents",
];

/// The size of each field, by its path, such as `members.tombstones`.
type Sizes = BTreeMap<String, u128>;

/// Returns the length of each collection in a node, and the value of each integer outside of them.
///
/// ```text
/// members: Members {
///     up: 2,                  members.up = 2
///     checkpoints: {
///         Index(
///             5,
///         ): 7,               members.checkpoints = 1
///     },
/// }
/// ```
fn sizes(node: &Node) -> Sizes {
    let Node { members, components, timers, local, outputs, .. } = node;
    let state = format!(
        "members: {members:#?}\ntimers: {timers:#?}\nlocal: {local:#?}\noutputs: {outputs:#?}\n\
         {components:#?}"
    );
    let mut sizes = Sizes::new();
    let mut parents: Vec<&str> = Vec::new();
    for line in state.lines() {
        let text = line.trim_start();
        parents.truncate((line.len() - text.len()) / 4);
        if text.starts_with([')', ']', '}']) {
            // The line that ends a map's key also begins its value.
            parents.push("");
            continue;
        }
        if parents.last().is_some_and(|parent| opens_collection(parent)) {
            *sizes.entry(path(&parents)).or_default() += 1;
        }
        let is_in_collection = parents.iter().any(|parent| opens_collection(parent));
        parents.push(text);
        if let Some((_, value)) = text.split_once(": ")
            && let Ok(number) = value.trim_end_matches(',').parse()
            && !is_in_collection
        {
            sizes.insert(path(&parents), number);
        }
    }
    sizes
}

/// Returns whether a line begins a list, a map or a set. A struct has its name before the brace.
fn opens_collection(line: &str) -> bool {
    line.ends_with('[') || line.ends_with(": {") || line == "{"
}

fn path(lines: &[&str]) -> String {
    let mut fields = Vec::new();
    for line in lines {
        if let Some((field, _)) = line.split_once(": ")
            && field.chars().all(|letter| letter.is_ascii_lowercase() || letter == '_')
        {
            fields.push(field);
        }
    }
    fields.join(".")
}

fn is_among(endings: &[&str], path: &str) -> bool {
    endings.iter().any(|ending| path.ends_with(ending))
}

fn start(net: &mut Network, n: u8, name: &str) {
    let session = Session::new(START + net.now.as_nanos() / 1_000_000, n.into());
    net.start_with(n, |setup| {
        setup.identity.name = NodeName::parse(name).expect("the name is valid");
        setup.identity.session = session;
        setup.config.forget_after = secs(90);
        // Node 1 drops a record before it forgets the member, and the others drop both together.
        setup.config.record_retention = secs(if n == 1 { 30 } else { 3_600 });
    });
    if n != 1 {
        net.connect(n, 1);
    }
    let edit = RecordEdit::Register(Service::new("web", 80));
    net.command(n, Command::EditRecord { request: RequestId(1), edit });
    let keys = Goal::OwnKeys { service: "web".into(), instance: "web".into(), hash_seed: 1 };
    for (id, goal) in [(JOB, Goal::Lead("job".into())), (KEYS, keys)] {
        let begin = CandidacyCommand::Begin {
            goal,
            mode: QuorumMode::MajorityOf(5),
            lease: LeaseTime::DEFAULT,
        };
        net.command(n, Command::Candidacy(id, begin));
    }
}

/// Runs the network while each node keeps campaigning, as its application would.
fn campaign_for(net: &mut Network, seconds: u64) {
    let mut running: Vec<u8> = net.nodes().map(|(n, _)| n).collect();
    running.retain(|&n| !net.is_paused(n));
    for _ in 0..seconds {
        for &n in &running {
            for id in [JOB, KEYS] {
                net.command(n, Command::Candidacy(id, CandidacyCommand::Campaign));
            }
        }
        net.run_for(secs(1));
    }
}

/// Publishes a record and a message that each take several datagrams.
fn publish(net: &mut Network, n: u8) {
    let text = net.now.as_nanos().to_string().repeat(300);
    let edit = RecordEdit::SetTags([("offsets".to_owned(), text.clone())].into());
    net.command(n, Command::EditRecord { request: RequestId(2), edit });
    let request = RequestId(net.now.as_nanos());
    net.command(n, Command::Publish { request, topic: "orders".into(), data: text.into() });
}

/// Lets the pods join, use each feature on a faulty network, and end in different ways.
fn churn(net: &mut Network, round: u8) {
    for n in PODS {
        start(net, n, &format!("pod{n}-{round}@host"));
    }
    campaign_for(net, 5);
    let [leaving, crashing, hanging, restarting, unreachable, vanishing] = PODS;
    net.block(1, unreachable, Firewall::Drops);
    net.lose_every(7);
    for n in PODS {
        publish(net, n);
    }
    start(net, TWIN, &format!("pod{leaving}-{round}@host"));
    campaign_for(net, 20);
    net.kill(TWIN);
    start(net, restarting, &format!("pod{restarting}-{round}@host"));
    campaign_for(net, 3);

    for n in PODS {
        publish(net, n);
    }
    net.command(leaving, Command::Leave);
    net.command(vanishing, Command::Leave);
    net.kill(vanishing);
    net.run_for(millis(3));
    net.kill(crashing);
    net.pause(hanging);
    let request = RequestId(net.now.as_nanos());
    net.command(1, Command::Ping { request, name: net.node(hanging).name().clone() });
    net.connect(2, hanging);
    net.partition(&[restarting, unreachable]);
    campaign_for(net, 20);
    for n in PODS {
        net.kill(n);
    }
    net.heal();
}

/// Waits until all departed members are forgotten. Returns the sizes of all veterans together.
fn sizes_at_rest(net: &mut Network) -> Sizes {
    net.run_for(secs(270));
    campaign_for(net, 30);
    let mut total = Sizes::new();
    for n in VETERANS {
        assert_eq!(net.node(n).status().tombstones, 0);
        for (path, size) in sizes(net.node(n)) {
            *total.entry(path).or_default() += size;
        }
    }
    total
}

#[test]
fn all_tables_and_counts_return_to_their_size_after_churn() {
    let net = &mut Network::default();
    net.latency = millis(1);
    net.carries_tcp = true;
    net.sends_icmp = true;
    for n in VETERANS {
        start(net, n, &format!("n{n}@host"));
    }
    let before = sizes_at_rest(net);
    assert_eq!((before["lifelines.watched"], before["members.up"]), (6, 6), "the sizes are read");
    churn(net, 0);
    let after_first = sizes_at_rest(net);
    for round in 1..5 {
        churn(net, round);
        net.run_for(secs(150));
    }
    let mut grown = Vec::new();
    for (path, size) in sizes_at_rest(net) {
        let limit = if is_among(CLEANED_ON_USE, &path) {
            3 * after_first.get(&path).unwrap_or(&1)
        } else {
            *before.get(&path).unwrap_or(&0)
        };
        if size > limit && !is_among(EXCEPTIONS, &path) {
            grown.push(format!("{path} is {size}, expected at most {limit}"));
        }
    }
    assert!(grown.is_empty(), "{grown:#?}");
}

//! Every fault that a scenario file supports can also be injected from a test, alone or in
//! combination.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use chisme_sim::scenario::{Burst, Fault, Group, LateReplay, Latency, Link, TimedFault};
use chisme_sim::{SimCluster, millis, secs};

use crate::engine::scenario_reference::accepted;

/// Examples of every fault kind, in scenario file syntax. Faults in the same entry start together.
const EACH: [&[&str]; 43] = [
    &["link = { from = 'node[0]', to = 'rest', both_ways = true, is = { loss = 0.5 } }"],
    &[
        "link = { from = 'all', to = 'all', is = { duplicate = 0.3, reorder = 0.3, corrupt = 0.1 } }",
    ],
    &["link = { from = 'half', to = 'rest', is = { bandwidth = 2000, mtu = 200 } }"],
    &[
        "link = { from = 'half', to = 'rest', is = { truncate = 0.2, late_replay = { part = 0.2, after = '3s' } } }",
    ],
    &[
        "link = { from = 'all', to = 'all', is = { latency = { usual = '1ms', rare = '80ms', percent = 20 } } }",
    ],
    &["link = { from = 'node[2]', to = 'rest', is = { clog = true } }"],
    &["partition = { off = 'third' }"],
    &["partition_oneway = { from = 'half', to = 'rest' }"],
    &["partition = { islands = ['zone:a', 'zone:b'] }"],
    &["partition = { bridge = 'node[4]' }"],
    &["partition = { majorities = true }"],
    &["flip_flop = { nodes = 'node[3]', period = '2s', ingress = true }"],
    &["swizzle = { nodes = 'random(3)', step = '1s' }"],
    &["power_off = 'random(2)'"],
    &["restart = { nodes = 'node[1]', new_address = true, clock = -5 }"],
    &["restart = { nodes = 'node[1..4]', swap_addresses = true }"],
    &["record = { nodes = 'all', bytes = 3000 }"],
    &["record = { nodes = 'half', bytes = 1, every = '1s' }"],
    &["message = { nodes = 'all', every = '100ms' }"],
    &["terminate = { nodes = 'node[5]' }"],
    &["rolling_restart = { nodes = 'first(3)', every = '4s' }"],
    &["freeze = 'node[6]'"],
    &["stall = 'node[6]'", "small_buffer = { nodes = 'node[6]', datagrams = 2 }"],
    &["slow = { nodes = 'node[6]', per_datagram = '200ms' }"],
    &["reuse_address = 'node[7]'"],
    &["duplicate_name = 'node[7]'"],
    &["clock = { nodes = 'half', drift_ppm = 300, step_seconds = 2 }"],
    &["dns = { nodes = 'all', answer = 'empty' }"],
    &["dns = { nodes = 'half', answer = 'no_such_name' }"],
    &["dns = { nodes = 'half', answer = 'timeout' }"],
    &["dns = { nodes = 'all', answer = 'flapping' }"],
    &["attack = { nodes = 'all', kind = 'flood', rate = 50 }"],
    &["attack = { nodes = 'all', kind = 'replay', rate = 50 }"],
    &["attack = { nodes = 'node[0]', kind = 'wrong_key', rate = 20 }"],
    &["attack = { nodes = 'half', kind = 'unreachable', rate = 20 }"],
    &["attack = { nodes = 'all', kind = 'tamper', rate = 20 }"],
    &["attack = { nodes = 'all', kind = 'foreign_cluster', rate = 20 }"],
    // Restart a node so that it sends a Hello for the attacker to reflect.
    &["attack = { nodes = 'all', kind = 'reflect', rate = 20 }", "restart = { nodes = 'node[1]' }"],
    &["pause = 'node[6]'"],
    &["kill = 'random(2)'"],
    &["partition = { between = ['node[1]', 'node[2..5]'] }"],
    &["partition = [['n0', 'n1'], ['n2']]"],
    &["change_address = 'node[1..5]'"],
];

fn eight(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::builder().nodes(8).rng_seed(seed).formed();
    cluster.zones(&["a", "b"]);
    cluster
}

fn frozen(node: usize) -> Fault {
    Fault::Freeze(Group::node(node))
}

#[test]
#[ignore = "slow: a long simulation"]
fn each_fault_has_an_effect_and_ends() {
    let mut kinds = BTreeSet::new();
    for (number, texts) in EACH.iter().enumerate() {
        let mut cluster = eight(number as u64);
        let begin = |text: &&str| {
            let timed =
                TimedFault::try_from(*text).unwrap_or_else(|error| panic!("{text}: {error}"));
            kinds.insert(timed.fault.key().to_owned());
            cluster.begin_fault(timed)
        };
        let ids: Vec<_> = texts.iter().map(begin).collect();
        // Run long enough for each node to query DNS.
        cluster.run_for(secs(100));
        for id in ids {
            assert!(cluster.end_fault(id) > 0, "{texts:?} did nothing");
        }
        cluster.expect_complete_within(secs(60));
    }
    // `EACH` need not cover `at`, `for` and `again`, which only schedule a fault, or `subnet`,
    // which needs a scenario with subnets.
    kinds.extend(["at", "for", "again", "subnet"].map(str::to_owned));
    assert_eq!(kinds, accepted("fault"), "`EACH` has all faults of scenario files");
}

#[test]
fn faults_start_and_end_on_schedule() {
    let mut cluster = eight(1);
    cluster.begin_fault(TimedFault::from(frozen(3)).after(secs(2)).lasting(secs(20)));
    cluster.begin_fault("at = '1s'\nfor = '20s'\npartition = { off = 'node[0..2]' }");
    let views = |cluster: &SimCluster| [4, 0].map(|n| cluster.view_of(&format!("n{n}")).len());
    cluster.run_for(millis(900));
    assert_eq!(views(&cluster), [8, 8]);
    cluster.run_for(secs(18));
    assert_eq!(views(&cluster), [5, 2], "n3 is frozen, n0 and n1 are cut off");
    cluster.expect_complete_within(secs(30));
}

#[test]
fn restarted_hosts_exchange_their_addresses() {
    let mut cluster = eight(1);
    let of = |cluster: &SimCluster, labels: [&str; 3]| labels.map(|label| cluster.address(label));
    let before = of(&cluster, ["n1", "n2", "n3"]);
    cluster.begin_fault("for = '5s'\nrestart = { nodes = 'node[1..4]', swap_addresses = true }");
    cluster.run_for(secs(4));
    assert!(!cluster.is_running("n2"), "the hosts are off for five seconds");
    cluster.run_for(secs(2));
    assert_eq!(of(&cluster, ["n3", "n1", "n2"]), before);
    cluster.expect_complete_within(secs(10));
    cluster.assert_never_down(&["n0", "n4"]);
}

#[test]
fn fault_ended_early_never_starts() {
    let mut cluster = eight(2);
    let later = cluster.begin_fault(TimedFault::from(frozen(3)).after(secs(2)));
    let now = cluster.begin_fault(frozen(4));
    cluster.run_for(secs(1));
    assert_eq!([cluster.end_fault(later), cluster.end_fault(now)], [0, 1]);
    cluster.freeze("n4");
    assert_eq!(
        cluster.end_fault(now),
        1,
        "the fault does not thaw a node that the test has frozen"
    );
    cluster.run_for(secs(20));
    let view = cluster.view_of("n0");
    assert!(view.contains("n3") && !view.contains("n4"), "{view:?}");
}

#[test]
fn fault_undoes_only_its_own_effects() {
    let mut cluster = eight(3);
    cluster.power_off("n4");
    cluster.freeze("n5");
    let crash = cluster.begin_fault("power_off = 'node[4]'");
    let freeze = cluster.begin_fault("freeze = 'node[4..6]'");
    assert_eq!([cluster.end_fault(crash), cluster.end_fault(freeze)], [0, 1]);
    assert!(!cluster.is_running("n4"));
    cluster.run_for(secs(20));
    assert!(!cluster.view_of("n0").contains("n5"), "the test has frozen n5");
    cluster.thaw("n5");
}

#[test]
fn overlapping_faults_end_independently() {
    let fault = "slow = { nodes = 'node[1]', per_datagram = '2s' }";
    for other in [fault, "slow = { nodes = 'node[0..3]', per_datagram = '3s' }"] {
        let mut cluster = eight(4);
        let faults = [other, fault].map(|fault| cluster.begin_fault(fault));
        cluster.run_for(secs(30));
        assert!(!cluster.view_of("n7").contains("n1"), "{other}");
        cluster.end_fault(faults[0]);
        let since = cluster.now();
        cluster.run_for(secs(90));
        // n1 may be up at this moment, so also accept a recent `Down` event. A slow node flaps: it
        // gets little traffic while it is down, catches up, rejoins and falls behind again.
        let is_down = !cluster.view_of("n7").contains("n1");
        assert!(is_down || cluster.count("down n1", since) > 0, "the second fault continues");
        cluster.end_fault(faults[1]);
        cluster.expect_complete_within(secs(60));
    }
}

#[test]
fn fault_end_ignores_a_restarted_process() {
    let mut cluster = eight(5);
    let freeze = cluster.begin_fault("freeze = 'node[1]'");
    cluster.restart("n1");
    cluster.expect_complete_within(secs(20));
    cluster.freeze("n1");
    cluster.end_fault(freeze);
    cluster.run_for(secs(15));
    assert!(!cluster.view_of("n0").contains("n1"), "the test has frozen the new process");
}

#[test]
fn slow_process_recovers_when_fault_ends() {
    let mut cluster = eight(6);
    let slow = cluster.begin_fault("slow = { nodes = 'node[2]', per_datagram = '60s' }");
    cluster.run_for(secs(5));
    cluster.end_fault(slow);
    let begun = cluster.now();
    cluster.run_for(secs(20));
    cluster.assert_complete();
    assert_eq!(cluster.count("down n2", begun), 0);
}

#[test]
fn attack_sends_at_its_configured_rate() {
    for rate in [1, 15, 40] {
        let mut cluster = eight(7);
        let attack = format!("attack = {{ nodes = 'node[1]', kind = 'flood', rate = {rate} }}");
        let attack = cluster.begin_fault(attack.as_str());
        cluster.run_for(millis(19_950));
        assert_eq!(cluster.end_fault(attack), 20 * rate);
    }
}

#[test]
fn unanswered_dns_lookup_times_out() {
    // Returns how long n1 takes to join after a DNS fault with the given `answer` has ended.
    let joined = |answer: &str| {
        let mut cluster = SimCluster::new(8);
        cluster.start("n0");
        cluster.setup("n1");
        let lie = format!("dns = {{ nodes = 'node[1]', answer = '{answer}' }}");
        let lie = cluster.begin_fault(lie.as_str());
        cluster.run_for(millis(1));
        cluster.start("n1");
        cluster.run_for(millis(4_500));
        cluster.end_fault(lie);
        cluster.expect_complete_within(secs(10))
    };
    let (silent, no_such_name) = (joined("timeout"), joined("no_such_name"));
    assert!(
        silent < no_such_name,
        "{silent:?} with the first lookup still pending, and {no_such_name:?}"
    );
}

#[test]
fn runs_with_faults_are_deterministic() {
    let digest = |seed| {
        let mut cluster = eight(seed);
        cluster.begin_fault("for = '10s'\nswizzle = { nodes = 'random(4)', step = '500ms' }");
        cluster.begin_fault("for = '10s'\nattack = { nodes = 'all', kind = 'tamper', rate = 50 }");
        cluster.run_for(secs(20));
        cluster.digest()
    };
    assert_eq!(digest(5), digest(5));
    assert_ne!(digest(5), digest(6));
}

#[test]
fn invalid_fault_error_names_the_key() {
    for (text, names) in [
        ("freze = 'node[1]'", "freze"),
        ("freeze = 'node1'", "\"node1\""),
        ("at = '1s'", "has no kind"),
        ("freeze = 'node[9]'", "frozen: node[9]: \"node[9]\" names n9, but the nodes are n0 to n7"),
        ("power_off = 'random(99)'", "selects 99 of 8 nodes; from 1 to 8 are allowed"),
        ("power_off = 'node[1]+node[77]'", "names n77"),
        ("power_off = 'node[1]+zone:typo'", "names zone \"typo\"; nodes.zones has a, b"),
        (
            "link = { from = 'node[1]', to = 'node[8]', is = { loss = 0.5 } }",
            "links from node[1] to node[8]: loss 50 %: \"node[8]\" names n8",
        ),
        (
            "partition_oneway = { from = 'all', to = 'rest' }",
            "one-way partition from all to rest: \"rest\" names none of 8 nodes",
        ),
        ("partition_oneway = { from = 'rest', to = 'first(8)' }", "\"rest\" names none of 8 nodes"),
        ("partition = { islands = ['half', 'node[4..8]', 'rest'] }", "\"rest\" names none of 8"),
        (
            "at = '1s'\nclock = { nodes = 'all', drift_ppm = 9_000_000 }",
            "line 2, clock.drift_ppm: is 9000000; expected a value from",
        ),
        (
            "for = '6s'\nswizzle = { nodes = 'half', step = '1s' }",
            "swizzled: half: takes 7s until the last node is done, but would end after 6s",
        ),
        (
            "partition_oneway = { from = 'node[1]', to = 'node[1]' }",
            "one-way partition from node[1] to node[1]: does nothing: \"node[1]\" and \"node[1]\" are the same",
        ),
        ("for = '1s'\nagain = { times = 2, pause = '1s' }\nfreeze = 'all'", "again"),
    ] {
        let test = AssertUnwindSafe(|| eight(1).begin_fault(text));
        let payload = catch_unwind(test).expect_err("the fault is rejected");
        let message = payload.downcast_ref::<String>().expect("a string");
        assert!(message.contains(names), "{message}");
    }
}

#[test]
fn faults_made_in_code_are_validated() {
    let link =
        |link: Link| Fault::Link { from: Group::all(), to: Group::all(), both_ways: false, link };
    let nodes = Group::all;
    let burst = Burst { good: millis(0), bad: millis(5), loss: 0.5 };
    let latency = Latency::Uniform { min: millis(2), max: millis(1) };
    for (fault, message) in [
        (
            link(Link { loss: Some(f64::NAN), ..Link::default() }),
            "link.is.loss is NaN; expected a fraction",
        ),
        (
            link(Link { reorder: Some(-0.1), ..Link::default() }),
            "link.is.reorder is -0.1; expected",
        ),
        (
            link(Link {
                late_replay: Some(LateReplay { part: 2.0, after: secs(1) }),
                ..Link::default()
            }),
            "link.is.late_replay.part is 2;",
        ),
        (
            link(Link { burst: Some(burst), ..Link::default() }),
            "link.is.burst.good is 0ns; expected 1ms",
        ),
        (link(Link { latency: Some(latency), ..Link::default() }), "link.is.latency.min is 2ms"),
        (link(Link::default()), "link.is is empty"),
        (Fault::Slow { nodes: nodes(), per_datagram: secs(0) }, "slow.per_datagram is 0s"),
        (
            Fault::Clock { nodes: nodes(), drift_ppm: 2_000_000, step_seconds: 0 },
            "clock.drift_ppm is 2000000;",
        ),
    ] {
        let test = AssertUnwindSafe(|| eight(1).begin_fault(fault));
        let payload = catch_unwind(test).expect_err("the fault is rejected");
        let text = payload.downcast_ref::<String>().expect("a string");
        assert!(text.contains(message), "{message}: {text}");
    }
}

#[test]
fn rejected_fault_leaves_cluster_unchanged() {
    let mut cluster = eight(4);
    let refused =
        catch_unwind(AssertUnwindSafe(|| cluster.begin_fault("power_off = 'random(99)'")));
    assert!(refused.is_err());
    let drawn = cluster.begin_fault("power_off = 'random(2)'");
    let mut other = eight(4);
    other.begin_fault("power_off = 'random(2)'");
    assert_eq!(cluster.running(), other.running());
    assert_eq!(cluster.end_fault(drawn), 2);
}

#[test]
fn fault_cannot_end_in_another_cluster() {
    let (mut one, mut other) = (eight(1), eight(1));
    let id = one.begin_fault(frozen(3));
    for _ in 0..2 {
        let payload = catch_unwind(AssertUnwindSafe(|| other.end_fault(id)))
            .expect_err("the fault belongs to another cluster");
        let message = payload.downcast_ref::<&str>().expect("a string");
        assert_eq!(*message, "the fault belongs to another cluster");
        other.begin_fault(frozen(4));
    }
    assert_eq!(one.end_fault(id), 1);
}

//! A run does what its scenario file says.

use std::collections::BTreeMap;

use chisme_sim::outcome::{ProcessState, Seen, Verdict};
use chisme_sim::scenario::Scenario;
use chisme_sim::{Live, few_seeds, run, secs, swarm};

use super::fixtures::{SPLIT, refused, scenario};

#[test]
fn scenario_run_is_deterministic() {
    let scenario = scenario(SPLIT);
    let runs = [7, 7, 8].map(|seed| run(&scenario, &BTreeMap::new(), seed));
    assert_eq!(runs[0].verdict, Verdict::Passed);
    assert_eq!(runs[0].hash, runs[1].hash);
    assert_ne!(runs[0].hash, runs[2].hash);
}

#[test]
fn fault_ends_with_its_last_node() {
    for (fault, state) in [
        ("terminate = { nodes = 'first(3)', every = '500ms' }", ProcessState::Left),
        ("rolling_restart = { nodes = 'first(3)', every = '4s' }", ProcessState::Running),
    ] {
        let text = SPLIT.replace("for = \"20s\"\npartition = { off = \"half\" }", fault);
        let mut live = Live::new(&scenario(&text), 7).expect("valid");
        let processes = live.advance_to(secs(40)).processes;
        let last =
            processes.iter().rfind(|one| one.to == state).expect("a process reached the state").at;
        let end = live.faults()[0].to.expect("the fault has ended").as_secs_f64();
        // Allow 1.5 s for the last node to finish leaving.
        assert!((end..end + 1.5).contains(&(last + 1e-6)), "{fault}: {end}, {last}");
    }
}

#[test]
fn acquainted_nodes_start_with_full_views() {
    let text = SPLIT.replace("count = 8", "count = 8\nacquainted = true");
    let scenario = scenario(&text);
    let outcome = run(&scenario, &BTreeMap::new(), 3);
    assert_eq!(outcome.verdict, Verdict::Passed);
    assert_eq!(outcome.figures.formed, None, "nothing was to be formed");
    let mut live = Live::new(&scenario, 3).expect("valid");
    let changes = live.advance_to(secs(0)).changes;
    let seen = changes.iter().filter(|change| change.to == Seen::Alive).count();
    assert_eq!(seen, 8 * 7, "all views are complete at the start");
    let changes = live.advance_to(secs(24)).changes;
    let downs = changes.iter().filter(|change| change.to == Seen::Down).count();
    assert_eq!(downs, 2 * 4 * 4, "each half sees only itself");
    let said = "acquainted = true\nspread = '1s'";
    refused(&text.replace("acquainted = true", said), ["line 9, nodes.spread", "acquainted"]);
    let said = "acquainted = true\nformed_within = '1s'";
    refused(&text.replace("acquainted = true", said), ["nodes.formed_within", "acquainted"]);
    for (place, names) in [
        ("[expect]\n", "line 16, expect.formed_within"),
        ("[[target]]\nexpect.", "line 16, target.0.expect.formed_within"),
    ] {
        let text = format!("{text}\n{place}formed_within = '1s'");
        refused(&text, [names, "acquainted"]);
    }
}

#[test]
fn faults_begin_in_a_cluster_of_the_given_age() {
    let text = SPLIT.replace("count = 8", "count = 8\nage = '10m'");
    let outcome = run(&scenario(&text), &BTreeMap::new(), 1);
    assert_eq!(outcome.verdict, Verdict::Passed);
    let formed = outcome.figures.formed.expect("the cluster has formed");
    let begin = Live::new(&scenario(&text), 1).expect("valid").start().as_secs_f64();
    assert!(formed < 60.0 && (begin - formed - 600.0).abs() < 1.0, "{formed}, {begin}");
}

#[test]
fn hosts_exchange_their_addresses_in_subnets() {
    let subnets = "[[subnet]]\nname = 'lan'\nnodes = 'node[0..7]'\n\
                   [[subnet]]\nname = 'vpn'\nnodes = 'node[2..5]'\ndefault_route = true\n\
                   [[subnet]]\nname = 'container'\nnodes = 'node[7]'\n\
                   nat = { outside = 'lan', publish = true }\n";
    let swap = "restart = { nodes = 'node[1..4]+node[7]', swap_addresses = true }";
    let text = SPLIT.replace("partition = { off = \"half\" }", swap);
    let text = format!("{text}\n{subnets}");
    let outcome = run(&scenario(&text), &BTreeMap::new(), 1);
    assert_eq!(outcome.verdict, Verdict::Passed);
}

#[test]
fn members_that_come_back_are_counted() {
    let twice = "freeze = 'node[3]'\nagain = { times = 1, pause = '30s' }";
    let text = SPLIT.replace("partition = { off = \"half\" }", twice);
    let text = format!("{text}\n[expect]\nrevivals = 13\nflaps = 6\npeak_per_second = 1");
    let outcome = run(&scenario(&text), &BTreeMap::new(), 1);
    // Each of the seven peers sees node 3 come back twice, and the second time counts as a flap.
    assert_eq!((outcome.figures.revivals, outcome.figures.flaps), (14, 7));
    let cause = outcome.verdict.cause().unwrap_or_default();
    for missed in ["revivals is 14, expected", "flaps is 7, expected", "peak_per_second is "] {
        assert!(cause.contains(missed), "{cause}");
    }
}

#[test]
fn run_without_survivors_is_invalid() {
    let crash = |nodes: &str| format!("power_off = '{nodes}'\n");
    let text =
        SPLIT.replace("for = \"20s\"\npartition = { off = \"half\" }\n", &crash("node[0..4]"));
    let outcome = |text: &str| run(&scenario(text), &BTreeMap::new(), 1);
    let verdict = outcome(&format!("{text}[[fault]]\nat = '9s'\n{}", crash("node[4..7]"))).verdict;
    assert_eq!(verdict, Verdict::Passed, "one node is left");
    let verdict = outcome(&format!("{text}[[fault]]\nat = '9s'\n{}", crash("node[4..8]"))).verdict;
    let cause = verdict.cause().unwrap_or_default();
    assert!(
        matches!(verdict, Verdict::Harness(_)) && cause.contains("no node is running"),
        "{verdict:?}"
    );
}

#[test]
fn fault_repeats_as_often_as_configured() {
    let with = |more: &str| Scenario::parse("test", &format!("{SPLIT}{more}\n"));
    let scenario = with("again = { times = 2, pause = '3s' }").expect("the scenario is valid");
    let begins: Vec<u64> = scenario.faults.iter().map(|fault| fault.at.as_secs()).collect();
    assert_eq!(begins, [5, 28, 51]);
    let endless = SPLIT.replace("for = \"20s\"", "again = { times = 1, pause = '1s' }");
    let error = Scenario::parse("test", &endless).expect_err("the fault never ends").to_string();
    assert!(error.contains("`for`"), "{error}");
    assert!(with("again = { times = 1001, pause = '1s' }").is_err());
    let attack = "attack = { nodes = 'all', kind = 'flood', rate = 1 }";
    let endless =
        SPLIT.replace("for = \"20s\"", "").replace("partition = { off = \"half\" }", attack);
    let error = Scenario::parse("test", &endless).expect_err("the fault never ends").to_string();
    assert!(error.contains("an attack must end"), "{error}");
}

#[test]
#[ignore = "slow: a long simulation"]
fn random_scenarios_pass() {
    for seed in few_seeds(15, 60) {
        let outcome = run(&swarm(seed), &BTreeMap::new(), seed);
        assert_eq!(outcome.verdict, Verdict::Passed, "seed {seed}");
    }
}

#[test]
fn quiet_phase_allows_only_the_listed_events() {
    let lossy = "quiet = '120s'\nnodes = { count = 6 }\nnetwork = { loss = 0.45 }";
    for (allowed, unexpected) in [
        ("'suspicion', 'recovery'", None),
        ("'recovery', 'address_change'", Some("suspect n")),
        ("'suspicion'", Some("recovered n")),
    ] {
        let scenario = scenario(&format!("quiet_allows = [{allowed}]\n{lossy}"));
        match (run(&scenario, &BTreeMap::new(), 1).verdict, unexpected) {
            (Verdict::Passed, None) => {}
            (Verdict::NotLive(cause), Some(event)) if cause.contains(event) => {}
            (verdict, _) => panic!("{allowed}: {verdict:?}"),
        }
    }
}

/// Comparing two settings is only fair if both runs see the same packet loss and latencies.
#[test]
fn different_settings_get_the_same_network() {
    let scenario = scenario(
        "why = ''\nexpected = ''\nsource = ''\nnodes = { count = 6 }\nnetwork = { loss = 0.2 }\n\
         grid = { 'config.down_after' = ['4s', '1s'] }",
    );
    // Collect each link's datagram latencies in nanoseconds, in send order. `None` marks a lost
    // datagram.
    let [default, faster] = [0, 1].map(|point: usize| {
        let scenario = scenario.at(&scenario.points()[point]).expect("a point of its own grid");
        let mut live = Live::new(&scenario, 1).expect("valid");
        let mut links: BTreeMap<(u32, u32), Vec<Option<i64>>> = BTreeMap::new();
        for flight in live.advance_to(secs(30)).flights {
            let took = flight.arrived.map(|at| ((at - flight.sent) * 1e9).round() as i64);
            links.entry((flight.from, flight.to)).or_default().push(took);
        }
        links
    });
    let mut arrived = 0;
    let mut lost = 0;
    for (link, default) in &default {
        let faster = faster.get(link).map_or(&[][..], Vec::as_slice);
        for (one, other) in default.iter().zip(faster) {
            match (one, other) {
                // Allow for rounding errors, because the timestamps are floating-point seconds.
                (Some(one), Some(other)) => {
                    assert!(one.abs_diff(*other) <= 10, "{link:?}: {one} and {other}");
                    arrived += 1;
                }
                (None, None) => lost += 1,
                _ => panic!("{link:?}: {one:?} and {other:?}"),
            }
        }
    }
    assert!(arrived > 200 && lost > 50, "{arrived}, {lost}");
}

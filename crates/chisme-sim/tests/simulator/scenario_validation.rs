//! Scenario files: runs are deterministic, and errors explain what is wrong with a file.

use std::collections::BTreeMap;

use chisme_sim::outcome::{ProcessState, Seen, Verdict};
use chisme_sim::scenario::{Fault, Group, Link, Scenario};
use chisme_sim::{Live, run, secs};

const SPLIT: &str = r#"
why = "A cut heals."
expected = "One view again."
source = "none"

[nodes]
count = 8

[[fault]]
at = "5s"
for = "20s"
cut = { off = "half" }
"#;

fn scenario(text: &str) -> Scenario {
    Scenario::parse("test", text).unwrap_or_else(|error| panic!("{error}"))
}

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
        ("leave = { nodes = 'first(3)', every = '500ms' }", ProcessState::Left),
        ("rolling_restart = { nodes = 'first(3)', every = '4s' }", ProcessState::Running),
    ] {
        let text = SPLIT.replace("for = \"20s\"\ncut = { off = \"half\" }", fault);
        let mut live = Live::new(&scenario(&text), 7).expect("valid");
        let processes = live.advance_to(secs(40)).processes;
        let last = processes.iter().rfind(|one| one.to == state).expect("it happened").at;
        let end = live.faults()[0].to.expect("it has ended").as_secs_f64();
        // A node needs a moment to leave.
        assert!((end..end + 1.5).contains(&(last + 1e-6)), "{fault}: {end}, {last}");
    }
}

#[test]
fn acquainted_nodes_start_with_full_views() {
    let text = SPLIT.replace("count = 8", "count = 8\nacquainted = true");
    for detector in ["chisme", "baseline"] {
        let scenario = scenario(&format!("detector = '{detector}'\n{text}"));
        let outcome = run(&scenario, &BTreeMap::new(), 3);
        if detector == "chisme" {
            assert_eq!(outcome.verdict, Verdict::Passed);
        }
        assert_eq!(outcome.figures.formed, None, "nothing was to be formed");
        let mut live = Live::new(&scenario, 3).expect("valid");
        let changes = live.advance_to(secs(0)).changes;
        let seen = changes.iter().filter(|change| change.to == Seen::Alive).count();
        assert_eq!(seen, 8 * 7, "{detector}: all views are complete at the start");
        let changes = live.advance_to(secs(24)).changes;
        let downs = changes.iter().filter(|change| change.to == Seen::Down).count();
        assert_eq!(downs, 2 * 4 * 4, "{detector}: each half sees only itself");
    }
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
    let formed = outcome.figures.formed.expect("it has formed");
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
    let text = SPLIT.replace("cut = { off = \"half\" }", swap);
    let text = format!("{text}\n{subnets}");
    let outcome = run(&scenario(&text), &BTreeMap::new(), 1);
    assert_eq!(outcome.verdict, Verdict::Passed);
}

#[test]
fn members_that_come_back_are_counted() {
    let twice = "freeze = 'node[3]'\nagain = { times = 1, pause = '30s' }";
    let text = SPLIT.replace("cut = { off = \"half\" }", twice);
    let text = format!("{text}\n[expect]\nrevivals = 13\nflaps = 6\npeak_per_second = 1");
    let outcome = run(&scenario(&text), &BTreeMap::new(), 1);
    // Each of the seven others declares it down twice.
    assert_eq!((outcome.figures.revivals, outcome.figures.flaps), (14, 7));
    let cause = outcome.verdict.cause().unwrap_or_default();
    for missed in ["revivals is 14, not", "flaps is 7, not", "peak_per_second is "] {
        assert!(cause.contains(missed), "{cause}");
    }
}

#[test]
fn run_without_survivors_is_invalid() {
    let crash = |nodes: &str| format!("crash = '{nodes}'\n");
    let text = SPLIT.replace("for = \"20s\"\ncut = { off = \"half\" }\n", &crash("node[0..4]"));
    let outcome = |text: &str| run(&scenario(text), &BTreeMap::new(), 1);
    let verdict = outcome(&format!("{text}[[fault]]\nat = '9s'\n{}", crash("node[4..7]"))).verdict;
    assert_eq!(verdict, Verdict::Passed, "one node is left");
    let verdict = outcome(&format!("{text}[[fault]]\nat = '9s'\n{}", crash("node[4..8]"))).verdict;
    let cause = verdict.cause().unwrap_or_default();
    assert!(matches!(verdict, Verdict::Harness(_)) && cause.contains("nobody runs"), "{verdict:?}");
}

#[test]
fn fault_repeats_as_often_as_configured() {
    let with = |more: &str| Scenario::parse("test", &format!("{SPLIT}{more}\n"));
    let scenario = with("again = { times = 2, pause = '3s' }").expect("it is right");
    let begins: Vec<u64> = scenario.faults.iter().map(|fault| fault.at.as_secs()).collect();
    assert_eq!(begins, [5, 28, 51]);
    let endless = SPLIT.replace("for = \"20s\"", "again = { times = 1, pause = '1s' }");
    let error = Scenario::parse("test", &endless).expect_err("it never ends").to_string();
    assert!(error.contains("`for`"), "{error}");
    assert!(with("again = { times = 1001, pause = '1s' }").is_err());
    let attack = "attack = { nodes = 'all', kind = 'flood', rate = 1 }";
    let endless = SPLIT.replace("for = \"20s\"", "").replace("cut = { off = \"half\" }", attack);
    let error = Scenario::parse("test", &endless).expect_err("it never ends").to_string();
    assert!(error.contains("an attack must end"), "{error}");
}

#[test]
fn parse_errors_name_key_and_line() {
    for (wrong, names) in [("latency = 3", "latency"), ("loss = 1.5", "loss"), ("los = 0.5", "los")]
    {
        let text = format!("{SPLIT}\n[network]\n{wrong}\n");
        let error = Scenario::parse("test", &text).expect_err(wrong).to_string();
        assert!(error.contains(names), "{error}");
    }
    let error =
        Scenario::parse("test", &SPLIT.replace("half", "haf")).expect_err("haf").to_string();
    assert!(error.contains("line 12") && error.contains("\"haf\""), "{error}");
}

/// Checks that a scenario is rejected with an error that contains both `names`.
fn refused(text: &str, names: [&str; 2]) {
    let error = Scenario::parse("test", text).expect_err(text).to_string();
    assert!(names.iter().all(|name| error.contains(name)), "{names:?}: {error}");
}

#[test]
fn invalid_grids_are_rejected() {
    let ten = "['1s', '2s', '3s', '4s', '5s', '6s', '7s', '8s', '9s', '10s']";
    let large: String = ["at", "for", "x", "y", "z"]
        .iter()
        .map(|key| format!("'fault.0.{key}' = {ten}\n"))
        .collect();
    for (grid, names) in [
        ("'network.loss' = []", ["grid.network.loss", "empty"]),
        ("seeds = ['1..2']", ["grid.seeds", "--seeds"]),
        ("'grid.x' = [1]", ["grid.grid.x", "--seeds"]),
        ("'fault.1.at' = ['1s']", ["grid.fault.1.at", "no fault 1"]),
        (&large, ["grid: ", "10000"]),
    ] {
        refused(&format!("{SPLIT}\n[grid]\n{grid}\n"), names);
    }
}

#[test]
fn settings_without_effect_are_rejected() {
    let cut = "cut = { off = \"half\" }";
    let fault = |with: &str| SPLIT.replace(cut, with);
    for (with, names) in [
        ("cut = { off = 'all' }", ["line 12, fault.0.cut", "everybody"]),
        ("swizzle = { nodes = 'half', step = '0s' }", ["line 12, fault.0.swizzle.step", "is 0s"]),
        ("link = { from = 'all', to = 'all', is = {} }", ["line 12, fault.0.link.is", "is empty"]),
        (
            "link = { from = 'all', to = 'all', is = { port_unreachable = true } }",
            ["line 12, fault.0.link.is.port_unreachable", "[network]"],
        ),
        (
            "flip_flop = { nodes = 'all', period = '1s' }",
            ["line 12, fault.0.flip_flop", "everybody"],
        ),
        ("cut = { islands = ['half', 'all'] }", ["line 12, fault.0.cut", "everybody"]),
        (
            "cut = { from = 'node[3]', to = 'node[3]' }",
            ["line 12, fault.0.cut", "\"node[3]\" and \"node[3]\" are one and the same node"],
        ),
        (
            "link = { from = 'first(1)', to = 'node[0]', is = { loss = 0.5 } }",
            ["line 12, fault.0.link", "one and the same node"],
        ),
        ("dns = { nodes = 'all', answer = 'disjoint' }", ["line 12, fault.0.dns", "nodes.zones"]),
        (
            "restart = { nodes = 'node[2]', swap_addresses = true }",
            ["line 12, fault.0.restart", "name two or more"],
        ),
        (
            "restart = { nodes = 'half', swap_addresses = true, new_address = true }",
            ["line 12, fault.0.restart.swap_addresses", "new_address"],
        ),
        ("record = { nodes = 'half', bytes = 0 }", ["line 12, fault.0.record.bytes", "from 1 to"]),
    ] {
        refused(&fault(with), names);
    }
    let within = "cut = { from = 'node[2..4]', to = 'node[2..4]' }";
    assert!(Scenario::parse("test", &fault(within)).is_ok(), "the two nodes lose each other");
    refused(&SPLIT.replace("20s", "0s"), ["line 11, fault.0.for", "is 0s"]);
    let few = fault("cut = { majorities = true }").replace("count = 8", "count = 3");
    refused(&few, ["fault.0.cut", "reaches a majority"]);
    let network = |with: &str| format!("{SPLIT}\n[network]\n{with}\n");
    let three = "latency = { min = '1ms', max = '2ms', percent = 5 }";
    refused(&network(three), ["line 15", "{ usual, rare, percent }"]);
    let burst = "burst = { good = '1ns', bad = '1s', loss = 1.0 }";
    refused(&network(burst), ["network", "burst.good"]);
    let grid = |with: &str| format!("{SPLIT}\n[grid]\n{with}\n");
    refused(&grid("why = ['a', 'b']"), ["line 15, grid.why", "does nothing"]);
    refused(&grid("'network.lossy' = [0.1]"), ["line 15, grid.network.lossy", "unknown field"]);
    let acquainted = SPLIT.replace("count = 8", "count = 8\nacquainted = true");
    let most = |n| format!("{acquainted}\n[config]\nmax_members = {n}\n");
    refused(&most(6), ["line 16, config.max_members", "8 acquainted"]);
    assert!(Scenario::parse("test", &most(7)).is_ok());
    let config = |with: &str| format!("{SPLIT}\n[config]\n{with}\n");
    refused(&config("max_members = 0"), ["config", "at least 1"]);
    refused(&config("record_bytes = 1_000_000_000_000"), ["line 15, config.record_bytes", "16000"]);
    refused(&config("record_bytes = 16001"), ["config.record_bytes", "16000"]);
    assert!(Scenario::parse("test", &config("record_bytes = 16000")).is_ok());
    let other = |with: &str| format!("{SPLIT}\n[[override]]\n{with}\n");
    refused(&other("nodes = 'node[1]'\nconfig = {}"), ["line 16, override.0.config", "is empty"]);
    let ninth = "nodes = 'node[8]'\nconfig.preset = 'wan'";
    refused(&other(ninth), ["line 15, override.0.nodes", "nodes 0 to 7"]);
    let endless = "nodes = 'node[1]'\nconfig = { record_bytes = 16001 }";
    refused(&other(endless), ["line 16, override.0.config.record_bytes", "16000"]);
    let target = |with: &str| format!("{SPLIT}\n[[target]]\n{with}\n");
    refused(&target("expect = {}"), ["line 14, target.0", "expects nothing"]);
    let at = "at = { x = 1 }\nexpect = { downs = 1 }";
    refused(&target(at), ["line 14, target.0", "stands nowhere"]);
}

#[test]
fn sequential_faults_must_have_enough_time() {
    let with = |lasts: &str, fault: &str| {
        SPLIT.replace("20s", lasts).replace("cut = { off = \"half\" }", fault)
    };
    for (fault, least, less) in [
        ("swizzle = { nodes = 'half', step = '2s' }", "14s", "13s 999ms"),
        ("rolling_restart = { nodes = 'first(3)', every = '4s' }", "9s 500ms", "9s"),
        ("leave = { nodes = 'first(3)', every = '4s' }", "8s", "7s"),
    ] {
        let message = format!("takes {least} until");
        refused(&with(less, fault), ["line 11, fault.0.for", &message]);
        let outcome = run(&scenario(&with(least, fault)), &BTreeMap::new(), 1);
        assert_eq!(outcome.verdict, Verdict::Passed, "{fault}");
    }
    // The required time depends on the node count of each grid point.
    let swizzle = with("14s", "swizzle = { nodes = 'half', step = '2s' }");
    let grid = |counts: &str| format!("{swizzle}\n[grid]\n'nodes.count' = {counts}");
    refused(&grid("[8, 10]"), ["line 11, fault.0.for", "takes 18s until"]);
    assert!(Scenario::parse("test", &grid("[8, 6]")).is_ok());
}

#[test]
fn scenarios_changed_in_code_are_validated() {
    let link = |part: f64| Link { loss: Some(part), ..Link::default() };
    let cause = |change: fn(&mut Scenario, Link), part| {
        let mut scenario = scenario(SPLIT);
        change(&mut scenario, link(part));
        let verdict = run(&scenario, &BTreeMap::new(), 1).verdict;
        assert_eq!(matches!(verdict, Verdict::Harness(_)), verdict != Verdict::Passed);
        verdict.cause().unwrap_or_default().to_owned()
    };
    let network: fn(&mut Scenario, Link) = |scenario, link| scenario.network = link;
    let fault: fn(&mut Scenario, Link) = |scenario, link| {
        let (from, to) = (Group::node(0), Group::node(1));
        scenario.faults[0].fault = Fault::Link { from, to, both_ways: false, link };
    };
    for (change, place, possible) in
        [(network, "network.loss", 0.02), (fault, "fault.0.link.is.loss", 0.5)]
    {
        let message = cause(change, f64::NAN);
        assert!(message.contains(place) && message.contains("is NaN; it is a part"), "{message}");
        assert_eq!(cause(change, possible), "");
    }
}

#[test]
fn unknown_group_members_are_rejected() {
    for (fault, names) in [
        ("freeze = 'node[1]+node[77]'", ["line 12, fault.0.freeze", "node 77"]),
        ("freeze = 'node[1]+zone:nope'", ["line 12, fault.0.freeze", "\"nope\""]),
        ("crash = 'random(10)'", ["line 12, fault.0.crash", "10 of 8"]),
        ("cut = { from = 'all', to = 'rest' }", ["line 12, fault.0.cut", "\"rest\" names none"]),
        ("stall = 'node[8..]'", ["line 12, fault.0.stall", "begins with node 8"]),
        ("stall = 'node[3..3]'", ["line 12, fault.0.stall", "not included"]),
    ] {
        refused(&SPLIT.replace("cut = { off = \"half\" }", fault), names);
    }
    let all = SPLIT.replace("cut = { off = \"half\" }", "crash = 'all'");
    assert!(Scenario::parse("test", &all).is_ok(), "the nodes start again");
    refused(&all.replace("for = \"20s\"", ""), ["fault: ", "nobody is left"]);
    let grid = format!("{}\n[grid]\n'nodes.count' = [12, 8]", SPLIT.replace("half", "node[9]"));
    refused(&grid, ["fault.0.cut", "nodes 0 to 7"]);
    let grid = grid.replace("[12, 8]", "[12, 10]");
    assert!(Scenario::parse("test", &grid).is_ok(), "the node exists at each grid point");
}

#[test]
fn out_of_range_numbers_are_rejected() {
    let cut = "cut = { off = \"half\" }";
    for (place, with, names) in [
        (
            cut,
            "again = { times = 1, pause = '9999999999y' }\ncrash = 'half'",
            ["line 12", "30days"],
        ),
        (
            cut,
            "again = { times = 99, pause = '29days' }\ncrash = 'half'",
            ["fault.0.crash", "30days"],
        ),
        (
            cut,
            "attack = { nodes = 'all', kind = 'flood', rate = 4000000000 }",
            ["fault.0", "10000"],
        ),
        (cut, "clock = { nodes = 'all', drift_ppm = -2000000 }", ["clock.drift_ppm", "-500000"]),
        (
            cut,
            "clock = { nodes = 'all', step_seconds = 9223372036854775807 }",
            ["clock.step", "from"],
        ),
        (cut, "clock = { nodes = 'all' }", ["fault.0.clock", "changes nothing"]),
        (cut, "cut = { islands = [] }", ["line 12, fault.0.cut.islands", "is empty"]),
        (
            cut,
            "slow = { nodes = 'all', per_datagram = '0s' }",
            ["line 12, fault.0.slow.per_datagram", "is 0s"],
        ),
        (
            cut,
            "[fault.link]\nfrom = 'all'\nto = 'rest'\n[fault.link.is]\nmtu = 9\nloss = 1.5",
            ["line 17, fault.0.link.is.loss", "is 1.5; it is a part"],
        ),
        (
            cut,
            "crash = 'half'\n[fault.again]\npause = '1s'\ntimes = 1001",
            ["line 15, fault.0.again.times", "at most 1000"],
        ),
        ("\"5s\"", "5", ["line 10", "such as \"5s\""]),
        ("count = 8", "count = 8\nage = '2days'", ["line 8, nodes.age", "at most 1day"]),
        ("source", "seeds = [1, 2]\nsource", ["line 4", "\"1..50\""]),
        ("source", "seeds = '0..18446744073709551615'\nsource", ["line 4", "1000000"]),
        ("[nodes]", "[config]\nprobe_period = '0s'\n[nodes]", ["line 6, config", "probe_period"]),
        ("[nodes]", "[config]\nprobe_period = '9999999999y'\n[nodes]", ["line 7", "30days"]),
        (
            "[nodes]",
            "[expect]\nbytes_at_rest = nan\n[nodes]",
            ["line 7, expect.bytes_at_rest", "NaN"],
        ),
        ("[nodes]", "[expect]\nbytes_at_rest = -1.0\n[nodes]", ["expect.bytes_at_rest", "-1"]),
        ("[nodes]", "network.latency = { min = '2s', max = '1s' }\n[nodes]", ["latency.min", "1s"]),
        (
            "[nodes]",
            "network.latency = { usual = '1s', rare = '2s', percent = 200 }\n[nodes]",
            ["latency.percent", "200"],
        ),
        (
            "[nodes]",
            "network.burst = { good = '0s', bad = '0s', loss = 0.5 }\n[nodes]",
            ["burst.good", "1ms or longer"],
        ),
        (
            "[nodes]",
            "[[subnet]]\nname = 'a'\nnat = { outside = 'b' }\n[nodes]",
            ["subnet.0.nat.outside", "there are: a"],
        ),
        (
            "[nodes]",
            "[[subnet]]\nname = 'a'\n[[subnet]]\nname = 'a'\n[nodes]",
            ["line 9, subnet.1.name", "another subnet"],
        ),
        (
            cut,
            "subnet = { name = 'lan', nodes = 'all', change = 'break' }",
            ["fault.0.subnet.name", "there are: none"],
        ),
    ] {
        refused(&SPLIT.replacen(place, with, 1), names);
    }
}

#[test]
fn shipped_scenario_files_parse() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../simulations");
    let mut read = 0;
    for entry in std::fs::read_dir(folder).expect("it is shipped") {
        let path = entry.expect("it can be listed").path();
        if path.extension().is_some_and(|extension| extension == "toml") {
            let text = std::fs::read_to_string(&path).expect("it is text");
            Scenario::parse("test", &text).unwrap_or_else(|error| panic!("{path:?}: {error}"));
            read += 1;
        }
    }
    assert!(read > 50, "{read} files");
}

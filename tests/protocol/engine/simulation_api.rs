//! Embedders can test their own logic on a simulated cluster. Failures explain what to do.

use std::panic::{AssertUnwindSafe, catch_unwind};

use chisme_proto::Event;
use chisme_sim::{SimCluster, check, millis, secs};

/// Picks the lowest name in a node's view as the leader, as a simple service might.
fn leader(cluster: &SimCluster, of: &str) -> String {
    cluster.view_of(of).into_iter().next().expect("the node sees itself")
}

#[test]
fn each_partition_side_has_one_leader() {
    SimCluster::builder().nodes(5).check(0..10, |cluster| {
        cluster.partition(&["n0", "n1"]);
        cluster.expect_view_within(secs(20), "n4", &["n2", "n3", "n4"]);
        for one in ["n0", "n1"] {
            cluster.expect_view_within(secs(20), one, &["n0", "n1"]);
        }
        assert_eq!((leader(cluster, "n1"), leader(cluster, "n4")), ("n0".into(), "n2".into()));
        cluster.heal();
        cluster.expect_complete_within(secs(60));
        assert!((0..5).all(|n| leader(cluster, &format!("n{n}")) == "n0"));
        // Each side declared only the nodes of the other side down.
        let downs = |of: &str| {
            let events = cluster.events_of(of).iter().map(|(_, event)| event);
            events.filter(|event| matches!(event, Event::Down(_))).count()
        };
        assert_eq!((downs("n4"), downs("n0")), (2, 3));
    });
}

#[test]
fn builder_applies_its_settings() {
    let cluster = SimCluster::builder()
        .nodes(4)
        .rng_seed(9)
        .seed_nodes(&["n2", "n3"])
        .latency(millis(50), millis(60))
        .duplicate(0.5)
        .configure(|n, setup| setup.clock_offset = n as i64 * 3_600)
        .formed();
    assert!(cluster.elapsed() > millis(4 * 50), "{:?}", cluster.elapsed());
    let sessions = ["n0", "n1"].map(|label| cluster.session(label).unix_millis());
    assert_eq!(sessions[1] - sessions[0], 3_600_000);
    let again = SimCluster::builder().nodes(4).rng_seed(9).build();
    assert_eq!(again.view_of("n1").len(), 1, "no datagram was sent yet");
}

/// Returns the panic message of `test`, which must fail.
fn failure(test: impl FnOnce()) -> String {
    let payload = catch_unwind(AssertUnwindSafe(test)).expect_err("the test panics");
    payload.downcast_ref::<String>().cloned().expect("a string")
}

#[test]
fn wrong_view_is_reported_with_its_cause() {
    let mut cluster = SimCluster::builder().formed();
    cluster.power_off("n2");
    cluster.expect_view_within(secs(15), "n0", &["n0", "n1"]);
    let message = failure(|| cluster.assert_view("n0", &["n0", "n2"]));
    for part in ["n0 does not see n2", "n0 should not see n1", "it sees n0, n1", "down n2 at "] {
        assert!(message.contains(part), "{part:?} is not in {message:?}");
    }
    cluster.assert_never_down(&["n0", "n1"]);
    let message = failure(|| cluster.assert_never_down(&["n1", "n2"]));
    assert!(message.contains("declared n2 down at "), "{message}");
    assert!(message.contains("; reason: no response for "), "{message}");
    let message = failure(|| _ = cluster.expect_view_within(secs(1), "n0", &["n0"]));
    assert!(message.contains("not within 1s: n0 should not see n1"), "{message}");
}

#[test]
fn unknown_label_error_lists_known_labels() {
    let mut cluster = SimCluster::builder().formed();
    let message = "there is no machine \"n9\"; there are n0, n1, n2";
    assert_eq!(failure(|| cluster.assert_never_down(&["n0", "n9"])), message);
    assert_eq!(failure(|| cluster.assert_quiet(cluster.now(), &["n9"])), message);
    assert_eq!(failure(|| _ = cluster.is_running("n9")), message);
    assert_eq!(failure(|| cluster.partition(&["n0", "n9"])), message);
    assert_eq!(failure(|| cluster.partition_oneway(&["n0"], &["n9"])), message);
    assert_eq!(failure(|| cluster.isolate("n9")), message);
    assert_eq!(failure(|| cluster.hold(&["n9"])), message);
    assert_eq!(cluster.running().len(), 3);
    let none = failure(|| _ = SimCluster::new(1).address("n0"));
    assert_eq!(none, "there is no machine \"n0\"; there are none");
    let many = failure(|| _ = SimCluster::of(20, 1).address("n20"));
    assert!(many.ends_with(" n10, n11 and 8 more"), "{many}");
}

#[test]
fn formation_error_lists_unknown_seeds() {
    let message = failure(|| _ = SimCluster::builder().seed_nodes(&["m0", "n7"]).formed());
    assert!(message.ends_with("; these seeds are not machines: m0, n7"), "{message}");
    let message = failure(|| SimCluster::builder().build().assert_complete());
    assert!(!message.contains("seeds"), "{message}");
}

#[test]
fn down_counts_after_observer_restarts() {
    let mut cluster = SimCluster::builder().formed();
    cluster.power_off("n2");
    cluster.expect_view_within(secs(15), "n0", &["n0", "n1"]);
    cluster.expect_view_within(secs(15), "n1", &["n0", "n1"]);
    cluster.start("n2");
    cluster.restart("n0");
    cluster.restart("n1");
    cluster.expect_complete_within(secs(15));
    cluster.assert_never_down(&["n0", "n1"]);
    let message = failure(|| cluster.assert_never_down(&["n2"]));
    assert!(message.contains(" declared n2 down at "), "{message}");
}

#[test]
fn invalid_network_values_report_their_range() {
    let builder = SimCluster::builder;
    for (wrong, message) in [(f64::NAN, "NaN"), (-1.0, "-1"), (7.0, "7")] {
        let of = |what| format!("{what} is {message}; expected a fraction from 0.0 to 1.0");
        assert_eq!(failure(|| _ = builder().loss(wrong)), of("loss"));
        assert_eq!(failure(|| _ = builder().duplicate(wrong)), of("duplicate"));
        let mut cluster = builder().build();
        assert_eq!(failure(|| cluster.loss(wrong)), of("loss"));
        cluster.network().duplicate = wrong;
        assert_eq!(failure(|| cluster.run_for(secs(1))), of("duplicate"));
    }
    let message = "the minimum latency 40ms exceeds the maximum latency 10ms";
    assert_eq!(failure(|| _ = builder().latency(millis(40), millis(10))), message);
    let mut cluster = builder().build();
    cluster.network().latency_min = millis(40);
    cluster.network().latency_max = millis(10);
    assert_eq!(failure(|| cluster.run_for(secs(1))), message);
}

#[test]
fn impossible_machine_commands_explain_why() {
    let mut cluster = SimCluster::builder().formed();
    cluster.setup("n3");
    assert_eq!(failure(|| _ = cluster.status("n3")), "n3 has never run: start it first");
    let message = failure(|| cluster.move_to("n1", "10.0.0.9"));
    assert_eq!(message, "\"10.0.0.9\" is not an address and a port, such as \"10.0.0.9:4747\"");
    let address = cluster.address("n1").to_string();
    cluster.move_to("n3", &address);
    let message = failure(|| cluster.start("n3"));
    assert_eq!(message, format!("n3 cannot start at {address}: n1 runs there"));
    cluster.power_off("n1");
    cluster.start("n3");
    cluster.expect_view_within(secs(30), "n0", &["n0", "n2", "n3"]);
    let message = failure(|| cluster.start("n1"));
    assert_eq!(message, format!("n1 cannot start at {address}: n3 runs there"));
}

#[test]
fn check_stops_at_first_failing_seed() {
    let mut runs = Vec::new();
    let tried = std::cell::RefCell::new(&mut runs);
    let test = || {
        check(3..9, |cluster| {
            tried.borrow_mut().push(cluster.rng_seed());
            cluster.start("n0");
            assert!(cluster.rng_seed() < 5, "{}", format!("seed {} fails", cluster.rng_seed()));
        });
    };
    assert_eq!(failure(test), "seed 5 fails");
    assert_eq!(runs, [3, 4, 5]);
    assert_eq!(check(3..6, |cluster| cluster.rng_seed()), [3, 4, 5]);
}

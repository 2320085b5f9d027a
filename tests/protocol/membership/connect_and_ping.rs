//! Results of `connect` and `ping`.

use std::time::Duration;

use chisme_proto::{Contact, ContactResult, MAX_CONTACTS};
use chisme_sim::{SimCluster, few_seeds, millis, secs};

/// Starts nodes without seeds, so that they do not join by themselves.
fn unseeded(nodes: usize, seed: u64) -> SimCluster {
    let mut cluster = SimCluster::new(seed);
    cluster.set_seed_nodes(&[]);
    (0..nodes).for_each(|i| cluster.start(&format!("n{i}")));
    cluster
}

fn connect(cluster: &mut SimCluster, from: &str, to: &[&str]) -> Vec<ContactResult> {
    let request = cluster.connect(from, to);
    cluster.expect_within(secs(10), "an answer", |c| c.report(from, request).is_some());
    let report = cluster.report(from, request).expect("the report has arrived");
    report.iter().map(|contact| contact.result.clone()).collect()
}

#[test]
fn nodes_without_seeds_send_nothing() {
    let mut cluster = unseeded(3, 1);
    cluster.run_for(secs(120));
    assert_eq!(cluster.datagrams_sent(), 0);
}

#[test]
fn node_joins_after_a_freeze_during_the_handshake() {
    let mut cluster = unseeded(2, 1);
    // n0 answers the Proof only after it has probed n1's previous process for half a second.
    connect(&mut cluster, "n1", &["n0"]);
    cluster.restart("n1");
    let request = cluster.connect("n1", &["n0"]);
    cluster.run_for(secs(1) / 4);
    assert!(cluster.report("n1", request).is_none());

    cluster.freeze("n1");
    cluster.run_for(secs(30));
    cluster.thaw("n1");
    // The Welcome counts as lost, so the request may report that there was no answer.
    cluster.expect_within(secs(5), "a report", |c| c.report("n1", request).is_some());
    cluster.expect_complete_within(secs(5));
}

#[test]
fn second_connect_reports_already_known() {
    for seed in few_seeds(4, 20) {
        let mut cluster = unseeded(3, seed);
        let n0 = cluster.setup("n0").name.clone();
        let first = connect(&mut cluster, "n1", &["n0"]);
        assert_eq!(first, [ContactResult::Joined(n0.clone())]);
        assert!(cluster.up_view("n1").contains("n0"), "n0 is a member when connect returns Joined");
        assert_eq!(connect(&mut cluster, "n1", &["n0"]), [ContactResult::AlreadyKnown(n0)]);
        connect(&mut cluster, "n0", &["n2"]);
        cluster.expect_complete_within(secs(3));
    }
}

#[test]
fn results_follow_the_order_of_contacts() {
    for seed in few_seeds(4, 20) {
        let mut cluster = unseeded(3, seed);
        cluster.setup("nobody");
        let (n0, n2) = (cluster.setup("n0").name.clone(), cluster.setup("n2").name.clone());
        let answers = connect(&mut cluster, "n1", &["nobody", "n1", "n0", "n2"]);
        assert_eq!(answers[0], ContactResult::NoGreeting);
        assert_eq!(answers[1], ContactResult::Ourselves);
        for (answer, name) in [(&answers[2], n0), (&answers[3], n2)] {
            let known = *answer == ContactResult::AlreadyKnown(name.clone());
            assert!(known || *answer == ContactResult::Joined(name), "{answers:?}");
        }
    }
}

#[test]
fn connect_eventually_succeeds_at_half_loss() {
    for seed in few_seeds(4, 20) {
        let mut cluster = unseeded(2, seed);
        cluster.loss(0.5);
        let joined = |answers: &[ContactResult]| !answers[0].is_unanswered();
        let tries = (0..20).find(|_| joined(&connect(&mut cluster, "n1", &["n0"])));
        assert!(tries.is_some(), "seed {seed}");
    }
}

#[test]
fn unexpected_peer_is_named_and_not_joined() {
    for seed in few_seeds(2, 10) {
        let mut cluster = unseeded(2, seed);
        let addr = cluster.address("n0");
        let wanted_name = "other@sim".parse().expect("a name");
        let request = cluster.connect_to("n1", vec![Contact::named(addr, wanted_name)]);
        cluster.run_for(secs(10));
        let report = cluster.report("n1", request).expect("an answer");
        let n0 = cluster.member("n1", "n0");
        assert!(
            matches!(&report[0].result, ContactResult::OtherNode(name) if name.local() == "n0"),
            "{report:?}"
        );
        assert!(n0.is_none(), "{n0:?}");
    }
}

#[test]
fn excess_contacts_are_answered_without_dialing() {
    let mut cluster = unseeded(1, 1);
    let contact = |i: u16| Contact::from(std::net::SocketAddr::from(([10, 8, 8, 8], i + 1)));
    let request = cluster.connect_to("n0", (0..200).map(contact).collect());
    cluster.run_for(secs(10));
    let report = cluster.report("n0", request).expect("an answer");
    assert_eq!(report.len(), 200);
    let tried: std::collections::BTreeSet<_> = cluster.astray().iter().map(|d| d.to).collect();
    assert!(tried.len() <= MAX_CONTACTS, "{}", tried.len());
}

#[test]
fn ping_reports_round_trip_time() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::of(3, seed);
        cluster.expect_complete_within(secs(5));
        cluster.network().latency_min = millis(10);
        cluster.network().latency_max = millis(10);
        let request = cluster.ping("n1", "n2");
        cluster.run_for(secs(1));
        let answer = cluster.log("n1").ponged.iter().find(|(asked, _)| *asked == request);
        assert_eq!(answer.expect("an answer").1, Some(Duration::from_millis(20)));
    }
}

#[test]
fn ping_to_crashed_or_unknown_returns_none() {
    let mut cluster = SimCluster::of(3, 1);
    cluster.expect_complete_within(secs(5));
    cluster.power_off("n2");
    cluster.setup("never");
    let dead = cluster.ping("n1", "n2");
    let unknown = cluster.ping("n1", "never");
    cluster.run_for(secs(2));
    let mut answers = cluster.log("n1").ponged.clone();
    answers.sort();
    assert_eq!(answers, [(dead, None), (unknown, None)]);
}

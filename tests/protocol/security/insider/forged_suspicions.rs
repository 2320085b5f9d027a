//! Third-party suspicions: when a node accepts a report that another member is suspect or down.

use chisme_proto::MemberState;
use chisme_sim::{SimCluster, few_seeds, millis, secs};

use super::forger::{BODY, Forger, SWIM, UPDATES, cluster_with_forger, section};

/// The kind of forged report about n4.
#[derive(Clone, Copy, Debug)]
enum Report {
    /// A suspicion inside a foca packet, which is how members normally gossip suspicions.
    GossipedSuspicion,
    NoResponse,
    ProcessExited,
}

/// Sends n0 a forged report about n4's current incarnation.
fn report_n4(cluster: &mut SimCluster, forger: &mut Forger, report: Report) {
    let incarnation = u8::try_from(cluster.counters("n4").refutations).expect("the count is small");
    report_n4_incarnation(cluster, forger, incarnation, report);
}

fn report_n4_incarnation(
    cluster: &mut SimCluster,
    forger: &mut Forger,
    incarnation: u8,
    report: Report,
) {
    // A `Down` update is encoded as the state (2), the reason, how long the member was silent in
    // milliseconds, and the reporter (0 for none). The varint 251, 28, 12 is 3,100.
    let (kind, body) = match report {
        Report::GossipedSuspicion => (SWIM, forger.gossip(cluster, "n0", &[("n4", incarnation)])),
        Report::NoResponse => {
            (UPDATES, update_about_n4(cluster, incarnation, &[2, 0, 251, 28, 12, 0]))
        }
        Report::ProcessExited => (UPDATES, update_about_n4(cluster, incarnation, &[2, 1, 5, 0])),
    };
    let receiver = cluster.session("n0").to_u64().to_be_bytes();
    let forged = forger.seal(kind, &receiver, &[forger.sender.clone(), body].concat());
    cluster.inject(forger.from, "n0", &forged);
}

/// Returns the Body section of an Updates datagram with one update.
fn update_about_n4(cluster: &SimCluster, incarnation: u8, state: &[u8]) -> Vec<u8> {
    let mut body = vec![0, 1, 6];
    body.extend_from_slice(b"n4@sim");
    // Encode n4's endpoints: only the IPv4 address 10.0.0.5, with port 4747.
    body.extend_from_slice(&[1, 10, 0, 0, 5, 251, 139, 18]);
    body.extend_from_slice(&cluster.session("n4").to_u64().to_be_bytes());
    // Append the incarnation, the flags (n4 has a record and accepts lifelines) and a `max_freeze`
    // of 10 s.
    body.extend([incarnation, 3, 20]);
    body.extend_from_slice(state);
    section(BODY, &body)
}

fn state_of_n4(cluster: &SimCluster) -> MemberState {
    cluster.member("n0", "n4").expect("the member is listed").state
}

#[test]
fn down_without_suspicion_is_verified_first() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        let since = cluster.now();
        report_n4(&mut cluster, &mut forger, Report::NoResponse);
        cluster.run_for(millis(3));
        assert_eq!(state_of_n4(&cluster), MemberState::Alive);
        cluster.run_for(secs(30));
        assert_eq!(cluster.count_kind("suspect", since), 0, "verification emits no event");
        assert_eq!(cluster.count_kind("down", since), 0);
        forger.refresh_incarnation(&cluster);
        report_n4(&mut cluster, &mut forger, Report::GossipedSuspicion);
        report_n4(&mut cluster, &mut forger, Report::NoResponse);
        cluster.run_for(secs(5));
        assert_eq!(cluster.count_kind("down", since), 0, "n4 refutes both reports");
    }
}

#[test]
fn gossiped_suspicion_is_accepted_and_refuted() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        let since = cluster.now();
        forger.refresh_incarnation(&cluster);
        report_n4(&mut cluster, &mut forger, Report::GossipedSuspicion);
        cluster.run_for(secs(5));
        assert!(cluster.when("n0", "suspect n4", since).is_some());
        assert_eq!(state_of_n4(&cluster), MemberState::Alive);
        assert_eq!(cluster.count("down n4", since), 0);
    }
}

#[test]
fn announced_down_is_verified_first() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        let since = cluster.now();
        report_n4_incarnation(&mut cluster, &mut forger, 9, Report::GossipedSuspicion);
        cluster.run_for(millis(101));
        report_n4_incarnation(&mut cluster, &mut forger, 9, Report::NoResponse);
        cluster.run_for(secs(30));
        assert_eq!(cluster.count_kind("down", since), 0, "n4 answers n0");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn sync_corrects_a_single_false_down() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::new(seed);
        cluster.record_datagrams();
        (0..64).for_each(|n| cluster.start(&format!("n{n}")));
        cluster.start("mad");
        cluster.expect_complete_within(secs(10));
        cluster.run_for(secs(10));
        let address = cluster.address("mad");
        let own = cluster.recorded().iter().rev().find(|sent| sent.from == address);
        let mut forger = Forger::after(own.expect("mad has sent datagrams"), seed);
        // Isolate n0 so that its probes of n4 fail, which seems to confirm the report. The
        // isolation also keeps n0 from broadcasting that n4 is down.
        cluster.isolate("n0");
        report_n4(&mut cluster, &mut forger, Report::ProcessExited);
        // n0 waits one probe timeout for an ICMP error before it declares n4 down.
        cluster.run_for(millis(600));
        assert_eq!(state_of_n4(&cluster), MemberState::Down);
        cluster.heal();
        // Only anti-entropy can meet this deadline. Without it, n0 would probe n4 or receive an
        // update about n4 only every 21 s on average.
        cluster.expect_complete_within(secs(6));
    }
}

#[test]
fn unresponsive_accused_member_becomes_down() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        cluster.isolate("n4");
        report_n4(&mut cluster, &mut forger, Report::NoResponse);
        cluster.run_for(millis(50));
        assert_eq!(state_of_n4(&cluster), MemberState::Alive, "it has three answer times");
        cluster.run_for(millis(450));
        assert_eq!(state_of_n4(&cluster), MemberState::Down);
    }
}

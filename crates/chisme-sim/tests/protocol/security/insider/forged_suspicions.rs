//! Third-party suspicions: when a node accepts a report that another member is suspect or down.

use chisme_proto::MemberState;
use chisme_sim::{Cluster, few_seeds, millis, secs};

use super::forger::{BODY, Forger, cluster_with_forger, section};

const SWIM: u8 = 6;
const GOSSIP: u8 = 6;
const SUSPECT: u8 = 1;
const DOWN: u8 = 2;
const CRASHED: u8 = 3;

/// Sends n0 a forged update that n4 is in `state`, in its present incarnation.
fn report_n4(cluster: &mut Cluster, forger: &mut Forger, state: u8) {
    let incarnation = u8::try_from(cluster.counters("n4").refutations).expect("few");
    report_n4_incarnation(cluster, forger, incarnation, state);
}

fn report_n4_incarnation(cluster: &mut Cluster, forger: &mut Forger, incarnation: u8, state: u8) {
    let receiver = cluster.session("n0").to_u64().to_be_bytes();
    let mut packet = vec![GOSSIP, 0, 1];
    packet.extend_from_slice(&[6]);
    packet.extend_from_slice(b"n4@sim");
    // 10.0.0.5, port 4747, and no IPv6 address.
    packet.extend_from_slice(&[1, 10, 0, 0, 5, 251, 139, 18, 0]);
    packet.extend_from_slice(&cluster.session("n4").to_u64().to_be_bytes());
    packet.push(incarnation);
    packet.push(state);
    let body = [forger.sender.clone(), section(BODY, &packet)].concat();
    let forged = forger.seal(SWIM, &receiver, &body);
    cluster.inject(forger.from, "n0", &forged);
}

fn state_of_n4(cluster: &Cluster) -> MemberState {
    cluster.member("n0", "n4").expect("it is a member").state
}

#[test]
fn down_without_suspicion_is_verified_first() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        let since = cluster.now();
        report_n4(&mut cluster, &mut forger, DOWN);
        cluster.run_for(millis(3));
        assert_eq!(state_of_n4(&cluster), MemberState::Alive);
        cluster.run_for(secs(30));
        assert_eq!(cluster.count_kind("suspect", since), 0, "users hear nothing of it");
        assert_eq!(cluster.count_kind("down", since), 0);
        // A Down after a suspicion is accepted, because the accuser has waited for a refutation.
        report_n4(&mut cluster, &mut forger, SUSPECT);
        report_n4(&mut cluster, &mut forger, DOWN);
        cluster.run_for(millis(0));
        assert_eq!(cluster.count_kind("down", since), 0, "n4 has refuted that incarnation");
    }
}

#[test]
fn announced_down_is_verified_first() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        let since = cluster.now();
        report_n4_incarnation(&mut cluster, &mut forger, 9, SUSPECT);
        cluster.run_for(millis(101));
        report_n4_incarnation(&mut cluster, &mut forger, 9, DOWN);
        cluster.run_for(secs(30));
        assert_eq!(cluster.count_kind("down", since), 0, "n4 answers n0");
    }
}

#[test]
fn sync_corrects_a_single_false_down() {
    for seed in few_seeds(2, 10) {
        let mut cluster = Cluster::new(seed);
        cluster.record_datagrams();
        (0..64).for_each(|n| cluster.start(&format!("n{n}")));
        cluster.start("mad");
        cluster.expect_complete_within(secs(10));
        cluster.run_for(secs(10));
        let address = cluster.address("mad");
        let own = cluster.recorded().iter().rev().find(|sent| sent.from == address);
        let mut forger = Forger::after(own.expect("mad has sent datagrams"), seed);
        // Only a crash is believed at once.
        report_n4(&mut cluster, &mut forger, CRASHED);
        cluster.run_for(millis(3));
        assert_eq!(state_of_n4(&cluster), MemberState::Down);
        // Without sync, n0 would probe n4 or receive an update about it only every 21 s on average.
        cluster.expect_complete_within(secs(6));
    }
}

#[test]
fn unresponsive_accused_member_becomes_down() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        cluster.isolate("n4");
        let since = cluster.now();
        report_n4(&mut cluster, &mut forger, DOWN);
        cluster.run_for(millis(2_600));
        assert_eq!(state_of_n4(&cluster), MemberState::Down);
        assert!(cluster.when("n0", "suspect n4", since).is_some());
    }
}

#[test]
fn suspicions_from_a_suspect_are_ignored() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        cluster.crash("mad");
        let since = cluster.now();
        cluster.expect_within(secs(20), "n0 suspects mad", |c| {
            c.when("n0", "suspect mad", since).is_some()
        });
        let withheld = cluster.counters("n0").updates_withheld;
        report_n4(&mut cluster, &mut forger, SUSPECT);
        cluster.run_for(millis(3));
        assert_eq!(cluster.counters("n0").updates_withheld, withheld + 1);
        assert_eq!(state_of_n4(&cluster), MemberState::Alive);
    }
}

#[test]
fn suspicions_right_after_silence_are_ignored() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut forger, _) = cluster_with_forger(seed);
        let is_suspected = |cluster: &mut Cluster, forger: &mut Forger| {
            let since = cluster.now();
            forger.be_current(cluster);
            // n4 may have refuted suspicions about its first incarnations.
            report_n4_incarnation(cluster, forger, 9, SUSPECT);
            cluster.run_for(millis(3));
            cluster.when("n0", "suspect n4", since).is_some()
        };
        // The isolation is too short for a Down.
        cluster.isolate("n0");
        cluster.run_for(millis(2_600));
        cluster.heal();
        assert!(!is_suspected(&mut cluster, &mut forger), "the first datagram after the silence");
        cluster.run_for(millis(500));
        assert!(!is_suspected(&mut cluster, &mut forger), "half a second later");
        cluster.run_for(secs(1));
        assert!(is_suspected(&mut cluster, &mut forger), "it hears others again for long enough");
        cluster.run_for(secs(20));
        assert!(cluster.is_complete());
    }
}

//! Key rotation, either driven by one member for the whole cluster or by reconfiguring each node in
//! turn.

use std::collections::BTreeSet;

use chisme_proto::{
    ClusterName, Command, ContactResult, Cookie, KeyChange, KeyId, KeyRing, KeyRole, MemberKeys,
    Refusal, RequestId, StretchedCookie, Warning,
};
use chisme_sim::{SimCluster, few_seeds, keys, micros, millis, secs, seeds};

fn new_cookie() -> StretchedCookie {
    StretchedCookie::stretch(&Cookie::new(&"0d".repeat(32)).expect("a cookie"))
}

fn other_cookie() -> StretchedCookie {
    StretchedCookie::stretch(&Cookie::new(&"0e".repeat(32)).expect("a cookie"))
}

/// Retries a key change from n0 until every member's keys satisfy `is_done`. Returns the members'
/// key reports.
fn change(
    cluster: &mut SimCluster,
    change: &KeyChange,
    is_done: impl Fn(&[KeyId]) -> bool,
) -> Vec<MemberKeys> {
    for _ in 0..10 {
        let request = RequestId(cluster.now().as_nanos());
        cluster.command("n0", Command::ChangeKeys { request, change: change.clone() });
        assert!(cluster.run_until(secs(6), |cluster| cluster.keys("n0", request).is_some()));
        let members = cluster.keys("n0", request).expect("an answer").to_vec();
        let has_changed =
            |member: &MemberKeys| member.report.as_ref().is_some_and(|r| is_done(&r.keys));
        if !members.is_empty() && members.iter().all(has_changed) {
            return members;
        }
    }
    cluster.fail("the members do not confirm the change");
}

/// Makes all members accept a new key. Returns the key IDs as `[new, old]`.
fn add_new_key(cluster: &mut SimCluster) -> [KeyId; 2] {
    let keys = change(cluster, &KeyChange::None, |keys| keys.len() == 1);
    let old = keys[0].report.as_ref().expect("the member has answered").keys[0];
    let accept = KeyChange::Accept(new_cookie());
    let keys = change(cluster, &accept, |keys| keys.len() == 2 && keys[0] == old);
    [keys[0].report.as_ref().expect("the member has answered").keys[1], old]
}

/// Makes all members seal their datagrams with a new key. Returns the key IDs as `[new, old]`.
fn use_new_key(cluster: &mut SimCluster) -> [KeyId; 2] {
    let [new, old] = add_new_key(cluster);
    change(cluster, &KeyChange::Seal(new), |keys| keys == [new, old]);
    [new, old]
}

fn rotate(cluster: &mut SimCluster) {
    let [new, _] = use_new_key(cluster);
    let members = change(cluster, &KeyChange::Only(new), |keys| keys == [new]);
    assert!(members.iter().all(|member| member.report.as_ref().is_some_and(|r| r.saved)));
}

fn keys_of(cluster: &SimCluster, label: &str) -> Vec<KeyId> {
    cluster.status(label).keys.iter().map(|key| key.id).collect()
}

#[test]
#[ignore = "slow: a long simulation"]
fn large_cluster_changes_its_cookie_despite_loss() {
    for seed in seeds(3) {
        let mut cluster = SimCluster::of(128, seed);
        cluster.expect_complete_within(secs(10));
        cluster.run_for(secs(10));
        cluster.loss(0.1);
        let since = cluster.now();
        rotate(&mut cluster);
        let took = cluster.now() - since;
        println!("seed {seed}: 128 nodes have changed their cookie after {took:.2?}");
        assert!(took <= secs(10));
        cluster.run_for(secs(30));
        assert_eq!(cluster.count_kind("down", since), 0, "seed {seed}");
        cluster.assert_complete();
    }
}

/// Distributes two different new keys concurrently, one from n0 and one from n1. Returns whether
/// every member accepted both keys.
fn accept_both(seed: u64) -> bool {
    let mut cluster = SimCluster::of(6, seed);
    cluster.expect_complete_within(secs(5));
    cluster.loss(0.4);
    let cookies = [("n0", new_cookie()), ("n1", other_cookie())];
    for (label, cookie) in cookies {
        let change = KeyChange::Accept(cookie);
        cluster.command(label, Command::ChangeKeys { request: RequestId(1), change });
        cluster.run_for(millis(seed * 10 % 700));
    }
    cluster.run_for(secs(6));
    cluster.running().iter().all(|label| keys_of(&cluster, label).len() == 3)
}

#[test]
fn two_new_keys_are_not_accepted_at_once() {
    for seed in few_seeds(20, 100) {
        assert!(!accept_both(seed), "seed {seed}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn simultaneous_changes_do_not_divide_the_cluster() {
    for seed in few_seeds(20, 100) {
        let mut cluster = SimCluster::of(6, seed);
        cluster.expect_complete_within(secs(5));
        let [first, old] = add_new_key(&mut cluster);
        cluster.run_for(secs(11));
        change(&mut cluster, &KeyChange::Accept(other_cookie()), |keys| keys.len() == 3);
        let second = keys_of(&cluster, "n0")[1];
        assert!(second != first && second != old);
        cluster.run_for(secs(11));

        cluster.loss(0.4);
        let mut asked = BTreeSet::new();
        let [seal, only] = [RequestId(1), RequestId(2)];
        for (label, key) in [("n0", first), ("n1", second)] {
            let change = KeyChange::Seal(key);
            cluster.command(label, Command::ChangeKeys { request: seal, change });
            cluster.run_for(millis(seed * 10 % 700));
        }
        for _ in 0..120 {
            for (label, key) in [("n0", first), ("n1", second)] {
                let seals = |m: &MemberKeys| m.report.as_ref().is_none_or(|r| r.keys[0] == key);
                let all_seal =
                    |members: &[MemberKeys]| !members.is_empty() && members.iter().all(seals);
                if cluster.keys(label, seal).is_some_and(all_seal) && asked.insert(label) {
                    let change = KeyChange::Only(key);
                    cluster.command(label, Command::ChangeKeys { request: only, change });
                }
            }
            cluster.run_for(millis(100));
        }
        let labels = cluster.running();
        for sender in &labels {
            let seals = keys_of(&cluster, sender)[0];
            for receiver in &labels {
                let opens = keys_of(&cluster, receiver).contains(&seals);
                assert!(opens, "seed {seed}: {receiver} does not understand {sender}");
            }
        }
        cluster.loss(0.0);
        cluster.run_for(secs(10));
        let key = keys_of(&cluster, "n0")[0];
        change(&mut cluster, &KeyChange::Only(key), |keys| keys == [key]);
    }
}

/// Rotates the cookie while n3 is down, then restarts n3 with the old cookie.
fn with_old_cookie_at_n3(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::of(4, seed);
    cluster.expect_complete_within(secs(5));
    cluster.power_off("n3");
    cluster.run_for(secs(20));
    rotate(&mut cluster);
    cluster.start("n3");
    cluster
}

#[test]
fn node_with_a_revoked_cookie_is_told_so() {
    for seed in few_seeds(2, 10) {
        let mut cluster = with_old_cookie_at_n3(seed);
        let request = cluster.connect("n3", &["n1"]);
        cluster.run_for(secs(5));
        let report = cluster.report("n3", request).expect("an answer");
        let is_told = |result: &ContactResult| {
            matches!(result, ContactResult::Refused(Refusal::RevokedKey { .. }))
        };
        assert!(is_told(&report[0].result), "{report:?}");
        cluster.power_off("n3");

        cluster.setup("n3").config.keys = keys(&"0d".repeat(32), "default");
        cluster.start("n3");
        cluster.expect_complete_within(secs(5));
    }
}

/// The node is given the new cookie while a refusal of its old cookie is still in flight. When the
/// refusal arrives, the node must not conclude that the new cookie was refused.
#[test]
fn late_refusal_does_not_bring_the_old_cookie_back() {
    for seed in few_seeds(6, 30) {
        let mut cluster = with_old_cookie_at_n3(seed);
        cluster.connect("n3", &["n1"]);
        cluster.run_for(micros(100));
        let new = keys(&"0d".repeat(32), "default");
        cluster.command("n3", Command::SetKeys(new));
        cluster.expect_complete_within(secs(20));
    }
}

/// Returns a four-node cluster in which n0 has started to distribute a new key but is still waiting
/// for n1, which is partitioned.
fn with_unfinished_change(seed: u64) -> (SimCluster, RequestId) {
    let mut cluster = SimCluster::of(4, seed);
    cluster.expect_complete_within(secs(5));
    cluster.partition(&["n1"]);
    let request = RequestId(7);
    let change = KeyChange::Accept(new_cookie());
    cluster.command("n0", Command::ChangeKeys { request, change });
    cluster.run_for(millis(500));
    (cluster, request)
}

#[test]
fn member_that_joins_meanwhile_gets_the_key_too() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, request) = with_unfinished_change(seed);
        cluster.setup("late").seeds = Some(vec!["n0".to_owned()]);
        cluster.start("late");
        cluster.run_for(secs(1));
        cluster.heal();
        assert!(cluster.run_until(secs(4), |cluster| cluster.keys("n0", request).is_some()));
        let members = cluster.keys("n0", request).expect("an answer");
        assert_eq!(members.len(), 5);
        assert!(members.iter().all(|m| m.report.as_ref().is_some_and(|r| r.keys.len() == 2)));
    }
}

/// n0 revokes the key and then crashes, so the partitioned members must learn of the revocation
/// from other peers.
#[test]
fn revoked_key_is_rejected_after_partition() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::of(5, seed);
        cluster.expect_complete_within(secs(5));
        let [new, old] = use_new_key(&mut cluster);
        cluster.partition(&["n3", "n4"]);
        assert!(cluster.run_until(secs(30), |cluster| cluster.up_view("n0").len() == 2));
        change(&mut cluster, &KeyChange::Only(new), |keys| keys == [new]);
        assert_eq!(keys_of(&cluster, "n3"), [new, old]);
        cluster.power_off("n0");
        cluster.heal();
        let others = ["n1", "n2", "n3", "n4"];
        let reject_it =
            |cluster: &SimCluster| others.iter().all(|label| keys_of(cluster, label) == [new]);
        assert!(cluster.run_until(secs(15), reject_it), "seed {seed}");
    }
}

#[test]
fn partitioned_member_catches_up_with_key_rotation() {
    for seed in few_seeds(4, 20) {
        let mut cluster = SimCluster::of(5, seed);
        cluster.expect_complete_within(secs(5));
        let [new, old] = add_new_key(&mut cluster);
        cluster.isolate("n4");
        assert!(cluster.run_until(secs(30), |cluster| cluster.up_view("n0").len() == 3));
        change(&mut cluster, &KeyChange::Seal(new), |keys| keys == [new, old]);
        change(&mut cluster, &KeyChange::Only(new), |keys| keys == [new]);
        assert_eq!(keys_of(&cluster, "n4"), [old, new]);
        cluster.heal();
        cluster.expect_complete_within(secs(40));
        cluster.run_for(secs(20));
        assert_eq!(keys_of(&cluster, "n4"), [new], "seed {seed}");
    }
}

#[test]
fn key_change_is_resent_to_a_restarted_member() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, request) = with_unfinished_change(seed);
        assert_eq!(keys_of(&cluster, "n2").len(), 2);
        cluster.restart("n2");
        cluster.run_for(secs(1));
        cluster.heal();
        assert!(cluster.run_until(secs(4), |cluster| cluster.keys("n0", request).is_some()));
        assert_eq!(keys_of(&cluster, "n2").len(), 2, "seed {seed}");
    }
}

#[test]
fn concurrent_key_requests_keep_their_full_timeout() {
    let mut cluster = SimCluster::of(4, 1);
    cluster.expect_complete_within(secs(5));
    cluster.partition(&["n1"]);
    for number in 0..15 {
        let (request, change) = (RequestId(number), KeyChange::None);
        cluster.command("n0", Command::ChangeKeys { request, change });
    }
    cluster.run_for(millis(2_400));
    cluster.heal();
    cluster.run_for(secs(1));
    let members = cluster.keys("n0", RequestId(0)).expect("an answer");
    assert!(members.len() == 4 && members.iter().all(|member| member.report.is_some()));
}

/// All members first accept the new cookie. Then each in turn loads a configuration that has only
/// the new cookie.
#[test]
fn cookie_change_loses_no_member() {
    for seed in seeds(5) {
        let mut cluster = SimCluster::of(5, seed);
        cluster.expect_complete_within(secs(5));
        let since = cluster.now();
        let cluster_name = ClusterName::default();
        let stretch = |digits: &str| {
            StretchedCookie::stretch(&Cookie::new(&digits.repeat(32)).expect("a cookie"))
        };
        let (old, new) = (stretch("c0"), stretch("e3"));
        for label in cluster.running() {
            let keys = KeyRing::new(&old, &cluster_name).accepting(&new);
            cluster.command(&label, Command::SetKeys(keys));
        }
        for label in cluster.running() {
            for _ in 0..2 {
                let keys = KeyRing::new(&new, &cluster_name);
                cluster.command(&label, Command::SetKeys(keys));
                cluster.run_for(secs(15));
            }
        }
        cluster.assert_complete();
        cluster.assert_quiet(since, &[]);
        assert_eq!(cluster.status("n0").keys.len(), 2, "the old key is not revoked");
    }
}

/// Starts a key change on the node `by` and runs long enough for it to finish or time out.
fn order(cluster: &mut SimCluster, by: &str, change: KeyChange) {
    let request = RequestId(cluster.now().as_nanos());
    cluster.command(by, Command::ChangeKeys { request, change });
    cluster.run_for(secs(12));
}

/// n3 has stolen the old cookie and plants its own key before the operator replaces that cookie.
/// The test also gives n3 the new key so that it stays a member.
#[test]
fn old_cookie_cannot_change_keys() {
    let ring = |cookie: &StretchedCookie| KeyRing::new(cookie, &ClusterName::default());
    let (new, planted) = (ring(&new_cookie()).id(), ring(&other_cookie()).id());
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::of(4, seed);
        cluster.expect_complete_within(secs(5));
        let old = keys_of(&cluster, "n0")[0];
        order(&mut cluster, "n3", KeyChange::Accept(other_cookie()));
        cluster.command("n3", Command::SetAccepted(vec![new_cookie()]));
        let honest = ["n0", "n1", "n2"];
        for label in honest {
            cluster.command(label, Command::SetKeys(ring(&new_cookie())));
        }

        // n3 seals the first three requests with the old key, and the rest with the planted key.
        let third = StretchedCookie::stretch(&Cookie::new(&"0f".repeat(32)).expect("a cookie"));
        for change in [
            KeyChange::Accept(third.clone()),
            KeyChange::Seal(old),
            KeyChange::Seal(planted),
            KeyChange::Accept(third),
            KeyChange::Revoke(old),
            KeyChange::Only(planted),
        ] {
            order(&mut cluster, "n3", change.clone());
            for label in honest {
                assert_eq!(keys_of(&cluster, label), [new, old, planted], "{seed}: {change:?}");
            }
        }
        assert!(
            cluster
                .counters("n0")
                .iter()
                .any(|(name, count)| { name == "rejected_key_change_refused" && count > 0 })
        );
    }
}

/// A node that restarts with a new cookie may still accept the old cookie without ever marking it
/// as retired. Even so, a member that uses the old cookie must not be able to change keys.
#[test]
fn cookie_that_is_only_accepted_cannot_change_keys() {
    let mut cluster = SimCluster::new(1);
    let [old, new] = [other_cookie(), new_cookie()];
    let name = ClusterName::default();
    cluster.setup("n0").config.keys = KeyRing::new(&new, &name).accepting(&old);
    cluster.setup("thief").config.keys = KeyRing::new(&old, &name).accepting(&new);
    for label in ["n0", "thief"] {
        cluster.start(label);
    }
    cluster.connect("thief", &["n0"]);
    cluster.expect_complete_within(secs(5));
    let before = keys_of(&cluster, "n0");
    let change = KeyChange::Only(before[1]);
    cluster.command("thief", Command::ChangeKeys { request: RequestId(1), change });
    // This thief also knows the new cookie. Stop at its first refusal of a redial, which is sealed
    // with that cookie and so has the right to revoke it.
    for _ in 0..3_000 {
        cluster.run_for(chisme_sim::millis(10));
        let mut events = cluster.events_of("n0").iter();
        if events.any(|(_, event)| {
            matches!(event, chisme_proto::Event::Warning(Warning::Refused { .. }))
        }) {
            break;
        }
        assert_eq!(keys_of(&cluster, "n0"), before);
    }
    assert!(cluster.elapsed() > secs(10));
    let refused = ("rejected_key_change_refused".to_owned(), 1);
    assert!(cluster.counters("n0").iter().any(|counter| counter == refused));
}

#[test]
fn interrupted_rotation_is_completed_from_either_side() {
    for (seed, by) in few_seeds(2, 10).zip(["n0", "n3"].into_iter().cycle()) {
        let mut cluster = SimCluster::of(4, seed);
        cluster.expect_complete_within(secs(5));
        let [new, old] = add_new_key(&mut cluster);
        cluster.isolate("n3");
        order(&mut cluster, "n0", KeyChange::Seal(new));
        cluster.heal();
        cluster.expect_complete_within(secs(40));
        assert_eq!(keys_of(&cluster, "n3"), [old, new]);

        order(&mut cluster, by, KeyChange::Seal(new));
        order(&mut cluster, by, KeyChange::Only(new));
        assert!(cluster.running().iter().all(|label| keys_of(&cluster, label) == [new]), "{seed}");
    }
}

/// A node that missed a rotation switches to the new key when it gets a `Refused` reply. The switch
/// must also retire any key that a peer installed earlier, because an attacker with the old key
/// could have planted it.
#[test]
fn catching_up_with_a_rotation_retires_installed_keys() {
    let mut cluster = SimCluster::of(3, 1);
    cluster.expect_complete_within(secs(5));
    let old = keys_of(&cluster, "n0")[0];
    order(&mut cluster, "n0", KeyChange::Accept(other_cookie()));
    cluster.command("n2", Command::SetAccepted(vec![new_cookie()]));
    cluster.isolate("n2");
    for label in ["n0", "n1"] {
        let keys = KeyRing::new(&new_cookie(), &ClusterName::default());
        cluster.command(label, Command::SetKeys(keys));
    }
    order(&mut cluster, "n0", KeyChange::Revoke(old));
    cluster.heal();
    cluster.expect_complete_within(secs(40));
    let roles: Vec<KeyRole> = cluster.status("n2").keys.iter().map(|key| key.role).collect();
    assert_eq!(roles, [KeyRole::Primary, KeyRole::Retired]);
}

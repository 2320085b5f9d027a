//! A faulty member that has the key sends forged datagrams. No node may panic, and the views must
//! converge when the member stops sending.

use chisme_proto::Rejection;
use chisme_sim::{Datagram, SimCluster, few_seeds, millis, secs};
use rand::seq::IndexedRandom;

use super::forger::{
    BODY, LEAVING_ACK, PROBE, PROBE_ACK, RELAY, SWIM, UPDATES, cluster_with_forger, section,
};

#[test]
fn valid_forged_datagram_is_accepted() {
    let (mut cluster, mut forger, _) = cluster_with_forger(1);
    let session = cluster.session("n0").to_u64().to_be_bytes();
    let body = [forger.sender.clone(), section(BODY, &[0])].concat();
    // Stop the real process, whose datagrams would be rejected as replays after the forged one.
    cluster.power_off("mad");
    cluster.run_for(millis(20));
    let before = cluster.counters("n0");
    let forged = forger.seal(LEAVING_ACK, &session, &body);
    cluster.inject(forger.from, "n0", &forged);
    cluster.run_for(millis(3));
    let after = cluster.counters("n0");
    let rejected = |c: &chisme_proto::Counters| c.rejections().map(|(_, n)| n).sum::<u64>();
    assert_eq!(rejected(&before), rejected(&after), "{after:?}");
    assert!(after.datagrams_accepted > before.datagrams_accepted);
}

#[test]
fn malformed_datagram_is_counted_once() {
    let (mut cluster, mut forger, recorded) = cluster_with_forger(1);
    let target = cluster.address("n0");
    let model = recorded
        .iter()
        .rev()
        .find(|d| d.to == target && d.bytes[1] == SWIM)
        .expect("n0 was sent a SWIM datagram");
    let mut body = forger.sender.clone();
    body.extend_from_slice(&[BODY, 0, 1, 255]);
    let counted = |cluster: &SimCluster| {
        let c = cluster.counters("n0");
        let rejected = c.rejections().map(|(_, n)| n).sum::<u64>();
        (c.rejected(Rejection::Malformed), c.datagrams_received - c.datagrams_accepted - rejected)
    };
    for kind in [SWIM, PROBE, PROBE_ACK, RELAY, UPDATES] {
        let (malformed, uncounted) = counted(&cluster);
        let forged = forger.seal(kind, &model.bytes[14..22], &body);
        cluster.inject(forger.from, "n0", &forged);
        cluster.run_for(millis(3));
        assert_eq!(counted(&cluster), (malformed + 1, uncounted), "kind {kind}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn views_recover_from_forged_datagrams() {
    for seed in few_seeds(10, 100) {
        let (mut cluster, mut forger, recorded) = cluster_with_forger(seed);
        cluster.power_off("mad");
        for round in 0..3_000 {
            let running = cluster.running();
            let Some(label) = running.choose(&mut forger.rng).cloned() else { break };
            let (to, session) = (cluster.address(&label), cluster.session(&label));
            let wanted = session.to_u64().to_be_bytes();
            let models: Vec<&Datagram> =
                recorded.iter().filter(|d| d.to == to && d.bytes[14..22] == wanted).collect();
            let Some(&model) = models.choose(&mut forger.rng) else { continue };
            let forged = forger.forge(model);
            cluster.inject(forger.from, &label, &forged);
            if round % 4 == 0 {
                cluster.run_for(millis(25));
            }
        }
        // Let the last forged datagrams arrive, because they may still add nonexistent members.
        cluster.run_for(millis(100));
        let alive = cluster.running();
        cluster.expect_complete_within(secs(300));
        // A forged datagram may have changed the address used to reach a member. Wait until nodes
        // retry the preferred address, which they do every 200 s.
        cluster.run_for(secs(210));
        let since = cluster.now();
        cluster.run_for(secs(60));
        cluster.assert_complete();
        cluster.assert_quiet(since, &[]);
        assert_eq!(cluster.running(), alive);
    }
}

//! A faulty member that has the cookie must not cause lasting harm.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use chisme_proto::NodeState;
use chisme_sim::{Datagram, SimCluster, few_seeds, millis, secs, seeds};

use super::forger::{BODY, Forger, UPDATES, section, sections};

const LEAVING_ACK: u8 = 10;

/// Returns an eight-node cluster and, for each node, a forger that impersonates that node.
fn cluster_with_forgers(seed: u64) -> (SimCluster, BTreeMap<String, Forger>) {
    let mut cluster = SimCluster::new(seed);
    cluster.record_datagrams();
    (0..8).for_each(|n| cluster.start(&format!("n{n}")));
    cluster.expect_complete_within(secs(5));
    cluster.run_for(secs(15));
    let forger = |label: String| {
        let address = cluster.address(&label);
        let is_own = |sent: &&Datagram| sent.from == address;
        let last =
            cluster.recorded().iter().rev().find(is_own).expect("the node has sent a datagram");
        (label, Forger::after(last, seed))
    };
    let forgers = cluster.running().into_iter().map(forger).collect();
    (cluster, forgers)
}

#[test]
#[ignore = "slow: a long simulation"]
fn forged_sequence_number_isolates_nobody() {
    for (seed, ahead) in seeds(5).flat_map(|seed| [1 << 62, 5_000].map(|ahead| (seed, ahead))) {
        let (mut cluster, mut forgers) = cluster_with_forgers(seed);
        let since = cluster.now();
        for label in cluster.running() {
            let receiver = cluster.session(&label).to_u64().to_be_bytes();
            for (name, forger) in &mut forgers {
                if *name != label {
                    forger.sequence = ahead;
                    let body = [forger.sender.clone(), section(BODY, &[0])].concat();
                    let forged = forger.seal(LEAVING_ACK, &receiver, &body);
                    cluster.inject(forger.from, &label, &forged);
                }
            }
        }
        cluster.run_for(secs(60));
        cluster.assert_complete();
        assert_eq!(cluster.count_kind("down", since), 0, "seed {seed}, {ahead} ahead");
    }
}

const ECHO: u8 = 7;
const ECHO_REPLY: u8 = 8;
const NOTICE: u8 = 12;
const CONFLICT: u8 = 1;

/// A faulty member that fakes name conflicts. It tells a node that a newer process has taken the
/// node's name, then impersonates that process.
struct Impostor {
    /// The address at which the fake processes appear to run.
    address: SocketAddr,
    /// The fake session claimed for each name.
    claimed: BTreeMap<String, u64>,
    forgers: BTreeMap<String, Forger>,
    read: usize,
}

impl Impostor {
    fn claim_all_names(cluster: &mut SimCluster, forgers: BTreeMap<String, Forger>) -> Self {
        let names = cluster.running();
        Self::claim(cluster, forgers, &names)
    }

    fn claim(
        cluster: &mut SimCluster,
        mut forgers: BTreeMap<String, Forger>,
        names: &[String],
    ) -> Self {
        cluster.setup("impostor");
        let address = cluster.address("impostor");
        let IpAddr::V4(ip) = address.ip() else { panic!("machines have IPv4 addresses") };
        let mut claimed = BTreeMap::new();
        for label in names.iter().cloned() {
            let session = cluster.session(&label).to_u64();
            let newer = session + (5 << 22);
            // Encode the endpoints: only an IPv4 address, with port 4747 as a varint.
            let address = [&[1], &ip.octets()[..], &[251, 139, 18]].concat();
            let notice = [&[CONFLICT], &newer.to_be_bytes()[..], &address].concat();
            // Impersonate a different member, because a node rejects datagrams from itself.
            let liar = if label == "n7" { "n0" } else { "n7" };
            let liar = forgers.get_mut(liar).expect("one of eight");
            let body = [liar.sender.clone(), section(BODY, &notice)].concat();
            let forged = liar.seal(NOTICE, &session.to_be_bytes(), &body);
            cluster.inject(liar.from, &label, &forged);
            claimed.insert(label, newer);
        }
        Self { address, claimed, forgers, read: cluster.recorded().len() }
    }

    /// Runs for `duration`, answering the `Echo` requests that nodes send to check whether a fake
    /// process is alive.
    fn answer_for(&mut self, cluster: &mut SimCluster, duration: Duration) {
        let end = cluster.now() + duration;
        while cluster.now() < end {
            let new = cluster.recorded()[self.read..].to_vec();
            self.read += new.len();
            for question in new.iter().filter(|d| d.to == self.address && d.bytes[1] == ECHO) {
                let running = cluster.running();
                let asker = running.iter().find(|label| cluster.address(label) == question.from);
                let Some(asker) = asker else { continue };
                let forger = self.forgers.get_mut(asker).expect("there is one for each name");
                forger.session = self.claimed[asker];
                // Extract the token by stripping the section header and the two trailing one-byte
                // fields.
                let echo = &sections(question)[1];
                let token = &echo[3..echo.len() - 2];
                let body = [forger.sender.clone(), section(BODY, token)].concat();
                let reply = forger.seal(ECHO_REPLY, &question.bytes[6..14], &body);
                cluster.inject(self.address, asker, &reply);
            }
            cluster.run_for(millis(10));
        }
    }
}

#[test]
fn short_name_claims_disturb_nobody() {
    for seed in few_seeds(2, 6) {
        let (mut cluster, forgers) = cluster_with_forgers(seed);
        let mut impostor = Impostor::claim_all_names(&mut cluster, forgers);
        impostor.answer_for(&mut cluster, secs(5));
        cluster.expect_complete_within(secs(30));
        assert_eq!(cluster.running().len(), 8);
        cluster.run_for(secs(60));
        cluster.assert_complete();
    }
}

#[test]
fn node_gives_way_after_ten_second_name_claim() {
    for seed in seeds(3) {
        let (mut cluster, forgers) = cluster_with_forgers(seed);
        let mut impostor = Impostor::claim(&mut cluster, forgers, &["n0".to_owned()]);
        impostor.answer_for(&mut cluster, millis(9_900));
        assert_eq!(cluster.connectivity("n0").state, NodeState::Joined);
        impostor.answer_for(&mut cluster, secs(1));
        assert_eq!(cluster.connectivity("n0").state, NodeState::Joining);
        cluster.expect_complete_within(secs(30));
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn cluster_recovers_after_all_names_were_claimed() {
    for seed in few_seeds(3, 10) {
        let (mut cluster, forgers) = cluster_with_forgers(seed);
        let mut impostor = Impostor::claim_all_names(&mut cluster, forgers);
        impostor.answer_for(&mut cluster, secs(40));
        assert_eq!(cluster.running().len(), 8);
        cluster.expect_complete_within(secs(30));
    }
}

/// Returns a Body section that announces `count` nonexistent members, numbered from `first`. If
/// `victim` is set, they all use that IP address.
fn invented_members(first: u16, count: u16, victim: Option<[u8; 4]>) -> Vec<u8> {
    let mut packet = count.to_be_bytes().to_vec();
    for number in first..first + count {
        let name = format!("ghost{number}@sim");
        let [high, low] = number.to_be_bytes();
        packet.push(u8::try_from(name.len()).expect("short"));
        packet.extend_from_slice(name.as_bytes());
        packet.push(1);
        packet.extend_from_slice(&victim.unwrap_or([10, 200, high, low]));
        packet.extend_from_slice(&[251, 139, 18]);
        packet.extend_from_slice(&(0x687d_902f_0000_0000 + u64::from(number)).to_be_bytes());
        // Incarnation 0, no flags, a `max_freeze` of 10 s, state alive.
        packet.extend_from_slice(&[0, 0, 20, 0]);
    }
    section(BODY, &packet)
}

#[test]
#[ignore = "slow: a long simulation"]
fn invented_members_hide_no_crash() {
    const INVENTED: u16 = 5_000;
    const IN_ONE: u16 = 25;
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut forgers) = cluster_with_forgers(seed);
        let liar = forgers.get_mut("n7").expect("one of eight");
        let first_number = liar.last_sequence + 1;
        let mut crashed = None;
        for first in (0..INVENTED).step_by(usize::from(IN_ONE)) {
            let body = [liar.sender.clone(), invented_members(first, IN_ONE, None)].concat();
            for label in cluster.running().iter().filter(|label| *label != "n7") {
                // Replay windows are per receiver, so all receivers can get the same sequence
                // number.
                liar.sequence = first_number + u64::from(first / IN_ONE);
                let receiver = cluster.session(label).to_u64().to_be_bytes();
                let forged = liar.seal(UPDATES, &receiver, &body);
                cluster.inject(liar.from, label, &forged);
            }
            cluster.run_for(millis(25));
            if first == INVENTED / 2 {
                cluster.power_off("n3");
                crashed = Some(cluster.now());
            }
        }
        let (ended, crashed) = (cluster.now(), crashed.expect("half way"));
        // Detecting the real crash takes 7 to 17 s, because most probes are wasted on the fake
        // members.
        let until_known = secs(20) - (ended - crashed);
        cluster.expect_within(until_known, "all nodes report the real crash", |cluster| {
            let mut others = cluster.running().into_iter();
            others.all(|label| cluster.when(&label, "down n3", crashed).is_some())
        });
        let left = secs(30) - (cluster.now() - ended);
        cluster.expect_complete_within(left);
        assert!(cluster.counters("n0").reports_limited > 0);
    }
}

/// A faulty member announces thousands of fake members to a node that has just joined. Every fake
/// member has the IP address of a victim host outside the cluster.
#[test]
#[ignore = "slow: a long simulation"]
fn newcomer_soon_forgets_invented_members() {
    const INVENTED: u16 = 6_500;
    const IN_ONE: u16 = 25;
    const VICTIM: [u8; 4] = [10, 201, 0, 1];
    for seed in few_seeds(2, 6) {
        let (mut cluster, mut forgers) = cluster_with_forgers(seed);
        let liar = forgers.get_mut("n7").expect("one of eight");
        cluster.start("new");
        cluster.expect_within(secs(2), "the newcomer is a member", |c| c.up_view("new").len() == 8);
        let met = cluster.now();
        let recorded = cluster.recorded().len();
        let receiver = cluster.session("new").to_u64().to_be_bytes();
        for first in (0..INVENTED).step_by(usize::from(IN_ONE)) {
            liar.sequence = liar.last_sequence + 1 + u64::from(first / IN_ONE);
            let body =
                [liar.sender.clone(), invented_members(first, IN_ONE, Some(VICTIM))].concat();
            let forged = liar.seal(UPDATES, &receiver, &body);
            cluster.inject(liar.from, "new", &forged);
            cluster.run_for(millis(20));
        }
        cluster.run_for(secs(30) - (cluster.now() - met));
        assert_eq!(cluster.up_view("new").len(), 8, "30 s after it has met the cluster");
        let sent = cluster.recorded()[recorded..].iter();
        let bytes: usize = sent
            .filter(|sent| sent.to.ip() == std::net::IpAddr::from(VICTIM))
            .map(|sent| sent.bytes.len())
            .sum();
        assert!((1..2_000_000).contains(&bytes), "the victim gets {bytes} bytes");
    }
}

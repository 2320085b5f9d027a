//! Unauthenticated datagrams have no effect and get no response, but are counted by reason.

use std::net::{SocketAddr, UdpSocket};
use std::process::Command;
use std::time::Duration;

use socket2::SockRef;

use crate::harness::{Agent, Loopback, Run, Spec, cpu_lock, holds_for, secs, until};

/// The maximum length of a UDP payload.
const LARGEST: usize = 65_507;

/// Two members, and the socket of an attacker without the cookie.
struct AttackedPair {
    loopback: Loopback,
    one: Agent,
    two: Agent,
    stranger: UdpSocket,
}

impl AttackedPair {
    #[track_caller]
    fn start() -> Self {
        let loopback = Loopback::new();
        let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
        let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
        one.expect_view(&[&two.name]);
        two.expect_view(&[&one.name]);
        let stranger = UdpSocket::bind(loopback.at(9)).expect("bind the socket");
        // Enlarge the send buffer, because the macOS default limits datagrams to 9,216 bytes.
        SockRef::from(&stranger).set_send_buffer_size(2 * LARGEST).expect("a size");
        stranger.set_read_timeout(Some(Duration::from_millis(300))).expect("a timeout");
        Self { loopback, one, two, stranger }
    }

    /// Sends one datagram to the first member and waits until one of the rejection counters in
    /// `reasons` increases.
    #[track_caller]
    fn expect_rejected(&self, bytes: &[u8], reasons: &[&str]) {
        let count = || {
            let counters = &self.one.status()["counters"];
            reasons.iter().map(|reason| counters[reason].as_u64().expect("a counter")).sum::<u64>()
        };
        let before = count();
        self.stranger.send_to(bytes, self.loopback.at(1)).expect("send the datagram");
        let start: Vec<_> = bytes.iter().take(24).collect();
        let what = format!("{} bytes {start:02x?} are counted as {reasons:?}", bytes.len());
        until(&what, || count() > before);
    }

    /// Checks that the attacker got no answer.
    #[track_caller]
    fn expect_silence(&self) {
        let answer = self.stranger.recv(&mut [0; 2048]);
        assert!(answer.is_err(), "an answer of {answer:?} bytes to a stranger");
    }

    /// Checks that the attacker got no answer and that the views of both members are unchanged.
    #[track_caller]
    fn expect_unaffected(&self) {
        self.expect_silence();
        for agent in [&self.one, &self.two] {
            let changes = agent.since_without_suspicions(0);
            assert_eq!(changes.len(), 2, "ready and one up: {changes:?}");
            assert_eq!(agent.view().len(), 1);
        }
    }
}

const ANY: [&str; 4] =
    ["rejected_malformed", "rejected_unknown_key", "rejected_bad_tag", "rejected_wrong_version"];

#[test]
#[ignore = "slow: waits for real timeouts"]
fn garbage_is_counted_and_never_answered() {
    let pair = AttackedPair::start();
    pair.expect_rejected(&[], &["rejected_malformed"]);
    pair.expect_rejected(&[0], &ANY);
    pair.expect_rejected(&[1], &ANY);
    pair.expect_rejected(&[0xff; 1232], &ANY);
    pair.expect_rejected(&[1; 1233], &["rejected_too_large"]);
    pair.expect_rejected(&[7; LARGEST], &["rejected_too_large"]);
    for seed in 1..50_u64 {
        let len = usize::try_from(seed * 25).expect("the value fits");
        pair.expect_rejected(&noise(seed, len), &ANY);
    }
    pair.expect_unaffected();
    let status = pair.one.run(&["status"]).expect_success();
    assert!(status.contains("too_large"), "the operator sees the reasons: {status}");
}

#[test]
#[ignore = "needs ps"]
fn flood_leaves_views_and_memory_unchanged() {
    cpu_lock::acquire();
    let pair = AttackedPair::start();
    let before = resident_kib(&pair.one);
    let payloads: Vec<_> = (1..200).map(|seed| noise(seed, 20 + seed as usize * 6)).collect();
    let target: SocketAddr = pair.loopback.at(1).parse().expect("an address");
    let sent = 500_000;
    for payload in payloads.iter().cycle().take(sent) {
        // Ignore send errors because the flood may fill the socket buffer.
        let _ = pair.stranger.send_to(payload, target);
    }
    let after = resident_kib(&pair.one);
    until("the agent answers its clients again", || pair.one.run(&["nodes"]).succeeded());
    let counted: u64 = ANY.iter().map(|reason| pair.one.counter(reason)).sum();
    assert!(counted > 1000, "{counted} of {sent} were counted");
    assert!(after < before + 4096, "{before} KiB before, {after} KiB after {sent} datagrams");
    // Tolerate brief suspicions because the flood may crowd acks out of the socket buffer.
    let up = |agent: &Agent| {
        agent.view().len() == 1 && agent.changes().iter().all(|c| c.event != "down")
    };
    holds_for("no member is down", secs(6), || up(&pair.one) && up(&pair.two));
    pair.expect_silence();
    let lines = pair.one.log().lines().filter(|line| line.contains("WARN")).count();
    assert!(lines < 10, "{lines} warnings of one flood");
}

fn resident_kib(agent: &Agent) -> u64 {
    let pid = agent.pid().as_raw_nonzero().to_string();
    let size = Run::of(Command::new("ps").args(["-o", "rss=", "-p", &pid])).expect_success();
    size.trim().parse().expect("a number")
}

/// Returns deterministic pseudo-random bytes (xorshift).
fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()[3]
    };
    (0..len).map(|_| next()).collect()
}

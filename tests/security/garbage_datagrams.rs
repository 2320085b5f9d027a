//! Datagrams that are not authentic: they change nothing, are counted by reason, and get no answer.

use std::net::{SocketAddr, UdpSocket};
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit};
use tempfile::TempDir;

use crate::harness::{
    Agent, Loopback, Relay, Spec, needs, secs, turn, until, whenever_until, write_private,
};

/// The maximum length of a UDP payload.
const LARGEST: usize = 65_507;

/// Two members, and the socket of an attacker without the cookie.
struct Besieged {
    loopback: Loopback,
    one: Agent,
    two: Agent,
    stranger: UdpSocket,
}

impl Besieged {
    #[track_caller]
    fn start() -> Self {
        let loopback = Loopback::new();
        let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
        let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
        one.expect_view(&[&two.name]);
        two.expect_view(&[&one.name]);
        let stranger = UdpSocket::bind((loopback.ip(66), 0)).expect("loopback");
        stranger.set_read_timeout(Some(Duration::from_millis(300))).expect("a timeout");
        Self { loopback, one, two, stranger }
    }

    /// Sends one datagram to the first member, and waits until it is counted under one of
    /// `reasons`.
    #[track_caller]
    fn expect_rejected(&self, bytes: &[u8], reasons: &[&str]) {
        let count = || {
            let counters = &self.one.status()["counters"];
            reasons.iter().map(|reason| counters[reason].as_u64().expect("a counter")).sum::<u64>()
        };
        let before = count();
        self.stranger.send_to(bytes, self.loopback.at(1)).expect("loopback takes it");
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
    fn expect_unmoved(&self) {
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
fn garbage_is_counted_and_never_answered() {
    let siege = Besieged::start();
    siege.expect_rejected(&[], &["rejected_malformed"]);
    siege.expect_rejected(&[0], &ANY);
    siege.expect_rejected(&[1], &ANY);
    siege.expect_rejected(&[0xff; 1232], &ANY);
    siege.expect_rejected(&[1; 1233], &["rejected_too_large"]);
    siege.expect_rejected(&[7; LARGEST], &["rejected_too_large"]);
    for seed in 1..50_u64 {
        let len = usize::try_from(seed * 25).expect("small");
        siege.expect_rejected(&noise(seed, len), &ANY);
    }
    siege.expect_unmoved();
    let status = siege.one.run(&["status"]).expect_success();
    assert!(status.contains("too_large"), "the operator sees the reasons: {status}");
}

#[test]
fn flood_leaves_views_and_memory_unchanged() {
    turn::take();
    let siege = Besieged::start();
    let before = resident_kib(&siege.one);
    let payloads: Vec<_> = (1..200).map(|seed| noise(seed, 20 + seed as usize * 6)).collect();
    let target: SocketAddr = siege.loopback.at(1).parse().expect("an address");
    let sent = 500_000;
    for payload in payloads.iter().cycle().take(sent) {
        // Sending may fail because the socket buffer is full.
        let _ = siege.stranger.send_to(payload, target);
    }
    let after = resident_kib(&siege.one);
    until("the agent answers its clients again", || siege.one.run(&["nodes"]).succeeded());
    let counted: u64 = ANY.iter().map(|reason| siege.one.counter(reason)).sum();
    assert!(counted > 1000, "{counted} of {sent} were counted");
    assert!(after < before + 4096, "{before} KiB before, {after} KiB after {sent} datagrams");
    // The flood may fill the socket buffer, so that answers are lost and a short suspicion occurs.
    let up = |agent: &Agent| {
        agent.view().len() == 1 && agent.changes().iter().all(|c| c.event != "down")
    };
    whenever_until("no member is down", secs(6), || up(&siege.one) && up(&siege.two));
    siege.expect_silence();
    let lines = siege.one.log().lines().filter(|line| line.contains("WARN")).count();
    assert!(lines < 10, "{lines} warnings of one flood");
}

/// Two members, and all datagrams from the first to the second, recorded by a relay.
struct Recorded {
    loopback: Loopback,
    relay: Relay,
    one: Agent,
    two: Agent,
    datagrams: Vec<Vec<u8>>,
}

impl Recorded {
    #[track_caller]
    fn start() -> Self {
        Self::start_with(&[])
    }

    #[track_caller]
    fn start_with(arguments: &[&str]) -> Self {
        let loopback = Loopback::new();
        let relay = Relay::start(&loopback.at(9), &loopback.at(2), &loopback.at(1));
        let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).args(arguments).start_ready();
        let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
        let two = two.args(&["--advertise", &loopback.at(9)]).args(arguments).start_ready();
        one.expect_view(&[&two.name]);
        until("n1 has spoken to n2 through the relay", || relay.seen().len() > 5);
        let datagrams = relay.seen();
        Self { loopback, relay, one, two, datagrams }
    }

    /// Sends `datagrams` from the address of the relay, and waits until each is rejected.
    #[track_caller]
    fn expect_rejected(&self, what: &str, to: &Agent, at: &str, datagrams: &[Vec<u8>]) {
        let before = rejected(to);
        for (sent, datagram) in (1..).zip(datagrams) {
            self.relay.send(datagram, at);
            // Send only as many at a time as the socket buffer holds.
            if sent % 64 == 0 || usize::try_from(sent) == Ok(datagrams.len()) {
                until(what, || rejected(to) >= before + sent);
            }
        }
    }
}

/// The agents change one after the other, while both are members.
#[test]
fn encrypted_datagrams_hide_names() {
    let dir = tempfile::TempDir::new().expect("a directory");
    let path = dir.path().join("chisme.toml");
    let write = |encrypt: bool| {
        std::fs::write(&path, format!("encrypt = {encrypt}\n")).expect("the directory is ours");
    };
    write(false);
    let tape = Recorded::start_with(&["--config", path.to_str().expect("text")]);
    let has_name = |datagram: &Vec<u8>| datagram.windows(3).any(|bytes| bytes == b"n1@");
    assert!(tape.datagrams.iter().all(has_name));
    for encrypt in [true, false] {
        write(encrypt);
        let mut mark = 0;
        for agent in [&tape.one, &tape.two] {
            agent.signal(Signal::HUP);
            let verb = if encrypt { "are encrypted" } else { "are no longer encrypted" };
            agent.expect_log(&[verb]);
            mark = tape.relay.seen().len();
        }
        // Datagrams from before the change may still be on their way.
        let since_change = || {
            let seen = tape.relay.seen().into_iter().skip(mark);
            seen.skip_while(|datagram| has_name(datagram) == encrypt).collect::<Vec<_>>()
        };
        until("n1 has sent more", || since_change().len() >= 3);
        assert!(since_change().iter().all(|datagram| has_name(datagram) != encrypt));
    }
    for agent in [&tape.one, &tape.two] {
        assert_eq!(agent.since_without_suspicions(0).len(), 2, "ready and up: {agent:?}");
    }
}

/// Follows the steps of the guide.
#[test]
fn running_cluster_moves_to_required_encryption_without_downtime() {
    let (loopback, dir) = (Loopback::new(), TempDir::new().expect("a directory"));
    let path = dir.path().join("chisme.toml");
    write_private(&path, "encrypt = false\n");
    let agents = [1, 2, 3].map(|host| {
        let spec = Spec::named(&format!("n{host}")).bind(&loopback.at(host));
        let spec = spec.seeds(&[&loopback.at(1)]);
        spec.args(&["--config", path.to_str().expect("text")]).start_ready()
    });
    until("they see each other", || agents.iter().all(|agent| agent.view().len() == 2));
    for (value, shown) in [("true", "true"), ("'required'", "required")] {
        write_private(&path, &format!("encrypt = {value}\n"));
        for agent in &agents {
            agent.signal(Signal::HUP);
            until("the setting is applied", || agent.status()["encrypt"] == shown);
            for peer in agents.iter().filter(|peer| peer.name != agent.name) {
                agent.run(&["ping", &peer.name]).expect_success();
                peer.run(&["ping", &agent.name]).expect_success();
            }
        }
    }
    for agent in &agents {
        assert_eq!(agent.counter("rejected_unencrypted"), 0);
        assert!(agent.changes().iter().all(|change| change.event != "down"), "{agent:?}");
    }
}

#[test]
fn required_encryption_rejects_plain_datagrams() {
    let loopback = Loopback::new();
    let strict = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let strict = strict.env("CHISME_ENCRYPT", "required").start_ready();
    let second = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
    let plain = second.start_ready();
    let problem = format!("from {} were dropped (unencrypted): this agent has", loopback.ip(2));
    until("n1 reports it", || strict.status()["problems"].to_string().contains(&problem));
    until("n2 has retried", || strict.counter("rejected_unencrypted") > 1);
    assert!(strict.view().is_empty() && plain.view().is_empty());
    assert_eq!(plain.counter("datagrams_received"), 0, "nothing was answered");
    assert!(plain.run(&["status"]).expect_success().contains("the seeds require encryption"));

    drop(plain);
    let encrypting = second.args(&["--encrypt", "true"]).start_ready();
    strict.expect_view(&[&encrypting.name]);
    Spec::named("n3").args(&["--encrypt", "always"]).run().expect_refused(&["required"]);
}

/// The stranger knows the cookie, and a member that is not so strict.
#[test]
fn nodes_outside_of_allowed_networks_are_ignored() {
    let loopback = Loopback::new();
    let only = |host| format!("{}/32", loopback.ip(host));
    let strict = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let one = strict.args(&["--allow", &only(2)]).start_ready();
    // The address of the other family is not allowed, and does not matter.
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
    let two = two.args(&["--bind", "[::1]:0"]).start_ready();
    one.expect_view(&[&two.name]);
    let seeds = [&*loopback.at(1), &loopback.at(2)];
    let stranger = Spec::named("n3").seeds(&seeds).bind(&loopback.at(3)).start_ready();
    two.expect_view(&[&one.name, &stranger.name]);
    until("n1 has rejected it", || one.counter("rejected_not_allowed") > 0);
    whenever_until("n1 never sees it", secs(4), || one.view().len() == 1);

    let lost = Spec::named("n4").seeds(&[&loopback.at(1)]).bind(&loopback.at(4));
    let lost = lost.args(&["--allow", &only(9)]).start_ready();
    lost.expect_log(&["allows only networks without its own address"]);
    let reason = "outside of the networks that this node allows";
    until("it says why it is alone", || lost.run(&["status"]).stdout.contains(reason));
}

/// Recorded datagrams of a member are rejected when they are replayed, truncated, or changed by one
/// bit.
#[test]
fn recorded_datagrams_are_rejected() {
    let tape = Recorded::start();
    let (two, at) = (&tape.two, tape.loopback.at(2));
    let replayed = two.counter("rejected_replayed");
    tape.expect_rejected("each repetition is rejected", two, &at, &tape.datagrams);
    assert!(two.counter("rejected_replayed") > replayed, "{}", two.status());

    let sample = tape.datagrams.iter().max_by_key(|bytes| bytes.len()).expect("more than five");
    let cut: Vec<_> = (0..sample.len()).map(|len| sample[..len].to_vec()).collect();
    tape.expect_rejected("each truncation is rejected", two, &at, &cut);
    let flip = |bit: usize| {
        let mut flipped = sample.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        flipped
    };
    let flipped: Vec<_> = (0..sample.len() * 8).map(flip).collect();
    tape.expect_rejected("each flipped bit is rejected", two, &at, &flipped);
    for agent in [&tape.one, two] {
        assert_eq!(agent.since_without_suspicions(0).len(), 2, "ready and up: {agent:?}");
    }
}

/// Every datagram except a Hello names the session that it is for.
#[test]
fn recorded_datagrams_are_rejected_by_other_nodes() {
    let mut tape = Recorded::start();
    let (first, second) = (tape.loopback.at(1), tape.loopback.at(2));
    let names_a_receiver = |bytes: &&Vec<u8>| bytes[14..22].iter().any(|&byte| byte != 0);
    let addressed: Vec<_> = tape.datagrams.iter().filter(names_a_receiver).cloned().collect();
    assert!(addressed.len() > 3);
    tape.expect_rejected("n1 rejects the datagrams for n2", &tape.one, &first, &addressed);

    tape.two.crash();
    let spec = tape.two.spec().clone();
    tape.two = spec.start_ready();
    tape.two.expect_view(&[&tape.one.name]);
    until("n1 has taken the new one in", || tape.one.count("up", &tape.two.name) == 2);
    let (mark, other_mark) = (tape.one.mark(), tape.two.mark());
    tape.expect_rejected(
        "the next process with that name rejects them",
        &tape.two,
        &second,
        &addressed,
    );
    for datagram in &tape.datagrams {
        tape.relay.send(datagram, &second);
        tape.relay.send(datagram, &first);
    }
    whenever_until("no view changes", secs(3), || {
        tape.one.since_without_suspicions(mark).is_empty()
            && tape.two.since_without_suspicions(other_mark).is_empty()
    });
}

#[test]
fn cluster_with_same_cookie_gets_no_answer() {
    let loopback = Loopback::new();
    let red = Spec::named("red").no_seeds().args(&["--cluster", "red"]).bind(&loopback.at(1));
    let red = red.start_ready();
    let blue = Spec::named("blue").args(&["--cluster", "blue"]).seeds(&[&loopback.at(1)]);
    let blue = blue.bind(&loopback.at(2)).start_ready();
    until("red has heard blue", || red.counter("rejected_unknown_key") > 1);
    assert!(red.view().is_empty() && blue.view().is_empty());
    assert_eq!(blue.counter("datagrams_received"), 0, "nothing was answered");
    red.expect_log(&["cookie", "cluster"]);
}

/// A core dump would contain the cookie.
#[test]
fn agent_leaves_no_core_dump() {
    let dir = TempDir::new().expect("a directory");
    let allow = |pid| {
        let limit = getrlimit(Resource::Core).maximum;
        prlimit(Some(pid), Resource::Core, Rlimit { current: limit, maximum: limit })
            .expect("the process is ours");
    };
    let mut other =
        Command::new("sleep").arg("60").current_dir(&dir).spawn().expect("coreutils are there");
    allow(Pid::from_child(&other));
    kill_process(Pid::from_child(&other), Signal::ABORT).expect("it runs");
    if !other.wait().expect("it is our child").core_dumped() {
        return needs::say("skipped: this machine keeps no core dumps");
    }
    let mut agent = Spec::named("n1").no_seeds().bind(&Loopback::new().at(1)).start_ready();
    allow(agent.pid());
    agent.signal(Signal::ABORT);
    let status = agent.ended();
    assert!(status.signal().is_some() && !status.core_dumped(), "{status:?}");
}

fn rejected(agent: &Agent) -> u64 {
    let status = agent.status();
    let counters = status["counters"].as_object().expect("an object");
    let rejections = counters.iter().filter(|(name, _)| name.starts_with("rejected_"));
    rejections.filter_map(|(_, count)| count.as_u64()).sum()
}

fn resident_kib(agent: &Agent) -> u64 {
    let path = format!("/proc/{}/status", agent.pid().as_raw_nonzero());
    let status = std::fs::read_to_string(path).expect("the process is there");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a line");
    line.trim().trim_end_matches("kB").trim().parse().expect("a number")
}

/// Returns pseudo-random bytes (xorshift), the same for the same seed.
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

//! Tests that `Missed` precedes every gap in a sender's messages, even across sender restarts,
//! under random restarts, partitions and packet loss.

use std::collections::BTreeMap;

use chisme_proto::{Event, Instant, Received, RequestId, Session};
use chisme_sim::{SimCluster, few_seeds, millis, secs};
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::fixtures::{settled, texts};

const LABELS: [&str; 5] = ["n0", "n1", "n2", "n3", "n4"];

/// A published message. Its payload is its index in `Run::sent`.
struct Sent {
    sender: &'static str,
    session: Session,
    at: Instant,
    request: RequestId,
    is_confirmed: bool,
}

/// The messages and peers that one process has seen.
struct Reader {
    label: &'static str,
    received: Vec<(Instant, Received)>,
    /// The time at which this process first emitted `Up` for each peer session.
    met: BTreeMap<Session, Instant>,
}

struct Run {
    cluster: SimCluster,
    rng: ChaCha8Rng,
    sent: Vec<Sent>,
    readers: Vec<Reader>,
    leaving: Vec<&'static str>,
}

impl Run {
    /// Runs a cluster through a random sequence of publishes and faults.
    fn with_faults(seed: u64) -> Self {
        let mut run = Self {
            cluster: settled(LABELS.len(), seed),
            rng: ChaCha8Rng::seed_from_u64(seed),
            sent: Vec::new(),
            readers: Vec::new(),
            leaving: Vec::new(),
        };
        (0..600).for_each(|_| run.step());
        run
    }

    fn step(&mut self) {
        let label = *LABELS.choose(&mut self.rng).expect("there are nodes");
        let is_active = self.cluster.is_running(label) && !self.leaving.contains(&label);
        match self.rng.random_range(0..100) {
            0..70 if is_active => self.publish(label),
            70..78 if is_active => {
                self.cluster.leave(label);
                self.leaving.push(label);
            }
            78..80 if is_active => self.cluster.kill(label),
            80..82 => self.cluster.isolate(label),
            82 => self.cluster.partition(&LABELS[..2]),
            83..90 => self.cluster.heal(),
            90..93 => {
                let loss = [0.0, 0.0, 0.3, 0.7].choose(&mut self.rng).expect("there are rates");
                self.cluster.loss(*loss);
            }
            _ if !self.cluster.is_running(label) => {
                self.close(label);
                self.leaving.retain(|other| *other != label);
                self.cluster.start(label);
            }
            _ => {}
        }
        self.cluster.run_for(millis(self.rng.random_range(1..300)));
    }

    fn publish(&mut self, sender: &'static str) {
        let at = self.cluster.now();
        let request = self.cluster.publish(sender, "cache", &self.sent.len().to_string());
        let session = self.cluster.session(sender);
        self.sent.push(Sent { sender, session, at, request, is_confirmed: false });
    }

    /// Saves the results from a node's process log, before a restart resets the log.
    fn close(&mut self, label: &'static str) {
        let log = self.cluster.log(label);
        for sent in self.sent.iter_mut().filter(|sent| sent.sender == label) {
            sent.is_confirmed |= log.published.contains(&(sent.request, Ok(())));
        }
        let mut met = BTreeMap::new();
        for (at, event) in &log.events {
            if let Event::Up(member) = event {
                met.entry(member.session).or_insert(*at);
            }
        }
        self.readers.push(Reader { label, received: log.received.clone(), met });
    }
}

/// Describes each message for which `reader` received neither the message itself nor a `Missed`
/// notification.
fn silent_gaps(reader: &Reader, sent: &[Sent]) -> Vec<String> {
    let mut gaps = Vec::new();
    let mut last_missed = Instant::default();
    // For each sender, the last message received and whether a `Missed` has arrived since.
    let mut last: BTreeMap<&str, (usize, bool)> = BTreeMap::new();
    for (at, received) in &reader.received {
        let Received::Message(message) = received else {
            last_missed = *at;
            last.values_mut().for_each(|(_, is_warned)| *is_warned = true);
            continue;
        };
        let number: usize = message.text().parse().expect("a position");
        let sender = sent[number].sender;
        let before = last.insert(sender, (number, false));
        let first_skipped = before.map_or(0, |(previous, _)| previous + 1).min(number);
        let is_warned = before.is_none_or(|(_, is_warned)| is_warned);
        for due in &sent[first_skipped..number] {
            // A gap only has to be reported if the reader had already seen the sending process come
            // up.
            let is_known = reader.met.get(&due.session).is_some_and(|met| met <= at);
            let is_due = due.sender == sender && due.is_confirmed && is_known;
            if is_due && !(is_warned && last_missed >= due.at) {
                gaps.push(format!("{} got {number} without the message before it", reader.label));
            }
        }
    }
    gaps
}

#[test]
#[ignore = "slow: a long simulation"]
fn missed_comes_before_each_gap_under_random_faults() {
    for seed in few_seeds(10, 250) {
        let mut run = Run::with_faults(seed);
        LABELS.into_iter().for_each(|label| run.close(label));
        for reader in &run.readers {
            assert_eq!(silent_gaps(reader, &run.sent), [""; 0], "seed {seed}");
        }
    }
}

/// `Missed` must be reported soon after the fault, not deferred until a restarted sender publishes
/// again.
#[test]
#[ignore = "slow: a long simulation"]
fn missed_is_not_reported_long_after_the_faults() {
    for seed in few_seeds(10, 250) {
        let mut cluster = Run::with_faults(seed).cluster;
        cluster.heal();
        cluster.loss(0.0);
        cluster.run_for(secs(2));
        for label in LABELS {
            if !cluster.is_running(label) {
                cluster.start(label);
            }
        }
        cluster.run_for(secs(90));
        let before = cluster.missed();
        for label in LABELS {
            cluster.publish(label, "cache", "much later");
        }
        cluster.run_for(secs(5));
        assert_eq!(cluster.missed(), before, "seed {seed}");
    }
}

/// One node is frozen while all the others restart. The sender's clock is set back, so its new
/// session ID is lower than its old one. Only the frozen node remembers the old session.
#[test]
#[ignore = "slow: a long simulation"]
fn message_from_unknown_old_session_is_not_delivered_out_of_order() {
    for seed in few_seeds(10, 40) {
        let mut cluster = settled(5, seed);
        cluster.publish("n1", "cache", "old");
        cluster.run_for(millis(100 + 100 * (seed % 10)));
        cluster.leave("n1");
        cluster.run_for(secs(1));
        cluster.freeze("n4");
        cluster.setup("n1").clock_offset = -3_600;
        for label in &LABELS[..4] {
            if cluster.is_running(label) {
                cluster.kill(label);
            }
        }
        for label in &LABELS[..4] {
            cluster.start(label);
        }
        cluster.run_for(secs(10));
        cluster.publish("n1", "cache", "new");
        cluster.run_for(secs(2));
        cluster.thaw("n4");
        cluster.run_for(secs(30));
        for label in ["n0", "n2", "n3"] {
            assert_eq!(texts(&cluster, label), ["new"], "seed {seed}, {label}");
        }
    }
}

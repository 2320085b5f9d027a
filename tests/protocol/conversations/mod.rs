//! Golden tests for protocol exchanges. Each text file in this directory lists commands, and the
//! datagrams and events that they should produce.
//!
//! After changing the protocol, regenerate the files and review the diff:
//! `UPDATE_EXPECT=1 cargo test --test protocol conversations`
//!
//! A file consists of blocks: commands, a line `----`, and the expected text up to the next empty
//! line.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chisme_proto::{Event, Instant, Received, Warning};
use chisme_sim::{SimCluster, describe, describe_cause, millis, secs};

const REPORTS: &str = " reports: ";

/// The background datagram kinds (anti-entropy, gossip and broadcast), which transcripts omit.
const BACKGROUND: [&str; 3] = ["sync", "gossip", "updates"];

struct Conversation {
    cluster: SimCluster,
    started: BTreeSet<String>,
    /// The number of recorded datagrams already shown or skipped.
    shown: usize,
}

impl Conversation {
    fn new() -> Self {
        let mut cluster = SimCluster::new(1);
        cluster.network().latency_min = millis(5);
        cluster.network().latency_max = millis(5);
        cluster.record_datagrams();
        cluster.set_seed_nodes(&["a"]);
        Self { cluster, started: BTreeSet::new(), shown: 0 }
    }

    /// Runs one command and returns its output.
    fn run(&mut self, command: &str) -> String {
        let words: Vec<&str> = command.split_whitespace().collect();
        let cluster = &mut self.cluster;
        match words[..] {
            ["start", label] => {
                cluster.start(label);
                self.started.insert(label.to_owned());
            }
            ["start", label, "as", other] => {
                let name = cluster.setup(other).name.clone();
                cluster.setup(label).name = name;
                cluster.start(label);
                self.started.insert(label.to_owned());
            }
            ["kill", label] => cluster.kill(label),
            ["power_off", label] => cluster.power_off(label),
            ["restart", label] => cluster.restart(label),
            ["leave", label] => cluster.leave(label),
            ["publish", label, text] => _ = cluster.publish(label, "cache", text),
            ["freeze", label] => cluster.freeze(label),
            ["thaw", label] => cluster.thaw(label),
            ["partition", ref inside @ ..] => cluster.partition(inside),
            ["heal"] => cluster.heal(),
            ["skip", time] => {
                cluster.run_for(duration(time));
                self.shown = self.cluster.recorded().len();
            }
            ["show", time] => return self.show(duration(time)),
            _ => panic!("unknown command {command:?}"),
        }
        String::new()
    }

    /// Runs for `time` and returns a transcript of datagrams and events. Repeated datagrams are
    /// collapsed into one line unless an event separates them.
    fn show(&mut self, time: Duration) -> String {
        let begun = self.cluster.now();
        let mut lines: Vec<(Duration, String, usize)> = Vec::new();
        while self.cluster.now() - begun < time {
            let before = self.cluster.now();
            self.cluster.run_for(millis(1));
            for line in self.sent().into_iter().chain(self.reported(before)) {
                let since_report =
                    lines.iter_mut().rev().take_while(|(_, line, _)| !line.contains(REPORTS));
                match since_report.into_iter().find(|(_, earlier, _)| *earlier == line) {
                    Some((_, _, count)) => *count += 1,
                    None => lines.push((before - begun, line, 1)),
                }
            }
        }
        let mut text = String::new();
        for (at, line, count) in lines {
            let times = if count > 1 { format!(" ({count} times)") } else { String::new() };
            writeln!(text, "{:>6} ms  {line}{times}", at.as_millis())
                .expect("writing to a String cannot fail");
        }
        text
    }

    fn sent(&mut self) -> Vec<String> {
        let sent = &self.cluster.recorded()[self.shown..];
        self.shown += sent.len();
        let shown = sent.iter().map(|datagram| (datagram, datagram.kind()));
        shown
            .filter(|(_, kind)| !BACKGROUND.contains(kind))
            .map(|(datagram, kind)| {
                let (from, to) = (self.label(datagram.from), self.label(datagram.to));
                let variant =
                    if kind == "transfer" { variant(&self.cluster.open(datagram)) } else { "" };
                format!("{from} -> {to}  {kind}{variant}")
            })
            .collect()
    }

    fn reported(&self, since: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        for label in &self.started {
            let events = self.cluster.log(label).events.iter().filter(|(at, _)| *at > since);
            for (_, event) in events {
                let text = membership_change(event).or_else(|| match event {
                    Event::Warning(Warning::NameConflict { .. }) => {
                        Some("name conflict".to_owned())
                    }
                    Event::Warning(Warning::Refused { by_peer: true, reason, .. }) => {
                        Some(format!("refused: {reason}"))
                    }
                    _ => None,
                });
                lines.extend(text.map(|text| format!("{label}{REPORTS}{text}")));
            }
            let received = self.cluster.received_by(label).iter().filter(|(at, _)| *at > since);
            for (_, received) in received {
                let text = match received {
                    Received::Message(message) => format!("message {}", message.text()),
                    Received::Missed => "missed".to_owned(),
                };
                lines.push(format!("{label}{REPORTS}{text}"));
            }
        }
        lines
    }

    fn label(&self, addr: SocketAddr) -> &str {
        // Compare only the IP address, because some datagrams are sent from an ephemeral port.
        let is_there = |label: &&String| self.cluster.address(label).ip() == addr.ip();
        self.started.iter().find(is_there).expect("only these nodes have addresses")
    }
}

/// Describes a membership change. For a `Down` event, includes the cause.
fn membership_change(event: &Event) -> Option<String> {
    let change = describe(event)?;
    if let Event::Down(member) = event
        && let Some(cause) = &member.down_cause
    {
        return Some(format!("{change}: {}", describe_cause(cause)));
    }
    Some(change)
}

/// Returns the kind of the first item in a Transfer datagram. See "Records and messages" in
/// protocol.md.
fn variant(body: &[u8]) -> &'static str {
    const VARIANTS: [&str; 6] =
        [": new", ": requested", ": request", ": ack", ": checkpoint", ": offer"];
    // Skip the variable-length Sender section to reach the Body section.
    let sender_len = usize::from(u16::from_be_bytes([body[1], body[2]]));
    VARIANTS[usize::from(body[3 + sender_len + 4])]
}

fn duration(text: &str) -> Duration {
    match text.strip_suffix("ms") {
        Some(number) => millis(number.parse().expect("a number")),
        None => secs(text.strip_suffix('s').and_then(|n| n.parse().ok()).expect("seconds")),
    }
}

/// Runs the commands in `text` and returns the text with each expected block replaced by the
/// actual output.
fn replay(text: &str) -> String {
    let mut conversation = Conversation::new();
    let mut result = String::new();
    let mut is_expected = false;
    let mut seen = String::new();
    for line in text.lines() {
        if line.is_empty() {
            is_expected = false;
        }
        if is_expected {
            continue;
        }
        writeln!(result, "{line}").expect("writing to a String cannot fail");
        if line == "----" {
            is_expected = true;
            result.push_str(&std::mem::take(&mut seen));
        } else if !line.is_empty() && !line.starts_with('#') {
            seen.push_str(&conversation.run(line));
        }
    }
    result
}

#[test]
fn conversations_match_their_files() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("conversations");
    let entries = std::fs::read_dir(&dir).expect("the folder is there");
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("readable").path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "txt"));
    files.sort();
    assert!(files.len() >= 8, "{files:?}");
    for file in files {
        let script = std::fs::read_to_string(&file).expect("a string");
        expect_test::expect_file![file].assert_eq(&replay(&script));
    }
}

//! Test clusters for replay attacks and key rotation.

use std::path::PathBuf;

use tempfile::TempDir;

use crate::harness::{Agent, Loopback, Relay, Spec, temp_dir, until, write_private as write};

/// Two members, with a relay that records every datagram sent from the first to the second.
pub(crate) struct Recorded {
    pub(crate) loopback: Loopback,
    pub(crate) relay: Relay,
    pub(crate) one: Agent,
    pub(crate) two: Agent,
    pub(crate) datagrams: Vec<Vec<u8>>,
}

impl Recorded {
    #[track_caller]
    pub(crate) fn start() -> Self {
        let loopback = Loopback::new();
        let relay = Relay::start(&loopback.at(9), &loopback.at(2), &loopback.at(1));
        let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
        let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
        let two = two.args(&["--advertise", &loopback.at(9)]).start_ready();
        one.expect_view(&[&two.name]);
        until("the relay has forwarded n1's datagrams", || relay.seen().len() > 5);
        let datagrams = relay.seen();
        Self { loopback, relay, one, two, datagrams }
    }

    /// Sends `datagrams` from the relay's address and waits until the agent has rejected them all.
    #[track_caller]
    pub(crate) fn expect_rejected(&self, what: &str, to: &Agent, at: &str, datagrams: &[Vec<u8>]) {
        let before = rejected(to);
        for (sent, datagram) in (1..).zip(datagrams) {
            self.relay.send(datagram, at);
            // Wait after every 64 datagrams so that the agent's socket buffer does not overflow.
            if sent % 64 == 0 || usize::try_from(sent) == Ok(datagrams.len()) {
                until(what, || rejected(to) >= before + sent);
            }
        }
    }
}

fn rejected(agent: &Agent) -> u64 {
    let status = agent.status();
    let counters = status["counters"].as_object().expect("an object");
    let rejections = counters.iter().filter(|(name, _)| name.starts_with("rejected_"));
    rejections.filter_map(|(_, count)| count.as_u64()).sum()
}

/// Three agents on loopback, each with its own cookie file.
pub(crate) struct RotatingAgents {
    pub(crate) loopback: Loopback,
    pub(crate) dir: TempDir,
    pub(crate) agents: Vec<Agent>,
}

impl RotatingAgents {
    pub(crate) fn start() -> Self {
        Self::on(Loopback::new())
    }

    pub(crate) fn on(loopback: Loopback) -> Self {
        let dir = temp_dir();
        let mut rotating = Self { loopback, dir, agents: Vec::new() };
        for host in 1..=3 {
            write(&rotating.file(host), &"0d".repeat(32));
            rotating.agents.push(rotating.spec(host).start_ready());
        }
        let sees_all = |agent: &Agent| agent.view().len() == 2;
        until("the agents see each other", || rotating.agents.iter().all(sees_all));
        rotating
    }

    pub(crate) fn file(&self, host: u8) -> PathBuf {
        self.dir.path().join(format!("n{host}")).join("cookie")
    }

    pub(crate) fn spec(&self, host: u8) -> Spec {
        let (name, file) = (format!("n{host}@chisme.test"), self.file(host));
        let bind = self.loopback.at(host);
        let file = file.to_str().expect("valid UTF-8");
        let spec =
            Spec::plain(&name).args(&["--name", &name, "--cookie-file", file, "--bind", &bind]);
        if host == 1 { spec.no_seeds() } else { spec.seeds(&[&self.loopback.at(1)]) }
    }
}

//! A two-agent cluster. Tests make changes on the first agent and observe them on the second.

use std::path::Path;

use serde_json::Value;
use tempfile::TempDir;

use super::cli::chisme_json;
use super::files::temp_dir;
use super::{Agent, Loopback, Spec, chisme, until};

/// Two agents that see each other, each with its own runtime directory.
pub(crate) struct Pair {
    dirs: [TempDir; 2],
    pub(crate) agents: [Agent; 2],
    pub(crate) loopback: Loopback,
}

impl Pair {
    /// Starts both agents, passing `arguments` only to the first.
    pub(crate) fn new(arguments: &[&str]) -> Self {
        Self::on(Loopback::new(), arguments)
    }

    /// Like [`new`](Self::new), but uses hosts 1 and 2 of an existing `loopback`.
    pub(crate) fn on(loopback: Loopback, arguments: &[&str]) -> Self {
        let dirs = [(); 2].map(|()| temp_dir());
        let addrs = [loopback.at(1), loopback.at(2)];
        let first = Spec::named("n1").no_seeds().bind(&addrs[0]).runtime_dir(dirs[0].path());
        let second = Spec::named("n2").seeds(&[&addrs[0]]).bind(&addrs[1]);
        let first = first.args(arguments).start_ready();
        let agents = [first, second.runtime_dir(dirs[1].path()).start_ready()];
        let pair = Self { dirs, agents, loopback };
        until("the agents see each other", || {
            pair.agents.iter().all(|agent| agent.view().len() == 1)
        });
        until("the second has joined", || pair.agents[1].status()["health"]["state"] == "joined");
        pair
    }

    pub(crate) fn dir(&self, agent: usize) -> &Path {
        self.dirs[agent].path()
    }

    /// Returns the first agent's row in the second agent's member list.
    pub(crate) fn observed(&self) -> Value {
        let rows = chisme_json(self.dir(1), &["members", "--json"]);
        let rows = rows.as_array().expect("a list").iter();
        let mut of_first = rows.filter(|row| row["name"] == self.agents[0].name.as_str());
        of_first.next().expect("the member is listed").clone()
    }

    pub(crate) fn instances(&self, agent: usize) -> Vec<String> {
        let run = chisme(self.dir(agent), &["instances", "billing", "--json"]);
        let rows: Value = serde_json::from_str(&run.stdout).expect("JSON");
        let rows = rows.as_array().expect("a list").clone();
        assert_eq!(run.status, Some(i32::from(rows.is_empty())), "{run}");
        rows.iter().map(|row| row["addrs"][0].as_str().expect("an address").to_owned()).collect()
    }
}

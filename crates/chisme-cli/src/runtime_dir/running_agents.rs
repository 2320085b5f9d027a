//! Lists the running agents, selects one for a client command, and cleans up after dead agents.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::bail;
use chisme_terminal::UsageError;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use super::claim::{Claim, is_listening};
use super::directory::RuntimeDir;
use super::no_agent_hint::no_agent_message;
use super::node_file::{NodeFile, read_node};
use crate::api::member_names;

/// The maximum number of node files to read from the directory.
const MAX_NODES: usize = 1024;

impl RuntimeDir {
    /// Returns all running agents, sorted by name. Also removes dead agents' files.
    pub(crate) fn nodes(&self) -> Vec<NodeFile> {
        let mut nodes = Vec::new();
        for node in self.node_files() {
            if is_listening(&self.path.join(&node.socket)) {
                nodes.push(node);
            } else {
                self.clean(&node);
            }
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes
    }

    /// Returns whether an agent appears to be running. If it does not, its files are removed.
    ///
    /// Checks the PID first, which is cheap. Falls back to connecting to the socket, because the
    /// agent may be in another PID namespace.
    pub(crate) fn seems_live(&self, node: &NodeFile) -> bool {
        let live = process_lives(node.pid) || is_listening(&self.path.join(&node.socket));
        if !live {
            self.clean(node);
        }
        live
    }

    /// Returns a running agent that uses the same cookie file but belongs to a different cluster.
    pub(crate) fn other_user_of(&self, cookie_file: &Path, cluster: &str) -> Option<NodeFile> {
        for node in self.node_files() {
            let has_same_file = node.cookie_file.as_deref() == Some(cookie_file);
            if has_same_file && node.cluster != cluster && self.seems_live(&node) {
                return Some(node);
            }
        }
        None
    }

    /// Removes the files of a dead agent.
    fn clean(&self, node: &NodeFile) {
        let socket = self.path.join(&node.socket);
        if let Ok(_lock) = self.lock() {
            // Recheck under the lock, since a new agent may have claimed the name in the meantime.
            if !is_listening(&socket) {
                drop(Claim { json: socket.with_extension("json"), socket });
            }
        }
    }

    /// Reads all node files, including those left by dead agents.
    pub(crate) fn node_files(&self) -> Vec<NodeFile> {
        let Ok(entries) = fs::read_dir(&self.path) else { return Vec::new() };
        let mut nodes = Vec::new();
        for entry in entries.flatten() {
            let path = entry.path();
            let is_description = path.extension().is_some_and(|extension| extension == "json");
            if is_description && nodes.len() < MAX_NODES {
                nodes.extend(read_node(&path));
            }
        }
        nodes
    }

    /// Returns the control socket path of the agent named `wanted` (`node1` or `node1@host`). If
    /// `wanted` is `None`, selects the only running agent.
    ///
    /// # Errors
    ///
    /// Fails unless exactly one agent matches. The error lists the agents to choose from.
    pub(crate) fn select(&self, wanted: Option<&str>) -> anyhow::Result<PathBuf> {
        let all = self.nodes();
        if all.is_empty() {
            bail!(no_agent_message(&self.path));
        }
        let chosen = match wanted {
            Some(wanted) => member_names::find(wanted, &all, |node| &node.name),
            None => all.iter().collect(),
        };
        match chosen[..] {
            [node] => Ok(self.path.join(&node.socket)),
            [] => {
                bail!("no agent named {:?}; running: {}", wanted.unwrap_or_default(), names(&all))
            }
            _ => bail!(UsageError::new(format!(
                "several agents are running: choose one of {} with --node NAME or CHISME_NODE",
                names(chosen)
            ))),
        }
    }
}

fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeFile>) -> String {
    let names: Vec<&str> = nodes.into_iter().map(|node| node.name.as_str()).collect();
    names.join(", ")
}

fn process_lives(pid: u32) -> bool {
    let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return false };
    // Only ESRCH means that the process is gone. EPERM means that it belongs to another user.
    test_kill_process(pid) != Err(Errno::SRCH)
}

//! Runs the demo's agents as child processes and collects their events and logs.
//!
//! This module only starts and stops them. `steps` decides when.

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;

use crate::api::events::EventLine;
use crate::client::connection::Client;
use crate::process::signals::PARENT_VARIABLE;
use crate::runtime_dir::directory::RuntimeDir;

/// The number of log lines to show when an agent exits unexpectedly.
const LOG_LINES: usize = 12;

/// How long to wait for an agent to leave the cluster when the demo ends.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait for the status of a process that has just exited.
const EXIT_STATUS_TIMEOUT: Duration = Duration::from_millis(100);

/// An item read from an agent's stdout.
#[derive(Debug)]
pub(super) enum Output {
    /// One line of `--events json`.
    Event(Box<EventLine>),
    /// The agent closed its stdout. `agent` is the agent's index. `run` identifies which process
    /// ended, since an agent can be restarted.
    Ended { agent: usize, run: u32 },
}

/// The settings that all agents share.
pub(super) struct Home {
    /// The directory that contains the agents' runtime directories.
    pub(super) dir: tempfile::TempDir,
    /// The cookie. Passed in the environment because process arguments are visible to all users.
    pub(super) cookie: String,
    /// The demo's DNS server, which is the agents' only name server.
    pub(super) dns: SocketAddr,
}

/// A demo agent, which may or may not be running.
pub(super) struct Agent {
    index: usize,
    /// The node name, such as `node1@demo`.
    pub(super) name: String,
    /// The agent's only seed.
    pub(super) seed: String,
    /// The bind addresses, IPv4 first.
    pub(super) addrs: Vec<SocketAddr>,
    dir: PathBuf,
    log: PathBuf,
    /// The child process. `None` before the agent starts, and after the demo stops it.
    pub(super) child: Option<Child>,
    /// The number of times the agent has been started.
    pub(super) run: u32,
}

impl Agent {
    /// Creates an agent without starting it.
    pub(super) fn new(home: &Home, index: usize, name: String, seed: String) -> Self {
        let dir = home.dir.path().join(index.to_string());
        let log = dir.with_extension("log");
        Self { index, name, seed, addrs: Vec::new(), dir, log, child: None, run: 0 }
    }

    /// Returns the process ID, or 0 if the agent is not running.
    pub(super) fn pid(&self) -> u32 {
        self.child.as_ref().and_then(Child::id).unwrap_or_default()
    }

    /// Starts the agent on the `bind` addresses and forwards its events to `outputs`.
    pub(super) fn start(
        &mut self,
        home: &Home,
        bind: Vec<SocketAddr>,
        outputs: &mpsc::Sender<Output>,
    ) -> anyhow::Result<()> {
        self.addrs = bind;
        let mut child = self.command(home)?.spawn().context("cannot start an agent")?;
        self.run += 1;
        let ended = Output::Ended { agent: self.index, run: self.run };
        let stdout = child.stdout.take().context("an agent's stdout is a pipe")?;
        let outputs = outputs.clone();
        tokio::spawn(async move {
            let mut lines = BufReader::new(stdout).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                // Ignore send errors, which only mean that the demo is over.
                match serde_json::from_str(&line) {
                    Ok(event) => _ = outputs.send(Output::Event(Box::new(event))).await,
                    Err(_) => break,
                }
            }
            _ = outputs.send(ended).await;
        });
        self.child = Some(child);
        Ok(())
    }

    fn command(&self, home: &Home) -> anyhow::Result<Command> {
        let mut command =
            Command::new(std::env::current_exe().context("cannot find the chisme executable")?);
        // Don't inherit environment variables that the user has set for agents outside the demo.
        for (variable, _) in std::env::vars_os() {
            if variable.to_string_lossy().starts_with("CHISME_") || variable == "CLUSTER_DNS_NAME" {
                command.env_remove(variable);
            }
        }
        command
            .arg("agent")
            .args(["--sname", &self.name])
            .args(["--connect", &self.seed])
            .args(["--dns-server", &home.dns.to_string()])
            .args(["--events", "json"])
            .env("CHISME_COOKIE", &home.cookie)
            .env("CHISME_RUNTIME_DIR", &self.dir)
            .env("NO_COLOR", "1")
            .env(PARENT_VARIABLE, std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(&self.log).context("cannot write the log of an agent")?)
            // Use a separate process group so that Ctrl-C reaches only the demo, which then stops
            // its agents.
            .process_group(0)
            .kill_on_drop(true);
        for addr in &self.addrs {
            command.args(["--bind", &addr.to_string()]);
        }
        Ok(command)
    }

    /// Returns a client for the agent's control socket.
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        let dir = RuntimeDir::open(Some(&self.dir))?;
        Ok(Client::open(dir.select(Some(&self.name))?))
    }

    /// Returns the agent's exit status and last log lines if it exited on its own.
    pub(super) async fn unexpected_end(&mut self) -> Option<String> {
        let child = self.child.as_mut()?;
        let status = tokio::time::timeout(EXIT_STATUS_TIMEOUT, child.wait()).await.ok()?.ok()?;
        let mut text = format!("{} exited unexpectedly ({status})", self.name);
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
            text += &format!("\n    {line}");
        }
        Some(text)
    }

    /// Kills the agent with SIGKILL so that it cannot leave gracefully.
    pub(super) async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().await.with_context(|| format!("cannot kill {}", self.name))?;
        }
        Ok(())
    }

    /// Waits for the agent to exit. Returns an error if the exit status indicates a failure.
    pub(super) async fn wait(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            let status = child.wait().await?;
            anyhow::ensure!(status.success(), "{} exited with {status}", self.name);
        }
        Ok(())
    }

    /// Sends SIGTERM, followed by SIGKILL if the agent does not exit in time.
    pub(super) async fn stop(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // Ignore errors, since the agent may already have exited.
            _ = kill_process(pid, Signal::TERM);
        }
        if tokio::time::timeout(LEAVE_TIMEOUT, child.wait()).await.is_err() {
            _ = child.kill().await;
        }
    }
}

//! Runs the demo's agents as child processes, and collects their events and logs.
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
use crate::process::demo_child::PARENT_VARIABLE;
use crate::runtime_dir::directory::RuntimeDir;

/// The number of log lines that are shown if an agent ends unexpectedly.
const LOG_LINES: usize = 12;

/// How long an agent may take to leave when the demo ends.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait for the exit status of a process that has just ended.
const EXIT_STATUS_TIMEOUT: Duration = Duration::from_millis(100);

/// A line of an agent, or its end.
#[derive(Debug)]
pub(super) enum Output {
    /// One line of `--events json`.
    Event(Box<EventLine>),
    /// The output of an agent has ended. `agent` is its index, and `run` the number of its start.
    Ended { agent: usize, run: u32 },
}

/// The settings that all agents share.
pub(super) struct Home {
    /// The parent of the runtime directories of the agents.
    pub(super) dir: tempfile::TempDir,
    /// The cookie. It is passed in the environment, because all users can read the arguments of a
    /// process.
    pub(super) cookie: String,
    /// The only name server that they use.
    pub(super) dns: SocketAddr,
}

/// One agent, whether it runs or not.
pub(super) struct Agent {
    index: usize,
    /// Its name, such as `node1@demo`.
    pub(super) name: String,
    /// Its only seed.
    pub(super) seed: String,
    /// Its addresses, IPv4 first.
    pub(super) addrs: Vec<SocketAddr>,
    dir: PathBuf,
    log: PathBuf,
    /// Its process, from the start until the demo has stopped it.
    pub(super) child: Option<Child>,
    /// How often it was started.
    pub(super) run: u32,
}

impl Agent {
    /// Returns an agent that does not run yet.
    pub(super) fn new(home: &Home, index: usize, name: String, seed: String) -> Self {
        let dir = home.dir.path().join(index.to_string());
        let log = dir.with_extension("log");
        Self { index, name, seed, addrs: Vec::new(), dir, log, child: None, run: 0 }
    }

    /// Returns its process id.
    pub(super) fn pid(&self) -> u32 {
        self.child.as_ref().and_then(Child::id).unwrap_or_default()
    }

    /// Starts it with the addresses `bind`. Its output is sent to `outputs`.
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
                // Sending fails when the demo is over.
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
        // Remove settings that the user has exported for other agents.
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
            // Ctrl-C must reach only the demo, which then stops its agents.
            .process_group(0)
            .kill_on_drop(true);
        for addr in &self.addrs {
            command.args(["--bind", &addr.to_string()]);
        }
        Ok(command)
    }

    /// Returns a client for its control socket.
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        let dir = RuntimeDir::open(Some(&self.dir))?;
        Ok(Client::open(dir.select(Some(&self.name))?))
    }

    /// Returns its exit status and its last log lines, if it has ended unexpectedly. `child` is None if the demo has stopped it.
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

    /// Kills it with SIGKILL, so that it cannot leave the cluster.
    pub(super) async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().await.with_context(|| format!("cannot kill {}", self.name))?;
        }
        Ok(())
    }

    /// Waits until it has ended.
    pub(super) async fn wait(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            let status = child.wait().await?;
            anyhow::ensure!(status.success(), "{} exited with {status}", self.name);
        }
        Ok(())
    }

    /// Sends SIGTERM, and SIGKILL if it does not end in time.
    pub(super) async fn stop(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // It may have ended already.
            _ = kill_process(pid, Signal::TERM);
        }
        if tokio::time::timeout(LEAVE_TIMEOUT, child.wait()).await.is_err() {
            _ = child.kill().await;
        }
    }
}

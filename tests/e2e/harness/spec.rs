//! A builder for an agent's command line, environment and host.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::cli::CHISME;
use super::files::temp_dir;
use super::run::{Run, clean};
use super::{Agent, Dns, Host};

/// Describes how to start an agent.
#[derive(Clone)]
pub(crate) struct Spec {
    /// The full node name, as `name@host`.
    pub(crate) name: String,
    cookie: Option<String>,
    host: Option<Host>,
    pub(super) dir: Option<PathBuf>,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
}

impl Spec {
    /// Creates a spec with the long name `{local}@chisme.test` and the shared test cookie.
    pub(crate) fn named(local: &str) -> Self {
        let name = format!("{local}@chisme.test");
        let spec = Self::plain(&name).args(&["--name", &name]);
        spec.cookie("a cookie that only the tests know")
    }

    /// Creates a spec with the short name `{local}@{hostname}` and the shared test cookie.
    pub(crate) fn short(local: &str) -> Self {
        let name = format!("{local}@{}", short_hostname());
        let spec = Self::plain(&name).args(&["--sname", local]);
        spec.cookie("a cookie that only the tests know")
    }

    /// Creates a spec without arguments or a cookie. `name` is the agent's expected full name.
    pub(crate) fn plain(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            cookie: None,
            host: None,
            dir: None,
            arguments: Vec::new(),
            environment: Vec::new(),
        }
    }

    /// Sets the cookie, which is passed in the environment.
    pub(crate) fn cookie(mut self, cookie: &str) -> Self {
        self.cookie = Some(cookie.to_owned());
        self
    }

    /// Runs the agent on a host of a test network.
    pub(crate) fn on(mut self, host: &Host) -> Self {
        self.host = Some(host.clone());
        self
    }

    /// Adds a `--connect` flag for each seed.
    pub(crate) fn seeds(mut self, seeds: &[&str]) -> Self {
        for seed in seeds {
            self = self.args(&["--connect", seed]);
        }
        self
    }

    /// Disables seeds.
    pub(crate) fn no_seeds(self) -> Self {
        self.args(&["--connect", "none"])
    }

    /// Sets the address to bind.
    pub(crate) fn bind(self, addr: &str) -> Self {
        self.args(&["--bind", addr])
    }

    /// Sets the name server.
    pub(crate) fn dns(self, dns: &Dns) -> Self {
        self.args(&["--dns-server", &dns.addr()])
    }

    /// Sets the runtime directory, which several agents may share. By default, each agent has its
    /// own.
    pub(crate) fn runtime_dir(mut self, dir: &Path) -> Self {
        self.dir = Some(dir.to_owned());
        self
    }

    /// Appends command-line arguments.
    pub(crate) fn args(mut self, arguments: &[&str]) -> Self {
        self.arguments.extend(arguments.iter().map(|&argument| argument.to_owned()));
        self
    }

    /// Adds an environment variable.
    pub(crate) fn env(mut self, key: &str, value: &str) -> Self {
        self.environment.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Starts the agent without waiting until it is ready.
    pub(crate) fn start(&self) -> Agent {
        Agent::start(self.clone())
    }

    /// Starts the agent and waits until it is ready.
    #[track_caller]
    pub(crate) fn start_ready(&self) -> Agent {
        let mut agent = self.start();
        agent.expect_ready();
        agent
    }

    /// Runs an agent that is expected to exit immediately, for example with a usage error.
    #[track_caller]
    pub(crate) fn run(&self) -> Run {
        let own = temp_dir();
        Run::of(&mut self.command(self.dir.as_deref().unwrap_or_else(|| own.path())))
    }

    pub(super) fn command(&self, dir: &Path) -> Command {
        let mut command = match &self.host {
            Some(host) => host.command(CHISME),
            None => Command::new(CHISME),
        };
        clean(&mut command).env("CHISME_RUNTIME_DIR", dir).arg("agent");
        command.args(&self.arguments).args(["--events", "json"]);
        if let Some(cookie) = &self.cookie {
            command.env("CHISME_COOKIE", cookie);
        }
        command.envs(self.environment.iter().map(|(key, value)| (key, value)));
        command
    }
}

/// Returns this machine's host name up to the first dot.
pub(crate) fn short_hostname() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    name.split('.').next().unwrap_or_default().to_owned()
}

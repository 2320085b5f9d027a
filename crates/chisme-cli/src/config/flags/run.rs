//! The commands that run beside a program: `run` and `wait`.

use std::time::Duration;

use clap::Args;

use super::services::{CheckArgs, InstanceArgs};
use super::values;

/// `chisme run`
#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    /// The name of the service, and the port where it listens.
    #[arg(long, value_name = "NAME:PORT", value_parser = values::service_and_port)]
    pub(crate) service: (String, u16),
    #[command(flatten)]
    pub(crate) instance: InstanceArgs,
    /// How long the program keeps running after SIGTERM has drained the service, so that proxies and DNS caches follow. A
    /// second signal ends the wait. [default: 5s plus the agent's --dns-ttl]
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    pub(crate) drain: Option<Duration>,
    /// The program and its arguments.
    #[arg(value_name = "COMMAND", required = true, last = true)]
    pub(crate) command: Vec<String>,
    #[command(flatten)]
    pub(crate) check: CheckArgs,
}

/// `chisme wait`
#[derive(Args, Debug)]
pub(crate) struct WaitArgs {
    /// How many members must be up, the agent's node included.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) members: usize,
    /// A service that must run on some member (repeatable).
    #[arg(long, value_name = "NAME", value_parser = values::service_name)]
    pub(crate) service: Vec<String>,
    /// How long to wait.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = values::duration)]
    pub(crate) timeout: Duration,
}

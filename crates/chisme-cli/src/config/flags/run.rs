//! The commands that run beside a program: `run` and `wait`.

use std::time::Duration;

use clap::Args;

use super::services::CheckArgs;
use super::values;

/// `chisme run`
#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    /// The name of the service, and the port where it listens.
    #[arg(long, value_name = "NAME:PORT", value_parser = values::service_and_port)]
    pub(crate) service: (String, u16),
    /// Free text, such as 2.3.1.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) version: String,
    /// Free text by key (repeatable).
    #[arg(long, value_name = "KEY=VALUE", value_parser = values::pair)]
    pub(crate) meta: Vec<(String, String)>,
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

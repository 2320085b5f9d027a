//! The commands that run beside a program: `run` and `wait`.

use std::time::Duration;

use chisme::MAX_PARTICIPANTS;
use clap::Args;
use clap::builder::RangedU64ValueParser;

use super::services::{CheckArgs, InstanceArgs};
use super::values;

/// `chisme run`
#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    /// The name of the service, and the port where it listens.
    #[arg(long, value_name = "NAME:PORT", value_parser = values::service_and_port)]
    #[arg(required_unless_present = "leader")]
    pub(crate) service: Option<(String, u16)>,
    /// Run the program only while this node is the leader of the job.
    #[arg(long, value_name = "JOB", value_parser = values::service_name, requires = "max_candidates")]
    pub(crate) leader: Option<String>,
    /// The most candidates for the job that can run at once. The leader needs a majority of this number.
    #[arg(long, value_name = "N", requires = "leader")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=MAX_PARTICIPANTS as u64))]
    pub(crate) max_candidates: Option<usize>,
    /// How long a leader's program may take to end after SIGTERM. Then it is killed, and the next candidate takes over.
    #[arg(long, value_name = "TIME", default_value = "10s", requires = "leader", value_parser = values::duration)]
    pub(crate) stop_timeout: Duration,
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

//! Defines the flags of `chisme run` and `chisme wait`.

use std::time::Duration;

use clap::Args;

use super::services::{CheckArgs, InstanceArgs};
use super::values;

/// The arguments of `chisme run`.
#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    /// Service name to register, and the port that the program listens on.
    #[arg(long, value_name = "NAME:PORT", value_parser = values::service_and_port)]
    #[arg(required_unless_present_any = ["leader", "quorum"])]
    pub(crate) service: Option<(String, u16)>,
    /// Run the program only while this node is the elected leader of JOB. The program gets its
    /// fencing token in CHISME_LEADER_TERM.
    #[arg(long, value_name = "JOB", value_parser = values::service_name, requires = "quorum")]
    pub(crate) leader: Option<String>,
    /// Maximum number of candidates for the job that can run at the same time, from 2 to 256. A
    /// leader needs a majority of this number.
    #[arg(long, value_name = "N", group = "quorum", requires = "leader")]
    #[arg(value_parser = values::max_candidates)]
    pub(crate) max_candidates: Option<usize>,
    /// Elect a leader among any number of candidates, even a single one. The price is that each
    /// side of a network partition has its own leader.
    #[arg(long, group = "quorum", requires = "leader")]
    pub(crate) allow_split_brain: bool,
    /// Lease time of the job, from 1s to 60s. Failover after a crash takes this long, and a leader
    /// survives a network outage of 40 % of it. Use the same value on all candidates.
    /// [default: 2.5s]
    #[arg(long, value_name = "TIME", requires = "leader", value_parser = values::lease)]
    pub(crate) lease: Option<Duration>,
    /// How long a leader's service may take to pass its health check before the next candidate
    /// takes over. [default: 5m]
    #[arg(long, value_name = "TIME", requires_all = ["leader", "service"], value_parser = values::timeout)]
    pub(crate) start_timeout: Option<Duration>,
    /// How long a leader's program may take to exit after SIGTERM before it is killed and the next
    /// candidate takes over.
    #[arg(long, value_name = "TIME", default_value = "10s", requires = "leader", value_parser = values::duration)]
    pub(crate) stop_timeout: Duration,
    #[command(flatten)]
    pub(crate) instance: InstanceArgs,
    /// How long the program keeps running after SIGTERM drains the service, so that proxies and DNS
    /// caches can catch up. A second signal skips the wait. [default: 5s plus the agent's
    /// --dns-ttl, or 0s with --leader]
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    pub(crate) drain: Option<Duration>,
    /// Program to run, and its arguments.
    #[arg(value_name = "COMMAND", required = true, last = true)]
    pub(crate) command: Vec<String>,
    #[command(flatten)]
    pub(crate) check: CheckArgs,
}

/// The arguments of `chisme wait`.
#[derive(Args, Debug)]
pub(crate) struct WaitArgs {
    /// Minimum number of members that must be up, including this node.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) members: usize,
    /// Service that must have a running instance (repeatable). If this agent has instances of the
    /// service, all of them must be running. Otherwise, an instance on any member is enough.
    #[arg(long, value_name = "NAME", value_parser = values::service_name)]
    pub(crate) service: Vec<String>,
    /// Do not accept another member's instance: wait until each service is registered on this
    /// agent, and is running. Use this in a rolling deployment.
    #[arg(long, requires = "service")]
    pub(crate) local: bool,
    /// Maximum time to wait.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = values::duration)]
    pub(crate) timeout: Duration,
}

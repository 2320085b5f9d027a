//! Defines the subcommands of `chisme services`, and the instance and health check flags.

use std::num::NonZeroU16;
use std::time::Duration;

use chisme::{Service, ServiceStatus};
use chisme_terminal::UsageError;
use clap::{Args, Subcommand};

use super::values;
use crate::api::health_check::{CheckPlan, CheckTarget};

/// The subcommands of `chisme services`.
#[derive(Debug, Subcommand)]
pub(crate) enum ServicesCommand {
    /// Register a service on this node, or replace its registration.
    #[command(after_help = "Example:\n  \
        chisme services register billing --port 8080 --version 2.3 --meta proto=grpc")]
    Register(Box<RegisterArgs>),
    /// Set the status of a local service: starting, running, draining or paused.
    #[command(after_help = "Example:\n  chisme services status billing paused")]
    Status {
        /// Service ID, which defaults to the service name.
        #[arg(value_name = "ID", value_parser = values::service_id)]
        name: String,
        /// New status: starting, running, draining or paused. Other nodes use only running
        /// instances.
        #[arg(value_name = "STATUS")]
        status: ServiceStatus,
    },
    /// Drain a local service so that it receives no new work. Equivalent to `chisme services status
    /// ID draining`.
    #[command(after_help = "Example:\n  chisme services drain billing")]
    Drain {
        /// Service ID, which defaults to the service name.
        #[arg(value_name = "ID", value_parser = values::service_id)]
        name: String,
        /// End the drain when the agent restarts, if the service has a health check or a lease. Use
        /// this in a stop hook that also runs when only the agent stops.
        #[arg(long)]
        until_restart: bool,
    },
    /// Deregister a local service.
    #[command(after_help = "Example:\n  chisme services deregister billing")]
    Deregister {
        /// Service ID, which defaults to the service name.
        #[arg(value_name = "ID", value_parser = values::service_id)]
        name: String,
    },
}

/// The arguments of `chisme services register`.
#[derive(Args, Debug)]
pub(crate) struct RegisterArgs {
    /// Service name: letters, digits, _ - . / and #.
    #[arg(value_name = "NAME", value_parser = values::service_name)]
    pub(crate) name: String,
    /// Port that the service listens on.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: u16,
    #[command(flatten)]
    pub(crate) instance: InstanceArgs,
    /// Weight relative to other instances in weighted selection; 0 excludes the instance from
    /// weighted selection.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) weight: u16,
    /// Initial status: starting, running, draining or paused.
    #[arg(long, value_name = "STATUS", default_value = "running")]
    pub(crate) status: ServiceStatus,
    /// Stay in the foreground and keep the service registered until this command exits or is
    /// killed.
    #[arg(long)]
    pub(crate) hold: bool,
    #[command(flatten)]
    pub(crate) check: CheckArgs,
}

/// The flags that describe a service instance, apart from its name and port.
#[derive(Args, Clone, Debug)]
pub(crate) struct InstanceArgs {
    /// Instance ID, to distinguish instances on the same node. [default: the service name]
    #[arg(long, value_name = "ID", value_parser = values::service_id)]
    id: Option<String>,
    /// IP address or host name of the service, if it differs from the node's address.
    #[arg(long, value_name = "HOST", default_value = "", hide_default_value = true)]
    address: String,
    /// Tag for selecting the instance in DNS and the Consul API (repeatable).
    #[arg(long, value_name = "TAG")]
    tag: Vec<String>,
    /// Service version as free text, such as 2.3.1.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    version: String,
    /// Metadata entry for the instance (repeatable).
    #[arg(long, value_name = "KEY=VALUE", value_parser = values::pair)]
    meta: Vec<(String, String)>,
}

impl InstanceArgs {
    /// Builds the service that these flags describe, with the status `running`.
    pub(crate) fn service(&self, name: &str, port: u16) -> Result<Service, UsageError> {
        let mut service = Service::new(name, port)
            .with_id(self.id.as_deref().unwrap_or(name))
            .with_address(&self.address)
            .with_version(&self.version)
            .with_tags(&self.tag);
        service.metadata_mut().extend(values::unique(self.meta.clone())?);
        Ok(service)
    }
}

/// The health check flags.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Health check")]
pub(crate) struct CheckArgs {
    /// Health check that the agent runs: http(s)://HOST:PORT/PATH, tcp://HOST:PORT,
    /// grpc://HOST:PORT[/SERVICE], exec:COMMAND, or `port` for the published address. The instance
    /// is excluded from discovery while a check fails (repeatable).
    ///
    /// Prefer an HTTP or gRPC check, because it tests your handlers. `port`, the default of `chisme
    /// run`, sees a closed port, a stopped process and a blocked accept loop. It misses deadlocked
    /// handlers, and a hung server behind a proxy. tcp:// sees only a closed port.
    #[arg(long, value_name = "CHECK")]
    check: Vec<CheckTarget>,
    /// Time between two health checks. [default: 1s, or 4s while the default check of `chisme run`
    /// passes]
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    pub(crate) interval: Option<Duration>,
    /// Fail a check that takes longer than this.
    ///
    /// By default, a check that takes longer than --interval (at least 1s, at most 10s) only marks
    /// the instance as slow, and fails when it has had no answer for the agent's --max-freeze.
    #[arg(long, value_name = "TIME", requires = "check", value_parser = values::timeout)]
    check_timeout: Option<Duration>,
    /// Skip certificate verification in https checks. By default the certificate must be trusted by
    /// the system or by the agent's $SSL_CERT_FILE.
    #[arg(long, requires = "check")]
    tls_skip_verify: bool,
    /// Consecutive successful checks before the service counts as running.
    #[arg(long, value_name = "N", default_value = "1", requires = "check")]
    rise: NonZeroU16,
    /// Consecutive failed checks before the service is excluded from discovery.
    #[arg(long, value_name = "N", default_value = "1", requires = "check")]
    fall: NonZeroU16,
}

impl CheckArgs {
    /// Builds a health check for each `--check` flag.
    pub(crate) fn plans(&self) -> Vec<CheckPlan> {
        let mut plans = Vec::new();
        for target in &self.check {
            let default = CheckPlan::from(target.clone());
            plans.push(CheckPlan {
                interval: self.interval.unwrap_or(default.interval),
                timeout: self.check_timeout,
                tls_skip_verify: self.tls_skip_verify,
                rise: self.rise,
                fall: self.fall,
                ..default
            });
        }
        plans
    }
}

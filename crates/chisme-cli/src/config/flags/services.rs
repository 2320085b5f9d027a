//! The commands about services, and the flags of a health check.

use std::num::NonZeroU16;
use std::time::Duration;

use chisme::{Service, ServiceStatus};
use chisme_terminal::UsageError;
use clap::{Args, Subcommand};

use super::values;
use crate::api::health_check::{Check, CheckPlan};

/// `chisme services`
#[derive(Debug, Subcommand)]
pub(crate) enum ServicesCommand {
    /// Register a service on the agent's node, or replace it.
    #[command(after_help = "Example:\n  \
        chisme services register billing --port 8080 --version 2.3 --meta proto=grpc")]
    Register(Box<RegisterArgs>),
    /// Change the status of a service: starting, running, draining or paused.
    #[command(after_help = "Example:\n  chisme services status billing paused")]
    Status {
        /// The id of the service, which is its name by default.
        #[arg(value_name = "ID", value_parser = values::service_id)]
        name: String,
        /// starting, running, draining or paused. Other nodes use only running ones.
        #[arg(value_name = "STATUS")]
        status: ServiceStatus,
    },
    /// Stop new work for a service: the same as `status NAME draining`.
    #[command(after_help = "Example:\n  chisme services drain billing")]
    Drain {
        /// The id of the service, which is its name by default.
        #[arg(value_name = "ID", value_parser = values::service_id)]
        name: String,
        /// If the agent restarts, a service with a check or a lease gets work again. For a hook that also runs when only the
        /// agent stops.
        #[arg(long)]
        until_restart: bool,
    },
    /// Deregister a service.
    #[command(after_help = "Example:\n  chisme services deregister billing")]
    Deregister {
        /// The id of the service, which is its name by default.
        #[arg(value_name = "ID", value_parser = values::service_id)]
        name: String,
    },
}

/// `chisme services register`
#[derive(Args, Debug)]
pub(crate) struct RegisterArgs {
    /// The service: letters, digits, _ - . / and #.
    #[arg(value_name = "NAME", value_parser = values::service_name)]
    pub(crate) name: String,
    /// The port where it listens.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: u16,
    #[command(flatten)]
    pub(crate) instance: InstanceArgs,
    /// Its weight in weighted selection, relative to the other instances; 0 means never.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) weight: u16,
    /// starting, running, draining or paused.
    #[arg(long, value_name = "STATUS", default_value = "running")]
    pub(crate) status: ServiceStatus,
    /// Keep the service registered until this command ends, however it ends.
    #[arg(long)]
    pub(crate) hold: bool,
    #[command(flatten)]
    pub(crate) check: CheckArgs,
}

/// What describes an instance, besides its name and port.
#[derive(Args, Clone, Debug)]
pub(crate) struct InstanceArgs {
    /// Tells this instance from others on the same node. [default: the name]
    #[arg(long, value_name = "ID", value_parser = values::service_id)]
    id: Option<String>,
    /// An IP address or a host name, if the service is not at the address of the node.
    #[arg(long, value_name = "HOST", default_value = "", hide_default_value = true)]
    address: String,
    /// A tag that selects the instance in DNS and in the Consul API (repeatable).
    #[arg(long, value_name = "TAG")]
    tag: Vec<String>,
    /// Free text, such as 2.3.1.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    version: String,
    /// Free text by key (repeatable).
    #[arg(long, value_name = "KEY=VALUE", value_parser = values::pair)]
    meta: Vec<(String, String)>,
}

impl InstanceArgs {
    /// Returns the running service that these flags describe.
    pub(crate) fn service(&self, name: &str, port: u16) -> Result<Service, UsageError> {
        let mut service = Service::new(name, port)
            .id(self.id.as_deref().unwrap_or(name))
            .address(&self.address)
            .version(&self.version);
        service.tags.clone_from(&self.tag);
        service.metadata = values::unique(self.meta.clone())?;
        Ok(service)
    }
}

/// How an agent finds out whether a service works.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Health check")]
pub(crate) struct CheckArgs {
    /// http(s)://HOST:PORT/PATH, tcp://HOST:PORT, grpc://HOST:PORT[/SERVICE], exec:COMMAND, or `port` for the published
    /// address. The agent runs it, and takes the service out while it fails.
    #[arg(long, value_name = "CHECK")]
    check: Option<Check>,
    /// How soon the agent notices that the service has stopped to work, even if it hangs.
    #[arg(long, value_name = "TIME", default_value = "2s", requires = "check")]
    #[arg(value_parser = values::duration)]
    interval: Duration,
    /// A check that takes longer has failed. [default: 1s, or half of a shorter --interval]
    #[arg(long, value_name = "TIME", requires = "check", value_parser = values::duration)]
    check_timeout: Option<Duration>,
    /// Accept any certificate in an https check. Otherwise it must be trusted by the system, or by $SSL_CERT_FILE of the agent.
    #[arg(long, requires = "check")]
    tls_skip_verify: bool,
    /// How many checks in a row must succeed until the service runs.
    #[arg(long, value_name = "N", default_value = "1", requires = "check")]
    rise: NonZeroU16,
    /// How many checks in a row must fail until the service is taken out.
    #[arg(long, value_name = "N", default_value = "1", requires = "check")]
    fall: NonZeroU16,
}

impl CheckArgs {
    /// Returns the check, if the user wants one.
    pub(crate) fn plan(&self) -> Option<CheckPlan> {
        Some(CheckPlan {
            target: self.check.clone()?,
            interval: self.interval,
            timeout: self.check_timeout,
            tls_skip_verify: self.tls_skip_verify,
            rise: self.rise,
            fall: self.fall,
        })
    }
}

//! The settings of an agent.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use chisme::seed::Seed;
use chisme::{Encryption, IpNet, NodeName, Preset};
use chisme_proto::ClusterName;
use chisme_proto::VersionRange;
use clap::{Arg, ArgAction, Args, ValueEnum};
use tracing_subscriber::filter::Targets;

use super::values;
use crate::api::cookie_text::CookieText;
use crate::config::dns_domain::Domain;
use crate::config::host_address::HostAddress;
use crate::config::node_name;
use crate::logging;

/// All settings of an agent: `chisme agent` and `chisme check` take them.
///
/// To add a setting, add a field, and read it as `settings.args.NAME` where the agent needs it. Its flag `--max-members`,
/// its environment variable `CHISME_MAX_MEMBERS`, its key `max_members` in the configuration file, its row in the guide and
/// its line of `chisme check` follow from the field. If SIGHUP can change it in a running agent, add its key to
/// [`RELOADABLE_SETTINGS`], and the change to `agent/reload.rs`. Mark a secret with `hide_env_values`: then `chisme check`
/// hides it, and child processes do not inherit its variable.
#[derive(Args, Clone, Debug)]
pub(crate) struct AgentArgs {
    // Name
    /// A short name: node1 becomes node1@HOSTNAME, up to its first dot; node1@host is taken as it is.
    #[arg(long, value_name = "NAME", value_parser = node_name::short, help_heading = "Name")]
    pub(crate) sname: Option<NodeName>,
    /// A long name, name@fully.qualified.host. A cluster has short names or long ones, never both.
    #[arg(long, value_name = "NAME@HOST", value_parser = node_name::long, help_heading = "Name")]
    pub(crate) name: Option<NodeName>,
    /// The name of the cluster. Nodes of different clusters ignore each other.
    #[arg(long, value_name = "NAME", default_value = "default", help_heading = "Name")]
    pub(crate) cluster: ClusterName,

    // Cookie
    /// The secret that the nodes share. All users can see it in `ps`: prefer --cookie-file.
    #[arg(
        long,
        value_name = "TEXT",
        hide_env_values = true,
        allow_hyphen_values = true,
        help_heading = "Cookie"
    )]
    pub(crate) cookie: Option<CookieText>,
    /// A file with that secret, readable by its owner only (recommended). [default: ~/.chisme.cookie, else
    /// ~/.erlang.cookie]
    #[arg(long, value_name = "FILE", help_heading = "Cookie")]
    pub(crate) cookie_file: Option<PathBuf>,
    /// A file with another cookie that is accepted but not used for sending, to change the cookie
    /// without an interruption (repeatable, at most 4).
    #[arg(long, value_name = "FILE", value_delimiter = ',', help_heading = "Cookie")]
    pub(crate) accept_cookie_file: Vec<PathBuf>,
    /// Whether to encrypt datagrams in addition to authenticating them. With false and true, the agent accepts both plain
    /// and encrypted datagrams. With required, it drops plain ones.
    #[arg(long, value_name = "false|true|required", default_value_t, help_heading = "Cookie")]
    pub(crate) encrypt: Encryption,

    // Network
    /// The address to listen on, IP:PORT or [IPV6]:PORT; once per family. An interface or a network of this host, such as
    /// eth1 or 10.0.0.0/8, stands for its address there. [default: all addresses, port 4747 or the next free one up to 4762]
    #[arg(
        long,
        value_name = "ADDR:PORT|eth1|NETWORK",
        value_delimiter = ',',
        help_heading = "Network"
    )]
    pub(crate) bind: Vec<HostAddress>,
    /// A network in which other nodes may have their addresses, such as 10.0.0.0/8 (repeatable). Everything from elsewhere
    /// is dropped. Use the same on all nodes. [default: all]
    #[arg(
        long,
        value_name = "NETWORK",
        value_delimiter = ',',
        value_parser = values::network,
        help_heading = "Network"
    )]
    pub(crate) allow: Vec<IpNet>,
    /// The address that other nodes try first to reach this one; once per family. An interface or a network of this host,
    /// such as eth1 or 10.0.0.0/8, stands for its address there, and is followed if that changes. Port 0 stands for the
    /// bound one. [default: detected]
    #[arg(
        long,
        value_name = "ADDR:PORT|eth1|NETWORK",
        value_delimiter = ',',
        help_heading = "Network"
    )]
    pub(crate) advertise: Vec<HostAddress>,
    /// Where to find first contacts: ip:port, host[:port], _service._proto.domain (SRV),
    /// dns+name[:port], dnssrv+name or name@host[:port]; `none` turns seeding off (repeatable).
    /// [default: $CLUSTER_DNS_NAME, else malla.local]
    #[arg(
        long,
        value_name = "SEED",
        value_delimiter = ',',
        num_args = 1..,
        value_parser = values::seed,
        help_heading = "Network"
    )]
    pub(crate) connect: Vec<Seed>,
    /// Whether the agent is only ready after it has joined, or when its seeds resolve to itself alone. Turn it on if the seeds
    /// list all running nodes, as on Kubernetes. Otherwise the agent also starts a cluster if no node runs at any seed.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value_t = false, help_heading = "Network")]
    pub(crate) require_seeds: bool,
    /// The DNS server to ask instead of the system's (repeatable).
    #[arg(
        long,
        value_name = "ADDR:PORT",
        value_delimiter = ',',
        value_parser = values::server,
        help_heading = "Network"
    )]
    pub(crate) dns_server: Vec<SocketAddr>,
    /// Whether to keep idle TCP connections to three members, and to accept those of others on the port that is used
    /// for UDP. They show at once that a process has ended.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value_t = true, help_heading = "Network")]
    pub(crate) lifelines: bool,

    // Members
    /// The preset of the failure detector: lan, fast, wan or local. Use the same on all nodes.
    #[arg(long, value_name = "PRESET", default_value_t, help_heading = "Members")]
    pub(crate) preset: Preset,
    /// The maximum number of other members. Use the same value on all nodes, above the size of the
    /// cluster. Further nodes are rejected. If other members let more in, the agent warns,
    /// and lists up to twice as many. [default: 65536]
    #[arg(long, value_name = "N", value_parser = values::member_count, help_heading = "Members")]
    pub(crate) max_members: Option<usize>,
    /// How long members that are down are remembered. `chisme forget` does it at once, on all nodes. [default: 72h]
    #[arg(long, value_name = "DURATION", value_parser = values::retention, help_heading = "Members")]
    pub(crate) forget_after: Option<Duration>,

    // Discovery
    /// How long an agent that is cut off keeps answering with the instances that it knew last.
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "5m", help_heading = "Discovery")]
    pub(crate) stale_timeout: Duration,
    /// How long the instances of a member that is down stay listed as critical, so that monitoring can alert.
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "1h", help_heading = "Discovery")]
    pub(crate) down_retention: Duration,

    // HTTP
    /// The address for the HTTP API, with /ready and /metrics. Everybody who reaches it can read what the agent knows.
    /// [default: none, only the Unix socket]
    #[arg(long, value_name = "ADDR:PORT", value_parser = values::address, help_heading = "HTTP")]
    pub(crate) http: Option<SocketAddr>,
    /// Whether clients of --http may change services and tags, connect to other nodes, and stop the agent.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value_t = false, help_heading = "HTTP")]
    pub(crate) http_write: bool,

    // DNS
    /// The address at which programs find services by DNS, over UDP and TCP, such as 127.0.0.1:8600. [default: none]
    #[arg(long, value_name = "ADDR:PORT", value_parser = values::address, help_heading = "DNS")]
    pub(crate) dns: Option<SocketAddr>,
    /// The domain of all names there, as in billing.service.chisme.internal.
    #[arg(long, value_name = "DOMAIN", value_parser = values::domain, default_value = "chisme.internal", help_heading = "DNS")]
    pub(crate) dns_domain: Domain,
    /// How long clients may keep an answer, in whole seconds.
    #[arg(long, value_name = "DURATION", value_parser = values::dns_ttl, default_value = "0s", help_heading = "DNS")]
    pub(crate) dns_ttl: Duration,

    // Process
    /// A TOML file with these settings.
    #[arg(long, value_name = "FILE", help_heading = "Process")]
    pub(crate) config: Option<PathBuf>,
    /// Print events on stdout.
    #[arg(long, value_name = "FORMAT", help_heading = "Process")]
    pub(crate) events: Option<EventFormat>,
    /// The log level on stderr: off, error, warn, info, debug, trace, or target=level,...
    #[arg(
        long,
        value_name = "LEVEL",
        value_parser = logging::filter,
        default_value = logging::DEFAULT_FILTER,
        help_heading = "Process"
    )]
    pub(crate) log: Targets,
    /// The directory for the Unix socket. [default: $XDG_RUNTIME_DIR/chisme, else
    /// /run/user/UID/chisme, else /tmp/chisme-UID]
    #[arg(long, value_name = "DIR", help_heading = "Process")]
    pub(crate) runtime_dir: Option<PathBuf>,

    // For tests
    /// The protocol versions that the agent speaks: 2 or 2-3.
    #[arg(long, value_name = "VERSIONS", value_parser = values::versions, hide = true)]
    pub(crate) test_protocol: Option<VersionRange>,
}

/// The settings that SIGHUP changes in a running agent. All others need a restart.
pub(crate) const RELOADABLE_SETTINGS: [&str; 5] =
    ["cookie", "cookie_file", "accept_cookie_file", "encrypt", "connect"];

/// Returns the definition of each setting: its key, its type and its documentation.
pub(crate) fn settings() -> Vec<Arg> {
    let command = AgentArgs::augment_args(clap::Command::new("agent"));
    command.get_arguments().cloned().collect()
}

/// The format of `--events`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum EventFormat {
    /// One JSON object per line.
    Json,
}

pub(super) const AGENT_EXAMPLES: &str = "\
Where settings come from:
  A flag is taken before its environment variable (CHISME_MAX_MEMBERS for --max-members), that before
  the key in the configuration file (max_members), and that before the default. `chisme check` takes
  the same settings, and shows where each comes from.

Configuration file (TOML):
  sname = \"node1\"
  cookie_file = \"/etc/chisme/cookie\"
  bind = [\"0.0.0.0:4747\", \"[::]:4747\"]
  connect = [\"_chisme._udp.example.com\"]
  [tags]
  zone = \"eu-1\"
  [[service]]
  name = \"billing\"
  port = 8080
  version = \"2.3\"            # and id, address, tags, status, weight, metadata = { key = \"value\" }

Signals:
  SIGTERM and Ctrl-C leave the cluster gracefully, a second one stops at once.
  SIGHUP reads the seeds, tags and services of the configuration file and the cookies again.
  Changed cookie files need no signal.
  An agent leaves when its terminal closes, unless `nohup` or `setsid` has started it.

Examples:
  chisme agent --sname node1 --cookie-file ~/.chisme.cookie
  chisme agent --name node1@db1.example.com --bind 0.0.0.0:4747 --connect _chisme._udp.example.com
  CLUSTER_DNS_NAME=billing.default.svc.cluster.local chisme agent --name billing@$POD_IP \\
      --advertise $POD_IP:4747 --cookie-file /etc/chisme/cookie";

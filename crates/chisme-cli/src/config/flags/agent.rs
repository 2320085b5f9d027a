//! Defines the agent's settings: the flags of `chisme agent` and `chisme check`.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use chisme::internal::ClusterName;
use chisme::{IpNet, NodeName};
use clap::{Arg, ArgAction, Args, ValueEnum};
use tracing_subscriber::filter::Targets;

use super::values;
use crate::api::cookie_text::CookieText;
use crate::config::advertised::Advertised;
use crate::config::dns_domain::Domain;
use crate::config::host_address::HostAddress;
use crate::config::seed_setting::SeedList;
use crate::logging;

/// The agent's settings, shared by `chisme agent` and `chisme check`.
///
/// To add a setting, add a field and read it as `settings.args.NAME`. The flag (`--max-members`),
/// environment variable (`CHISME_MAX_MEMBERS`), configuration key (`max_members`), reference entry
/// and `chisme check` output are all derived from the field.
///
/// To make a setting reloadable, add its key to [`RELOADABLE_SETTINGS`] and apply it in
/// `agent/reload`. Mark secrets with `hide_env_values`, so that `chisme check` hides them and
/// child processes do not inherit them.
#[derive(Args, Clone, Debug)]
pub(crate) struct AgentArgs {
    // Name
    /// Short node name: node1 expands to node1@HOSTNAME, using the host name up to its first dot;
    /// node1@host is used as given.
    #[arg(long, value_name = "NAME", value_parser = chisme::internal::parse_node_name, help_heading = "Name")]
    pub(crate) sname: Option<NodeName>,
    /// Full node name: name@host. The host may be a short or fully qualified host name, or an IP
    /// address.
    #[arg(long, value_name = "NAME@HOST", value_parser = NodeName::parse, help_heading = "Name")]
    pub(crate) name: Option<NodeName>,
    /// Cluster name. Nodes in different clusters ignore each other.
    #[arg(long, value_name = "NAME", default_value = "default", help_heading = "Name")]
    pub(crate) cluster: ClusterName,
    /// Tag of this node, such as zone=eu-1 (repeatable). It overrides the same key in the
    /// configuration file's tags.
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = values::listed_pair, help_heading = "Name")]
    pub(crate) tag: Vec<(String, String)>,

    // Cookie
    /// The cookie (the cluster's shared secret) as text. The agent takes it off its command line
    /// as it starts.
    #[arg(
        long,
        value_name = "TEXT",
        hide_env_values = true,
        allow_hyphen_values = true,
        help_heading = "Cookie"
    )]
    pub(crate) cookie: Option<CookieText>,
    /// File that contains the cookie, readable only by its owner (recommended). [default:
    /// ~/.chisme.cookie]
    #[arg(long, value_name = "FILE", help_heading = "Cookie")]
    pub(crate) cookie_file: Option<PathBuf>,
    /// File with an additional cookie that is accepted but not used for sending, for zero-downtime
    /// key rotation (repeatable, at most 4). Its holders cannot change this agent's keys.
    #[arg(long, value_name = "FILE", value_delimiter = ',', help_heading = "Cookie")]
    pub(crate) accept_cookie_file: Vec<PathBuf>,

    // Network
    /// Address to listen on for cluster traffic, IP:PORT or [IPV6]:PORT, once per address family. A
    /// local interface or network, such as eth1 or 10.0.0.0/8, selects this host's address on it.
    /// [default: all addresses, port 4747 or the next free one up to 4762]
    #[arg(
        long,
        value_name = "ADDR[:PORT]|eth1|NETWORK",
        value_delimiter = ',',
        help_heading = "Network"
    )]
    pub(crate) bind: Vec<HostAddress>,
    /// Network that other nodes must be in, such as 10.0.0.0/8 (repeatable). Traffic from other
    /// addresses is dropped. Use the same value on all nodes. [default: all]
    #[arg(
        long,
        value_name = "NETWORK",
        value_delimiter = ',',
        value_parser = values::network,
        help_heading = "Network"
    )]
    pub(crate) allow: Vec<IpNet>,
    /// Address that other nodes try first to reach this node, once per address family. A local
    /// interface or network, such as eth1 or 10.0.0.0/8, selects this host's address on it and
    /// tracks changes. A host name is resolved every 30 s. Port 0 means the bound port. [default:
    /// detected]
    #[arg(
        long,
        value_name = "ADDR[:PORT]|eth1|NETWORK|HOST",
        value_delimiter = ',',
        help_heading = "Network"
    )]
    pub(crate) advertise: Vec<Advertised>,
    /// Seed to join the cluster through (repeatable): ip:port, host[:port],
    /// _service._proto.domain[:port] (SRV), dns+name[:port], dnssrv+name[:port] or
    /// name@host[:port]. file:PATH and exec:COMMAND read seeds from a file or a command's output;
    /// `none` disables seeding. [default: $CLUSTER_DNS_NAME, else malla.local]
    #[arg(long, visible_alias = "seed", value_name = "SEED", num_args = 1.., help_heading = "Network")]
    pub(crate) connect: Vec<SeedList>,
    /// Do not start a new cluster if the seeds are silent or their names do not exist, but wait for
    /// them. Enable this if the seeds list all running nodes, as on Kubernetes.
    #[arg(long, value_name = "BOOL", default_value_t = false, help_heading = "Network")]
    #[arg(action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true", value_parser = values::switch)]
    pub(crate) require_seeds: bool,
    /// DNS server for resolving seeds and health checks, instead of the system resolver
    /// (repeatable).
    #[arg(
        long,
        value_name = "ADDR[:PORT]",
        value_delimiter = ',',
        value_parser = values::name_server,
        help_heading = "Network"
    )]
    pub(crate) dns_server: Vec<SocketAddr>,
    /// Keep idle TCP connections (lifelines) to three members, and accept lifelines on the same
    /// port number as UDP. A closed lifeline reveals a process crash immediately. With false, a
    /// pause of this agent counts as a dead host.
    #[arg(long, value_name = "BOOL", default_value_t = true, help_heading = "Network")]
    #[arg(action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true", value_parser = values::switch)]
    pub(crate) lifelines: bool,

    // Members
    /// How soon a dead host is reported down, from 500ms to 5m. Shorter times tolerate shorter
    /// pauses of a host, and cost more traffic. Use the same value on all nodes.
    #[arg(long, value_name = "DURATION", value_parser = values::down_after, default_value = "4s", help_heading = "Members")]
    pub(crate) down_after: Duration,
    /// How long this agent may be frozen while its host answers, from --down-after to 1h. All peers
    /// honour this value. A program may be silent for as long before it fails a health check.
    /// [default: 10s, or --down-after if that is longer]
    #[arg(long, value_name = "DURATION", value_parser = values::max_freeze, help_heading = "Members")]
    pub(crate) max_freeze: Option<Duration>,
    /// Maximum number of other members; further nodes are rejected. Use the same value on all
    /// nodes, larger than the cluster size. If other members admit more, the agent logs a warning
    /// and lists up to twice this number. [default: 65536]
    #[arg(long, value_name = "N", value_parser = values::count, help_heading = "Members")]
    pub(crate) max_members: Option<usize>,
    /// Memory limit for other members' tags and services, in MiB. Once it is reached, new members'
    /// tags and services stay unknown. [default: 64]
    #[arg(long, value_name = "MIB", value_parser = values::count, help_heading = "Members")]
    pub(crate) max_record_memory: Option<usize>,
    /// How long down members stay in the member list. `chisme forget` removes a member immediately,
    /// on all nodes. [default: 72h]
    #[arg(long, value_name = "DURATION", value_parser = values::retention, help_heading = "Members")]
    pub(crate) forget_after: Option<Duration>,

    // Discovery
    /// Locality tags, from most to least specific, such as zone or node,zone,region.
    /// Clients get only the nearest healthy instances. `node` also matches this host. [default:
    /// no preference]
    #[arg(
        long,
        value_name = "TAG",
        value_delimiter = ',',
        value_parser = values::tag_key,
        help_heading = "Discovery"
    )]
    pub(crate) prefer: Vec<String>,
    /// How long an isolated agent keeps serving its last known service instances, and how long one
    /// with silent seeds refuses to say that a service does not exist.
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "5m", help_heading = "Discovery")]
    pub(crate) stale_timeout: Duration,
    /// How long the instances of a down member, and programs that have crashed under `chisme run`,
    /// stay listed as failing, so that monitoring can alert.
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "1h", help_heading = "Discovery")]
    pub(crate) down_retention: Duration,

    // HTTP
    /// Address to serve the HTTP API on, including /ready and /metrics. Anyone who can reach it can
    /// read the cluster state. The default port is 4780. [default: none, only the Unix socket]
    #[arg(long, value_name = "ADDR[:PORT]", value_parser = values::http_address, help_heading = "HTTP")]
    pub(crate) http: Option<SocketAddr>,
    /// Allow clients of --http to register services and publish messages across the cluster, and
    /// to stop the agent. Without --http-token-file, only connections between two loopback
    /// addresses can write.
    #[arg(long, value_name = "BOOL", default_value_t = false, help_heading = "HTTP")]
    #[arg(action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true", value_parser = values::switch)]
    pub(crate) http_write: bool,
    /// File with one token per line, of at least 16 characters. Writes and message subscriptions on
    /// --http then need one of these tokens, from any address. Changes to the file apply at once.
    /// [default: none, so they need a connection between two loopback addresses]
    #[arg(long, value_name = "FILE", help_heading = "HTTP")]
    pub(crate) http_token_file: Option<PathBuf>,

    // DNS
    /// Address to serve DNS service discovery on, over UDP and TCP, such as localhost. The default
    /// port is 8600. [default: none]
    #[arg(long, value_name = "ADDR[:PORT]", value_parser = values::dns_address, help_heading = "DNS")]
    pub(crate) dns: Option<SocketAddr>,
    /// Domain that the DNS server answers for, as in billing.service.chisme.internal.
    #[arg(long, value_name = "DOMAIN", value_parser = values::domain, default_value = "chisme.internal", help_heading = "DNS")]
    pub(crate) dns_domain: Domain,
    /// TTL of DNS answers, in whole seconds.
    #[arg(long, value_name = "DURATION", value_parser = values::dns_ttl, default_value = "0s", help_heading = "DNS")]
    pub(crate) dns_ttl: Duration,

    // Process
    /// TOML configuration file with agent settings, or a directory of *.toml files and of Consul's
    /// *.json service files. Their tags and services add up, and anything that two files set is an
    /// error.
    #[arg(long, value_name = "FILE|DIR", help_heading = "Process")]
    pub(crate) config: Option<PathBuf>,
    /// Print cluster events to stdout in this format.
    #[arg(long, value_name = "FORMAT", help_heading = "Process")]
    pub(crate) events: Option<EventFormat>,
    /// Leave the cluster and exit when standard input closes. Use it if another program starts the
    /// agent with a pipe, so that the agent does not outlive that program.
    #[arg(long, value_name = "BOOL", default_value_t = false, help_heading = "Process")]
    #[arg(action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true", value_parser = values::switch)]
    pub(crate) exit_on_stdin_close: bool,
    /// Log level on stderr: off, error, warn, info, debug, trace, or target=level,...
    #[arg(
        long,
        value_name = "LEVEL",
        value_parser = logging::filter,
        default_value = logging::DEFAULT_FILTER,
        help_heading = "Process"
    )]
    pub(crate) log: Targets,
    /// Format of the log: text, or json for one object per line.
    #[arg(long, value_name = "FORMAT", default_value = "text", help_heading = "Process")]
    pub(crate) log_format: logging::Format,
    /// Directory for the agent's Unix socket. [default: $XDG_RUNTIME_DIR/chisme, else
    /// /run/user/UID/chisme, else /tmp/chisme-UID]
    #[arg(long, value_name = "DIR", help_heading = "Process")]
    pub(crate) runtime_dir: Option<PathBuf>,
    /// Directory that keeps registered services, tags, drains and maintenance across reboots.
    /// [default: ~/.local/state/chisme/NAME, which `chisme leave` removes, or none with
    /// --runtime-dir]
    #[arg(long, value_name = "DIR", help_heading = "Process")]
    pub(crate) data_dir: Option<PathBuf>,

    // For tests
    /// The protocol versions that the agent speaks: 2 or 2-3.
    #[arg(long, value_name = "VERSIONS", value_parser = values::versions, hide = true)]
    pub(crate) test_protocol: Option<RangeInclusive<u8>>,
}

/// The settings that a reload applies. Changing any other setting requires a restart.
pub(crate) const RELOADABLE_SETTINGS: [&str; 5] =
    ["cookie", "cookie_file", "accept_cookie_file", "connect", "tag"];

/// Returns the clap definition of each agent setting.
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
Precedence:
  A flag (--max-members) overrides its environment variable (CHISME_MAX_MEMBERS), which overrides
  the configuration file (max_members), which overrides the default. `chisme check` accepts the
  same settings and shows the source of each value.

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
  version = \"2.3\"            # also: id, address, tags, status, weight, metadata = { key = \"value\" }

Signals:
  SIGTERM or Ctrl-C leaves the cluster gracefully; a second signal exits immediately.
  SIGHUP reloads the cookies, and the seeds, tags and services in the configuration file.
  `chisme reload` does the same, and reports the result.
  Cookie files are reloaded automatically when they change.
  The agent leaves when its terminal closes, unless it was started with `nohup` or `setsid`.

Examples:
  chisme agent --sname node1 --cookie-file ~/.chisme.cookie
  chisme agent --name node1@db1.example.com --bind 0.0.0.0:4747 --connect _chisme._udp.example.com
  CLUSTER_DNS_NAME=billing.default.svc.cluster.local chisme agent --name billing@$POD_IP \\
      --advertise $POD_IP:4747 --cookie-file /etc/chisme/cookie";

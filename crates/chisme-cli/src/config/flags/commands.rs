//! Defines the `chisme` subcommands and their help texts.

use std::path::PathBuf;
use std::time::Duration;

use chisme::internal::Seed;
use clap::{Args, Parser, Subcommand};

use super::agent::{AGENT_EXAMPLES, AgentArgs};
use super::keys::KeysCommand;
use super::run::{RunArgs, WaitArgs};
use super::services::ServicesCommand;
use super::values;

const TOP_HELP: &str = "\
{about}

{usage-heading} {usage}

\x1b[1;4mRun:\x1b[0m
  agent        Run a cluster node in the foreground
  check        Validate agent settings and show the source of each value
  run          Run a program as a registered service, or under leader election
  demo         Run a local demo cluster through a crash and a partition

\x1b[1;4mQuery or control a running agent:\x1b[0m
  connect      Join a peer's cluster; prints true or false
  nodes        List the names of the other nodes that are up
  members      List all members with their addresses and states
  watch        Show a live view of members, services and events
  events       Stream cluster events
  tags         List, set or remove this node's tags
  services     List all services; register, drain or deregister a local service
  instances    List the working instances of a service
  leaders      List jobs with their leaders and candidates
  publish      Broadcast a message on a topic
  subscribe    Print the messages on a topic, or run a command for each
  ping         Measure the round-trip time to a member over the cluster protocol
  status       Show the agent's state, seeds and rejected traffic
  keys         List, rotate or revoke the cluster's keys
  maintenance  Take this node's services and leaders out of service, or put them back
  reload       Reload the configuration, and list what needs a restart
  refresh      Re-resolve the seeds now
  forget       Remove a failed member from the cluster for good
  leave        Leave the cluster and stop the agent
  wait         Wait until the agent is ready, and for members and services

\x1b[1;4mSet up:\x1b[0m
  cookie       Generate a random cookie file
  completions  Print a shell completion script
  man          Write man pages to a directory

{options}{after-help}";

/// Gossip-based cluster membership: seeded by DNS, authenticated by a cookie.
#[derive(Debug, Parser)]
#[command(
    name = "chisme",
    version,
    help_template = TOP_HELP,
    disable_help_subcommand = true,
    after_help = "Example: run `chisme cookie` once, then start two nodes, each in its own terminal:\n  \
        chisme agent --sname node1 --cookie-file ~/.chisme.cookie\n  \
        chisme agent --sname node2 --cookie-file ~/.chisme.cookie\n\
        Connect them from a third terminal:\n  chisme connect --node node2 node1@$(hostname -s)\n\n\
        Run `chisme COMMAND --help` for details and examples."
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Selects one of the agents on this host. These flags can appear before or after the subcommand.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Agent selection")]
pub(crate) struct Target {
    /// Agent to use, as name@host or a unique part of it; required only if several agents run on
    /// this host.
    #[arg(long, value_name = "NAME", global = true)]
    pub(crate) node: Option<String>,
    /// Directory that contains the agents' Unix sockets. [default: $XDG_RUNTIME_DIR/chisme, else
    /// /run/user/UID/chisme, else /tmp/chisme-UID]
    #[arg(long, value_name = "DIR", global = true)]
    pub(crate) runtime_dir: Option<PathBuf>,
}

/// The arguments of `chisme members`.
#[derive(Args, Debug)]
pub(crate) struct MembersArgs {
    /// List only the members with this tag (repeatable).
    #[arg(long, value_name = "KEY=VALUE", value_parser = values::pair)]
    pub(crate) tag: Vec<(String, String)>,
    /// Add a column with each member's tags.
    #[arg(long, visible_alias = "tags")]
    pub(crate) show_tags: bool,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The arguments of `chisme subscribe`.
#[derive(Args, Debug)]
pub(crate) struct SubscribeArgs {
    /// Topic to subscribe to.
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Print one JSON object per line.
    #[arg(long, conflicts_with = "exec")]
    pub(crate) json: bool,
    /// Run a shell command for each message, sequentially. The command receives the payload on
    /// stdin, and the variables CHISME_EVENT (message or missed), CHISME_TOPIC and CHISME_FROM. The
    /// first event is `missed`, because earlier messages are unknown.
    #[arg(long, value_name = "COMMAND")]
    pub(crate) exec: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a cluster node in the foreground.
    #[command(after_long_help = AGENT_EXAMPLES, after_help = "Example:\n  \
        chisme agent --sname node1 --cookie-file ~/.chisme.cookie --connect db.example.com\n\n\
        Run `chisme agent --help` for details.")]
    Agent(Box<AgentArgs>),
    /// Validate agent settings and show the source of each value, without starting an agent.
    #[command(after_help = "Example:\n  chisme check --config /etc/chisme/agent.toml")]
    Check(Box<AgentArgs>),
    /// Run a program as a registered service, or under leader election. Exits with the program's
    /// exit status.
    #[command(after_help = "Example:\n  chisme run --service billing:9002 \\\n      \
        --check http://127.0.0.1:9002/healthz -- python3 billing.py\n  \
        chisme run --leader invoices --max-candidates 3 -- python3 invoices.py\n\n\
        The service is registered when the health check passes, and excluded from discovery while the check fails. On SIGTERM, the service drains \
        before the program receives the signal.\n\n\
        A leader's program should keep running, and record its finished work: when it exits, another candidate starts it again.")]
    Run(Box<RunArgs>),
    /// Supervise a program (used internally by `chisme run`).
    #[command(hide = true, after_help = "Example:\n  chisme supervise 4711 -- python3 billing.py")]
    Supervise {
        /// Process ID of `chisme run`.
        #[arg(value_name = "PID")]
        parent: u32,
        /// Replace this process with the program. PID is then the supervisor's process ID.
        #[arg(long)]
        exec: bool,
        /// The program is a leader, and must exit before its successor starts.
        #[arg(long)]
        leader: bool,
        /// Program to run, and its arguments.
        #[arg(value_name = "COMMAND", required = true, last = true)]
        command: Vec<String>,
    },
    /// Wait until the agent is ready, enough members are up and the given services are running.
    /// Exits with status 1 on timeout.
    #[command(
        after_help = "Examples:\n  chisme wait --members 3 --service billing --timeout 1m\n  \
        chisme wait --service billing --local"
    )]
    Wait(WaitArgs),
    /// Join a peer's cluster. Prints true, or prints false and exits with status 1 (the reason goes
    /// to stderr).
    #[command(after_help = "Examples:\n  chisme connect node1@myhost\n  \
        chisme connect 10.0.0.7:4747\n  chisme connect billing.default.svc.cluster.local\n  \
        chisme connect _chisme._udp.example.com")]
    Connect {
        /// Peer to contact: name@host[:port], ip:port, host[:port], _service._proto.domain[:port]
        /// (SRV), dns+name[:port] or dnssrv+name[:port].
        #[arg(value_name = "PEER", value_parser = values::peer)]
        peer: Seed,
    },
    /// List the names of the other nodes that are up, one per line.
    #[command(after_help = "Example:\n  chisme nodes --node node1")]
    Nodes,
    /// List all members with their addresses, state, time in that state, address family and
    /// round-trip time.
    #[command(after_help = "Examples:\n  chisme members --tag zone=eu-1 --show-tags\n  \
        chisme members --json | jq -r '.[] | select(.state == \"down\") | .name'")]
    Members(MembersArgs),
    /// Show a live view of members, services and recent events in the terminal. Press q or Ctrl-C
    /// to quit.
    #[command(after_help = "Example:\n  chisme watch\n\n\
        In scripts, use `chisme events --json` or `chisme instances NAME --watch --json`.")]
    Watch,
    /// List, set or remove this node's tags, which are visible to all members.
    #[command(after_help = "Examples:\n  chisme tags set zone=eu-1 rack=b7\n  \
        chisme tags\n  chisme tags unset rack")]
    Tags {
        #[command(subcommand)]
        command: Option<TagsCommand>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// List the services of all members, in any status, or manage this node's services.
    #[command(after_help = "Examples:\n  \
        chisme services --json | jq -r '.[] | .service.name' | sort | uniq -c\n  \
        chisme services register billing --port 8080 --version 2.3\n  \
        chisme services drain billing")]
    Services {
        #[command(subcommand)]
        command: Option<ServicesCommand>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// List the instances of a service that should get requests: local instances first, then the
    /// rest in random order. Exits with status 1 if there are none.
    #[command(after_help = "Examples:\n  chisme instances billing\n  \
        chisme instances billing --json | jq -r '.[0].addrs[0]'\n  \
        chisme instances billing --watch")]
    Instances {
        /// Service name.
        #[arg(value_name = "NAME", value_parser = values::service_name)]
        name: String,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        /// Print the list again whenever it changes, until Ctrl-C.
        #[arg(long)]
        watch: bool,
    },
    /// List the jobs of `chisme run --leader`, with their leaders and candidates.
    #[command(after_help = "Example:\n  chisme leaders --json")]
    Leaders {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Stream cluster events, one per line, until Ctrl-C.
    #[command(
        after_help = "Example:\n  chisme events --json | jq -r 'select(.event == \"down\") | .peer'"
    )]
    Events {
        /// Print one JSON object per line.
        #[arg(long)]
        json: bool,
    },
    /// Broadcast a message on a topic. Exits with status 1 if the node has not joined, or if it has
    /// peers or has just lost them, and none confirms the message.
    #[command(after_help = "Examples:\n  chisme publish cache user:42\n  \
        echo reload | chisme publish settings -")]
    Publish {
        /// Topic to publish on.
        #[arg(value_name = "TOPIC")]
        topic: String,
        /// Message payload as text, up to 16 KiB including the topic. `-` reads the payload from
        /// stdin.
        #[arg(value_name = "DATA", allow_hyphen_values = true)]
        data: String,
    },
    /// Print each message on a topic with its sender, one per line, until Ctrl-C.
    #[command(after_help = "Examples:\n  chisme subscribe cache --json\n  \
        chisme subscribe settings --exec 'test $CHISME_EVENT = missed || cat > /etc/billing.json'\n\n\
        Missed messages are reported on stderr, or as a `missed` event with --json. The subscription resumes after the \
        agent restarts.")]
    Subscribe(SubscribeArgs),
    /// Measure the round-trip time to a member over the cluster protocol.
    #[command(after_help = "Example:\n  chisme ping node2@myhost")]
    Ping {
        /// Member to ping: name@host, or only its name or host if that is unique.
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Remove a failed member from the cluster for good, for example after its host was
    /// decommissioned.
    ///
    /// The member must be down. All members then treat it as left, so `chisme keys rotate` does not
    /// wait for it. Otherwise a down member is removed after --forget-after (72 hours by default).
    #[command(
        after_help = "Examples:\n  chisme forget node2@myhost\n  chisme forget --down-for 1h"
    )]
    Forget {
        /// Down member to remove: name@host, or only its name or host if that is unique.
        #[arg(value_name = "NAME", required_unless_present = "down_for")]
        name: Option<String>,
        /// Remove all members that have been down for at least this long.
        #[arg(long, value_name = "DURATION", value_parser = values::duration, conflicts_with = "name")]
        down_for: Option<Duration>,
    },
    /// Leave the cluster and stop the agent. Unlike after SIGTERM, other agents drop its services
    /// at once.
    #[command(after_help = "Example:\n  chisme leave --node node1")]
    Leave,
    /// Show the agent's state, the latest DNS results for its seeds, and rejected traffic.
    #[command(after_help = "Example:\n  chisme status --json | jq .rejections")]
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// List, rotate or revoke the cluster's keys. Each key is derived from a cookie; its ID does
    /// not disclose the cookie.
    #[command(
        after_help = "Examples:\n  chisme keys\n  chisme keys rotate\n  chisme keys revoke 8157f998"
    )]
    Keys {
        #[command(subcommand)]
        command: Option<KeysCommand>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Take this node's services and leaders out of service, or put them back.
    #[command(after_help = "Examples:\n  chisme maintenance on --reason 'kernel update'\n  \
        chisme maintenance off\n\n\
        `chisme members` shows the maintenance on all hosts. It lasts across reboots.")]
    Maintenance {
        #[command(subcommand)]
        command: MaintenanceCommand,
    },
    /// Reload the configuration, and list what needs a restart. Exits with status 1 if it is
    /// invalid.
    #[command(after_help = "Example:\n  chisme reload")]
    Reload {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Re-resolve the seeds now instead of waiting for the next scheduled lookup.
    #[command(after_help = "Example:\n  chisme refresh")]
    Refresh,
    /// Generate a random cookie file (64 hexadecimal digits, mode 0400). Prints nothing on stdout
    /// without --print.
    #[command(after_help = "Examples:\n  chisme cookie && scp -p ~/.chisme.cookie otherhost:\n  \
        export CHISME_COOKIE=$(chisme cookie --print)")]
    Cookie {
        /// File to create; it must not already exist. [default: ~/.chisme.cookie]
        #[arg(long, short, value_name = "FILE", env = "CHISME_COOKIE_OUTPUT")]
        output: Option<PathBuf>,
        /// Print a new cookie instead of creating a file.
        #[arg(long, conflicts_with = "output")]
        print: bool,
    },
    /// Print a shell completion script.
    #[command(after_help = "Example:\n  \
        chisme completions bash > ~/.local/share/bash-completion/completions/chisme")]
    Completions {
        /// Shell to generate completions for.
        #[arg(value_name = "SHELL")]
        shell: clap_complete::Shell,
    },
    /// Write man pages to a directory.
    #[command(after_help = "Example:\n  \
        chisme man ~/.local/share/man/man1 && man chisme-agent")]
    Man {
        /// Output directory, created if missing.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Run a local demo cluster that forms from DNS, detects a crash and heals a partition. Needs
    /// no configuration.
    #[command(after_help = "Example:\n  chisme demo")]
    Demo,
}

/// The subcommands of `chisme maintenance`.
#[derive(Debug, Subcommand)]
pub(crate) enum MaintenanceCommand {
    /// Pause all local services, and hand this node's jobs over.
    #[command(
        alias = "enable",
        after_help = "Example:\n  chisme maintenance on --reason 'disk swap'"
    )]
    On {
        /// Reason for the maintenance. All members, and the clients of their agents, can see its
        /// first 120 characters.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// End the maintenance.
    #[command(alias = "disable", after_help = "Example:\n  chisme maintenance off")]
    Off,
}

/// The subcommands of `chisme tags`.
#[derive(Debug, Subcommand)]
pub(crate) enum TagsCommand {
    /// Add or update tags on this node. Other tags are kept unless --replace is given.
    #[command(after_help = "Examples:\n  chisme tags set zone=eu-1 rack=b7\n  \
        chisme tags set --replace zone=eu-1")]
    Set {
        /// Remove all other tags.
        #[arg(long)]
        replace: bool,
        /// Tags to set, such as zone=eu-1.
        #[arg(value_name = "KEY=VALUE", required = true, value_parser = values::pair)]
        tags: Vec<(String, String)>,
    },
    /// Remove tags from this node.
    #[command(after_help = "Example:\n  chisme tags unset zone")]
    Unset {
        /// Keys of the tags to remove.
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
    },
}

//! The list of all commands, with their help texts.

use std::path::PathBuf;

use chisme::NodeName;
use chisme::seed::Seed;
use clap::{Args, Parser, Subcommand};

use super::agent::{AGENT_EXAMPLES, AgentArgs};
use super::keys::KeysCommand;
use super::run::{RunArgs, WaitArgs};
use super::services::ServicesCommand;
use super::tags::TagsCommand;
use super::values;

const TOP_HELP: &str = "\
{about}

{usage-heading} {usage}

\x1b[1;4mRun:\x1b[0m
  agent        Run a node of a cluster in the foreground
  check        Check the settings of an agent, and show where each comes from
  run          Run a program as a service, or on one node at a time
  demo         Watch a cluster form from DNS, lose a node, be cut in two and heal

\x1b[1;4mAsk a running agent:\x1b[0m
  connect      Connect to a peer; prints true or false
  nodes        List the names of the other nodes
  members      List all members: name, address, state, since when, address family
  watch        Show members, services and events on a terminal, as they change
  events       Print the events of the cluster
  tags         List, set or remove the tags of the agent
  services     List the services of all members; register, drain or deregister one here
  instances    List the running instances of a service
  leaders      List the jobs with their leaders and candidates
  publish      Send a message to all members
  subscribe    Print the messages of a topic, or run a command for each
  ping         Measure the round trip to a member, through the cluster protocol
  status       Show the state of the agent, its seeds, and what it rejects
  keys         List the keys that the agent accepts, or revoke one
  refresh      Look the seeds up now
  forget       Tell all that a member which is down will not return
  leave        Leave the cluster and stop the agent
  wait         Wait until enough members are up, or a service runs

\x1b[1;4mSet up:\x1b[0m
  cookie       Create a strong cookie file
  completions  Print completions for a shell
  man          Write the manual pages into a directory

{options}{after-help}";

/// Gossip-based cluster membership: seeded by DNS, authenticated by a cookie.
#[derive(Debug, Parser)]
#[command(
    name = "chisme",
    version,
    help_template = TOP_HELP,
    disable_help_subcommand = true,
    after_help = "Two nodes on one host, each in its own terminal, after `chisme cookie` has made a cookie:\n  \
        chisme agent --sname node1 --cookie-file ~/.chisme.cookie\n  \
        chisme agent --sname node2 --cookie-file ~/.chisme.cookie\n\
        and in a third:\n  chisme connect --node node2 node1@$(hostname -s)\n\n\
        `chisme COMMAND --help` tells more and has an example."
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Selects one of the agents on this host. These flags may stand before a command or after it.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Which agent")]
pub(crate) struct Target {
    /// The agent to ask, name or name@host; needed only if several run on this host.
    #[arg(long, value_name = "NAME", global = true)]
    pub(crate) node: Option<String>,
    /// The directory with the sockets of this user's agents. [default: $XDG_RUNTIME_DIR/chisme,
    /// else /run/user/UID/chisme, else /tmp/chisme-UID]
    #[arg(long, value_name = "DIR", global = true)]
    pub(crate) runtime_dir: Option<PathBuf>,
}

/// The arguments of `chisme subscribe`.
#[derive(Args, Debug)]
pub(crate) struct SubscribeArgs {
    /// The topic.
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Print one JSON object per line.
    #[arg(long, conflicts_with = "exec")]
    pub(crate) json: bool,
    /// Run a shell command for each message, one after the other. It gets the content on stdin, and CHISME_EVENT (message or
    /// missed), CHISME_TOPIC and CHISME_FROM. The first event is `missed`, because nobody knows what came before.
    #[arg(long, value_name = "COMMAND")]
    pub(crate) exec: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node of a cluster in the foreground.
    #[command(after_long_help = AGENT_EXAMPLES, after_help = "Example:\n  \
        chisme agent --sname node1 --cookie-file ~/.chisme.cookie --connect db.example.com\n\n\
        `chisme agent --help` tells more.")]
    Agent(Box<AgentArgs>),
    /// Check the settings of an agent, and show where each comes from. Starts nothing.
    #[command(after_help = "Example:\n  chisme check --config /etc/chisme/agent.toml")]
    Check(Box<AgentArgs>),
    /// Run a program as a service, or on one node at a time. Its exit status is the one of the program.
    #[command(after_help = "Example:\n  chisme run --service billing:9002 \\\n      \
        --check http://127.0.0.1:9002/healthz -- python3 billing.py\n  \
        chisme run --leader invoices --max-candidates 3 -- python3 invoices.py\n\n\
        The service is registered when the check succeeds, and taken out while it fails. On SIGTERM the service drains \
        before the program gets the signal.")]
    Run(Box<RunArgs>),
    /// Run the program of `chisme run`, which calls this.
    #[command(hide = true, after_help = "Example:\n  chisme guard 4711 -- python3 billing.py")]
    Guard {
        /// The process id of `chisme run`.
        #[arg(value_name = "PID")]
        parent: u32,
        /// Become the program. The process id is that of the guard then.
        #[arg(long = "become")]
        becomes: bool,
        /// The program is a leader, and must be gone before its successor starts.
        #[arg(long)]
        leader: bool,
        /// The program and its arguments.
        #[arg(value_name = "COMMAND", required = true, last = true)]
        command: Vec<String>,
    },
    /// Wait until enough members are up, and services run. Exit status 1 if that takes too long.
    #[command(after_help = "Example:\n  chisme wait --members 3 --service billing --timeout 1m")]
    Wait(WaitArgs),
    /// Connect to a peer; prints true or false (and why, on stderr), exit status 0 or 1.
    #[command(after_help = "Examples:\n  chisme connect node1@myhost\n  \
        chisme connect 10.0.0.7:4747\n  chisme connect billing.default.svc.cluster.local\n  \
        chisme connect _chisme._udp.example.com")]
    Connect {
        /// name@host[:port], ip:port, host[:port], _service._proto.domain (SRV), dns+name[:port]
        /// or dnssrv+name.
        #[arg(value_name = "PEER", value_parser = values::peer)]
        peer: Seed,
    },
    /// List the names of the other nodes, one per line.
    #[command(after_help = "Example:\n  chisme nodes --node node1")]
    Nodes,
    /// List all members: name, address, state, since when, address family.
    #[command(after_help = "Example:\n  \
        chisme members --json | jq -r '.[] | select(.state == \"down\") | .name'")]
    Members {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Show members, services and the latest events on a terminal, as they change, until q or Ctrl-C.
    #[command(after_help = "Example:\n  chisme watch\n\n\
        Scripts follow the cluster by `chisme events --json` or `chisme instances NAME --watch --json`.")]
    Watch,
    /// Show or change the tags of the agent's node, which all members see.
    #[command(after_help = "Examples:\n  chisme tags set zone=eu-1 rack=b7\n  \
        chisme tags list\n  chisme tags unset rack")]
    Tags {
        #[command(subcommand)]
        command: TagsCommand,
    },
    /// List the services of all members, in any status, or change those of the agent's node.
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
    /// List the running instances of a service: that of the agent's node first, then the others in
    /// random order, those on suspected members last. Exit status 1 if there is none.
    #[command(after_help = "Examples:\n  chisme instances billing\n  \
        chisme instances billing --json | jq -r '.[0].addrs[0]'\n  \
        chisme instances billing --watch")]
    Instances {
        /// The service.
        #[arg(value_name = "NAME", value_parser = values::service_name)]
        name: String,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        /// Print them again whenever they change, until Ctrl-C.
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
    /// Print events of the cluster, one per line, until Ctrl-C.
    #[command(
        after_help = "Example:\n  chisme events --json | jq -r 'select(.event == \"down\") | .peer'"
    )]
    Events {
        /// Print one JSON object per line.
        #[arg(long)]
        json: bool,
    },
    /// Send a message to all members. Exit status 1 if the node has not joined or is cut off, or if no member confirms the
    /// message within 5 seconds.
    #[command(after_help = "Examples:\n  chisme publish cache user:42\n  \
        echo reload | chisme publish settings -")]
    Publish {
        /// Its topic.
        #[arg(value_name = "TOPIC")]
        topic: String,
        /// Its content, a text of up to 16 KiB with the topic. `-` reads it from stdin.
        #[arg(value_name = "DATA", allow_hyphen_values = true)]
        data: String,
    },
    /// Print the messages of a topic, one per line with its sender, until Ctrl-C.
    #[command(after_help = "Examples:\n  chisme subscribe cache --json\n  \
        chisme subscribe settings --exec 'test $CHISME_EVENT = missed || cat > /etc/billing.json'\n\n\
        If messages do not arrive, a line on stderr says so, with --json an event `missed`. This command goes on when the \
        agent has started again.")]
    Subscribe(SubscribeArgs),
    /// Measure the round trip to a member, through the cluster protocol.
    #[command(after_help = "Example:\n  chisme ping node2@myhost")]
    Ping {
        /// The member, name@host.
        #[arg(value_name = "NAME")]
        name: NodeName,
    },
    /// Tell all members that one which is down will not return, for example because its host is gone for good.
    ///
    /// It counts as left from then on, so `chisme keys rotate` does not wait for it. Without this, it is forgotten after 72
    /// hours.
    #[command(after_help = "Example:\n  chisme forget node2@myhost")]
    Forget {
        /// The member, name@host.
        #[arg(value_name = "NAME")]
        name: NodeName,
    },
    /// Leave the cluster and stop the agent.
    #[command(after_help = "Example:\n  chisme leave --node node1")]
    Leave,
    /// Show the state of the agent, the last DNS answers for its seeds, and what it rejects.
    #[command(after_help = "Example:\n  chisme status --json | jq .rejections")]
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// List the keys of the cluster, or change them. Each is derived from a cookie; its id reveals nothing about it.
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
    /// Look the seeds up now, without waiting for the next scheduled look-up.
    #[command(after_help = "Example:\n  chisme refresh")]
    Refresh,
    /// Create a strong cookie file (64 random hexadecimal digits, mode 0400).
    #[command(after_help = "Example:\n  chisme cookie && scp -p ~/.chisme.cookie otherhost:")]
    Cookie {
        /// The file to create. It must not exist yet. [default: ~/.chisme.cookie]
        #[arg(long, short, value_name = "FILE", env = "CHISME_COOKIE_OUTPUT")]
        output: Option<PathBuf>,
    },
    /// Print completions for a shell.
    #[command(after_help = "Example:\n  \
        chisme completions bash > ~/.local/share/bash-completion/completions/chisme")]
    Completions {
        /// The shell.
        #[arg(value_name = "SHELL")]
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into a directory.
    #[command(after_help = "Example:\n  \
        chisme man ~/.local/share/man/man1 && man chisme-agent")]
    Man {
        /// The directory. It is created if it is missing.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Watch a cluster form from DNS, lose a node, be cut in two and heal; needs no configuration.
    #[command(after_help = "Example:\n  chisme demo")]
    Demo,
}

//! The command line. Each group of commands has a file. `agent` has the settings of an agent, and `values` parses texts.

mod agent;
mod keys;
mod run;
mod services;
mod tags;
mod values;

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use chisme::NodeName;
use chisme::seed::Seed;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Args, CommandFactory, Parser, Subcommand};

use self::agent::AGENT_EXAMPLES;
pub(crate) use self::agent::{AgentArgs, EventFormat, RELOADED, settings};
pub(crate) use self::keys::KeysCommand;
pub(crate) use self::run::{RunArgs, WaitArgs};
pub(crate) use self::services::{RegisterArgs, ServicesCommand};
pub(crate) use self::tags::TagsCommand;

const TOP_HELP: &str = "\
{about}

{usage-heading} {usage}

\x1b[1;4mRun:\x1b[0m
  agent        Run a node of a cluster in the foreground
  check        Check the settings of an agent, and show where each comes from
  run          Run a program, and register its service while it works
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
    /// Run a program, and register its service while it works. Its exit status is the one of the program.
    #[command(after_help = "Example:\n  chisme run --service billing:9002 \\\n      \
        --check http://127.0.0.1:9002/healthz -- python3 billing.py\n\n\
        The service is registered when the check succeeds, and taken out while it fails. On SIGTERM the service drains \
        before the program gets the signal.")]
    Run(RunArgs),
    /// Run the program of `chisme run`, which calls this.
    #[command(hide = true, after_help = "Example:\n  chisme guard 4711 -- python3 billing.py")]
    Guard {
        /// The process id of `chisme run`.
        #[arg(value_name = "PID")]
        parent: u32,
        /// Become the program. The process id is that of the guard then.
        #[arg(long = "become")]
        becomes: bool,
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
    /// Print events of the cluster, one per line, until Ctrl-C.
    #[command(
        after_help = "Example:\n  chisme events --json | jq -r 'select(.event == \"down\") | .peer'"
    )]
    Events {
        /// Print one JSON object per line.
        #[arg(long)]
        json: bool,
    },
    /// Send a message to all members. Exit status 1 if no two of them have it after 5 seconds.
    #[command(after_help = "Examples:\n  chisme publish cache user:42\n  \
        chisme publish --latest settings \"$(cat settings.json)\"")]
    Publish {
        /// Replace the latest message of the topic. Later subscribers and newcomers get it first.
        #[arg(long)]
        latest: bool,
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

/// Parses the words of a command line, and the environment variables of flags that are not among them.
pub(crate) fn parse(words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let mut words = words.to_vec();
    if words.get(1).is_some_and(|word| word == "help") {
        // `chisme help members` means `chisme members --help`. clap would add a command `help` to each group of commands.
        words.remove(1);
        words.push("--help".into());
    }
    definition().try_get_matches_from(&words).map_err(|mut error| {
        if let Some(tip) = tip(&error, &words) {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        error
    })
}

/// Returns what users of similar programs probably mean by a wrong command or flag.
fn tip(error: &clap::Error, words: &[OsString]) -> Option<String> {
    if let Some(ContextValue::String(command)) = error.get(ContextKind::InvalidSubcommand) {
        return match command.as_str() {
            "sim" => Some("the simulator is a program of its own: `chisme-sim play`".to_owned()),
            "join" => Some("a running agent joins others by `chisme connect PEER`".to_owned()),
            "version" => Some("`chisme --version` prints the version".to_owned()),
            _ => None,
        };
    }
    if error.kind() != ErrorKind::UnknownArgument {
        return None;
    }
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else { return None };
    for word in words {
        let word = word.to_string_lossy();
        // Flags of Erlang have one dash. clap reads `-sname` as `-s` and more.
        let Some(name) = word.strip_prefix('-') else { continue };
        let is_word = name.len() > 1 && name.starts_with(|first: char| first.is_ascii_alphabetic());
        if is_word && word.starts_with(flag.as_str()) {
            let flag = if word == "-setcookie" { "-cookie" } else { &*word };
            return Some(format!("write -{flag}, with two dashes"));
        }
    }
    None
}

/// Returns the definition of all commands and flags.
pub(crate) fn definition() -> clap::Command {
    Cli::command().mut_args(with_variable).mut_subcommands(|command| match command.get_name() {
        "agent" | "check" => command.mut_args(with_variable),
        _ => command,
    })
}

/// Gives a flag its environment variable. An empty variable counts as not set.
fn with_variable(flag: Arg) -> Arg {
    let variable = variable(flag.get_id().as_str());
    if env::var_os(&variable).is_some() && !is_set(&variable) {
        // Clap would take the empty text as the value.
        return flag;
    }
    flag.env(variable)
}

/// Returns the environment variable for a flag: `CHISME_MAX_MEMBERS` for `max_members`.
pub(crate) fn variable(key: &str) -> String {
    format!("CHISME_{}", key.to_ascii_uppercase())
}

/// Returns the flag as users type it: `--max-members` for `max_members`.
pub(crate) fn flag(key: &str) -> String {
    format!("--{}", key.replace('_', "-"))
}

/// Returns whether an environment variable has a value. An empty cookie is one: it is an error, and not a reason to look for
/// the cookie elsewhere.
pub(crate) fn is_set(variable: &str) -> bool {
    match env::var_os(variable) {
        Some(value) if value.is_empty() => variable == "CHISME_COOKIE",
        value => value.is_some(),
    }
}

/// Returns whether a flag is on the command line.
pub(crate) fn is_typed(key: &str, words: &[OsString]) -> bool {
    let flag = flag(key);
    let with_value = format!("{flag}=");
    words.iter().any(|word| *word == *flag || word.to_string_lossy().starts_with(&with_value))
}

/// Returns the key of the flag whose value is wrong. If the error has another reason, returns none.
pub(crate) fn wrong_key(error: &clap::Error) -> Option<String> {
    error.get(ContextKind::InvalidValue)?;
    let ContextValue::String(flag) = error.get(ContextKind::InvalidArg)? else { return None };
    // It looks like `--max-members <N>`.
    let name = flag.split(' ').next()?.strip_prefix("--")?;
    Some(name.replace('-', "_"))
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    #[test]
    fn command_line_definition_is_valid() {
        definition().debug_assert();
    }

    #[test]
    fn every_command_has_example_and_summary() {
        let mut cli = definition();
        let help = cli.render_help().to_string();
        for command in cli.get_subcommands_mut() {
            let name = command.get_name().to_owned();
            let example = format!("  chisme {name}");
            for help in [command.render_help(), command.render_long_help()] {
                assert!(help.to_string().contains(&example), "{name} has no example");
            }
            let listed = help.lines().any(|line| line.starts_with(&format!("  {name} ")));
            assert_eq!(listed, !command.is_hide_set(), "{name}");
        }
    }

    #[test]
    fn node_may_stand_before_command_or_after_it() {
        for words in [
            ["chisme", "--node", "n1", "services", "drain", "web"],
            ["chisme", "services", "--node", "n1", "drain", "web"],
            ["chisme", "services", "drain", "web", "--node", "n1"],
        ] {
            let matches = parse(&words.map(OsString::from)).expect("valid");
            let cli = Cli::from_arg_matches(&matches).expect("valid");
            assert_eq!(cli.target.node.as_deref(), Some("n1"), "{words:?}");
        }
    }

    /// `CHISME_REWRITE=1 cargo test -p chisme-cli guide` renews the table.
    #[test]
    fn guide_has_each_setting() {
        const START: &str = "| flag of `agent` | meaning |\n|---|---|\n";
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/README.md");
        let guide = std::fs::read_to_string(path).expect("the guide");
        let (before, table) = guide.split_once(START).expect("the table of settings");
        let (table, after) = table.split_once("\n\n").expect("more text");
        let mut rows = Vec::new();
        for setting in settings() {
            let id = setting.get_id();
            let has_value = setting.get_action().takes_values();
            assert!(has_value, "{id}: a file could not set it; write it like `lifelines`");
            if !setting.is_hide_set() {
                rows.push(row(&setting));
            }
        }
        let rows = rows.join("\n");
        if env::var_os("CHISME_REWRITE").is_some() {
            std::fs::write(path, [before, START, &rows, "\n\n", after].concat()).expect("written");
            return;
        }
        assert_eq!(table, rows, "repeat this test with CHISME_REWRITE=1");
    }

    /// Returns the row of a setting in the guide.
    fn row(setting: &Arg) -> String {
        let value = setting.get_value_names().expect("each has a value")[0].replace('|', "\\|");
        let flag = flag(setting.get_id().as_str());
        let mut meaning = setting.get_help().expect("it is documented").to_string();
        if let [default] = setting.get_default_values() {
            meaning += &format!(" [default: {}]", default.to_string_lossy());
        }
        format!("| `{flag} {value}` | {meaning} |")
    }
}

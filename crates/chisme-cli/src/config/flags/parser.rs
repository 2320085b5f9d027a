//! Parses the command line and binds flags to their environment variables.

use std::env;
use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, CommandFactory};

use super::commands::Cli;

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
            "sim" => Some("the simulator is a separate program: `chisme-sim play`".to_owned()),
            "join" => {
                Some("to join a running agent to a cluster, use `chisme connect PEER`".to_owned())
            }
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
}

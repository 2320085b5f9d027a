//! Parses the command line and binds flags to their environment variables.

use std::env;
use std::ffi::OsString;
use std::sync::LazyLock;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgMatches, CommandFactory};

use super::agent::settings;
use super::commands::Cli;
use super::hidden_cookie;
use super::hints::with_hint;

/// The commands after which `list` is optional.
const NOUNS: [&str; 8] =
    ["nodes", "members", "tags", "services", "instances", "leaders", "keys", "events"];

/// Parses the command-line arguments, falling back to environment variables for absent flags.
pub(crate) fn parse(argv: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let mut argv = argv.to_vec();
    if argv.get(1).is_some_and(|argument| argument == "help") {
        // Rewrite `chisme help members` as `chisme members --help`. clap's own `help` subcommand is
        // disabled because it would appear in every command group.
        argv.remove(1);
        argv.push("--help".into());
    }
    let mut parsed = definition().try_get_matches_from(&argv);
    // Parse first, because `list` may also be the name of a service.
    if parsed.is_err()
        && let Some(position) = optional_list(&argv)
    {
        argv.remove(position);
        parsed = definition().try_get_matches_from(&argv);
    }
    parsed.map_err(|error| hidden_cookie::redact(with_hint(error, &argv, definition()), &argv))
}

/// Returns the position of the word `list`, if it follows a command that lists things.
fn optional_list(argv: &[OsString]) -> Option<usize> {
    let noun = argv.iter().position(|word| NOUNS.iter().any(|noun| word == noun))?;
    let mut position = noun + 1;
    loop {
        match argv.get(position)?.to_str()? {
            "list" => return Some(position),
            "--node" | "--runtime-dir" => position += 2,
            word if word.starts_with('-') => position += 1,
            _ => return None,
        }
    }
}

/// Returns the definition of all commands and flags.
pub(crate) fn definition() -> clap::Command {
    Cli::command().mut_args(with_variable).mut_subcommands(|command| match command.get_name() {
        "agent" | "check" => command.mut_args(with_variable),
        _ => command,
    })
}

/// Binds a flag to its environment variable. An empty variable is treated as unset, except as
/// described in [`is_set`].
fn with_variable(flag: Arg) -> Arg {
    let variable = variable(flag.get_id().as_str());
    if env::var_os(&variable).is_some() && !is_set(&variable) {
        // The variable is empty, so don't bind it. clap would use the empty string as the flag's
        // value.
        return flag;
    }
    flag.env(variable)
}

/// Returns the environment variable for a flag: `CHISME_MAX_MEMBERS` for `max_members`. For
/// `connect`, returns the alias `CHISME_SEED` if only that is set.
pub(crate) fn variable(key: &str) -> String {
    if key == "connect" && !is_set("CHISME_CONNECT") && is_set("CHISME_SEED") {
        return "CHISME_SEED".to_owned();
    }
    format!("CHISME_{}", key.to_ascii_uppercase())
}

/// Returns the flag as users type it: `--max-members` for `max_members`.
pub(crate) fn flag(key: &str) -> String {
    format!("--{}", key.replace('_', "-"))
}

/// Returns whether an environment variable is set and non-empty. An empty `CHISME_COOKIE` counts as
/// set so that it causes an error instead of a fallback to another cookie.
pub(crate) fn is_set(variable: &str) -> bool {
    // Unit tests must not see the settings that a developer has exported for a real agent.
    if cfg!(test) {
        return false;
    }
    match env::var_os(variable) {
        Some(value) if value.is_empty() => variable == "CHISME_COOKIE",
        value => value.is_some(),
    }
}

/// Returns whether a flag is on the command line.
pub(crate) fn is_on_command_line(key: &str, argv: &[OsString]) -> bool {
    let flag = flag(key);
    let with_value = format!("{flag}=");
    argv.iter()
        .any(|argument| *argument == *flag || argument.to_string_lossy().starts_with(&with_value))
}

/// Returns the key of the flag with an invalid value, or `None` for any other kind of error.
pub(crate) fn wrong_key(error: &clap::Error) -> Option<String> {
    error.get(ContextKind::InvalidValue)?;
    let ContextValue::String(flag) = error.get(ContextKind::InvalidArg)? else { return None };
    // clap formats the flag as `--max-members <N>`, so extract the bare name.
    let name = flag.split(' ').next()?.strip_prefix("--")?;
    Some(name.replace('-', "_"))
}

/// The environment variables of secret settings, which are those marked with `hide_env_values`.
static SECRET_VARIABLES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut variables = vec![hidden_cookie::VARIABLE.to_owned()];
    for setting in settings() {
        if setting.is_hide_env_values_set() {
            variables.push(variable(setting.get_id().as_str()));
        }
    }
    variables
});

/// Prevents a child process from inheriting secrets such as `CHISME_COOKIE`, which would let it
/// join the cluster.
pub(crate) fn remove_secrets(command: &mut std::process::Command) {
    for variable in SECRET_VARIABLES.iter() {
        command.env_remove(variable);
    }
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
    fn node_flag_is_accepted_before_or_after_the_subcommand() {
        for argv in [
            ["chisme", "--node", "n1", "services", "drain", "web"],
            ["chisme", "services", "--node", "n1", "drain", "web"],
            ["chisme", "services", "drain", "web", "--node", "n1"],
        ] {
            let matches = parse(&argv.map(OsString::from)).expect("valid");
            let cli = Cli::from_arg_matches(&matches).expect("valid");
            assert_eq!(cli.target.node.as_deref(), Some("n1"), "{argv:?}");
        }
    }
}

//! Suggests what a user may have meant by an unknown command, flag or setting.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::agent::settings;

/// The flags of Erlang, Serf and Consul, and other likely guesses, each with its equivalent.
const SYNONYMS: [(&str, &str); 17] = [
    ("setcookie", "cookie"),
    ("secret", "cookie"),
    ("seeds", "connect"),
    ("peers", "connect"),
    ("join", "connect"),
    ("retry-join", "connect"),
    ("node-name", "sname"),
    ("datacenter", "cluster"),
    ("port", "bind"),
    ("http-port", "http"),
    ("dns-port", "dns"),
    ("format", "json"),
    ("client", "http"),
    ("log-level", "log"),
    ("log-json", "log-format"),
    ("config-dir", "config"),
    ("config-file", "config"),
];

/// The Jaro-Winkler similarity from which a name counts as a misspelling.
const MIN_SIMILARITY: f64 = 0.85;

/// Adds a hint to the error for an unknown command or flag.
pub(super) fn with_hint(mut error: clap::Error, argv: &[OsString], cli: Command) -> clap::Error {
    let hint = match (
        error.kind(),
        error.get(ContextKind::InvalidSubcommand),
        error.get(ContextKind::InvalidArg),
    ) {
        (_, Some(ContextValue::String(command)), _) => for_command(command).map(str::to_owned),
        (ErrorKind::UnknownArgument, _, Some(ContextValue::String(flag))) => {
            for_flag(flag, argv, cli)
        }
        _ => None,
    };
    if let Some(hint) = hint {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    }
    error
}

fn for_command(command: &str) -> Option<&'static str> {
    match command {
        "sim" => Some("the simulator is a separate program: `chisme-sim play`"),
        "join" => Some("to join a running agent to a cluster, use `chisme connect PEER`"),
        "version" => Some("`chisme --version` prints the version"),
        "keygen" => Some("`chisme cookie --print` prints a new secret"),
        "force-leave" => Some("`chisme forget NAME` removes a failed member"),
        _ if command.contains('=') => Some("`chisme tags set KEY=VALUE` sets a tag"),
        _ => None,
    }
}

/// Suggests a flag of the same command. clap reports a single-dash flag such as `-sname` as `-s`.
fn for_flag(reported: &str, argv: &[OsString], mut cli: Command) -> Option<String> {
    // This copies the global flags into the subcommands.
    cli.build();
    let mut command = &cli;
    for argument in argv.iter().skip(1) {
        command = command.find_subcommand(argument).unwrap_or(command);
    }
    let mut words = argv.iter().filter_map(|argument| argument.to_str());
    let typed = words.find(|word| word.starts_with('-') && word.starts_with(reported))?;
    let name = typed.trim_start_matches('-').split('=').next()?;
    if has_flag(command, name) {
        return (!typed.starts_with("--")).then(|| format!("write --{name}, with two dashes"));
    }
    if ["status", "state", "filter"].contains(&name) && has_flag(command, "json") {
        return Some("filter the output of --json, for example with jq".to_owned());
    }
    let synonym = synonym(name).filter(|synonym| has_flag(command, synonym))?;
    Some(format!("write --{synonym} instead"))
}

fn has_flag(command: &Command, name: &str) -> bool {
    let mut flags = command.get_arguments().filter_map(|flag| flag.get_long_and_visible_aliases());
    flags.any(|spellings| spellings.contains(&name))
}

fn synonym(name: &str) -> Option<&'static str> {
    SYNONYMS.iter().find(|(foreign, _)| *foreign == name).map(|(_, ours)| *ours)
}

/// Returns the key of the setting that `key` probably stands for, such as `connect` for `seeds`.
pub(crate) fn similar_setting(key: &str) -> Option<String> {
    let key = synonym(&key.replace('_', "-")).unwrap_or(key).replace('-', "_");
    let mut closest = None;
    let mut best = MIN_SIMILARITY;
    for setting in settings().iter().filter(|setting| !setting.is_hide_set()) {
        let similarity = strsim::jaro_winkler(&key, setting.get_id().as_str());
        if similarity > best {
            best = similarity;
            closest = Some(setting.get_id().to_string());
        }
    }
    closest
}

//! Finds settings that are valid, but do not have the effect that the user probably expects.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;

use rustix::process::{getgid, getuid};

use super::file::{ConfigFile, MOVE_SETTING, is_setting};
use super::file_set::{self, FileSet};
use super::flags;
use super::host_address::{is_local, not_here};
use super::settings::Settings;
use super::settings::origin::Origin;
use crate::process::home_dir::tilde;

/// The `CHISME_` variables of other commands, and of the programs that they start.
const OTHER_VARIABLES: [&str; 8] =
    ["NODE", "COOKIE_OUTPUT", "DEMO_PARENT", "IMAGE", "LEADER_TERM", "EVENT", "TOPIC", "FROM"];

const STICKY: u32 = 0o1000;

/// Returns a warning for each setting that is ignored or misplaced.
pub(crate) fn warnings(settings: &Settings, has_script_checks: bool) -> Vec<String> {
    let mut warnings = settings.sources.config.problems();
    for file in &settings.sources.config.files {
        warnings.extend(misplaced(file, settings));
        warnings.extend(file.exposure.clone());
    }
    warnings.extend(without_effect(settings));
    warnings.extend(unknown_variables());
    warnings.extend(about_tags(settings));
    if has_script_checks || settings.sources.config.has_seed_command() {
        warnings.extend(writable_scripts(&settings.sources.config));
    }
    // With a port, a foreign address is deliberate.
    for addr in settings.advertise.iter().filter(|addr| addr.port() == 0 && !is_local(addr.ip())) {
        warnings.push(format!(
            "{}: {}. If that is your gateway, add its port",
            settings.sources.origin("advertise"),
            not_here(addr.ip())
        ));
    }
    warnings
}

/// Returns a warning for each listen address that this host lacks. A starting agent finds that out
/// by itself.
pub(crate) fn foreign_addresses(settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::new();
    let args = &settings.args;
    for (key, addrs) in
        [("bind", &settings.bind[..]), ("http", args.http.as_slice()), ("dns", args.dns.as_slice())]
    {
        for addr in addrs.iter().filter(|addr| !is_local(addr.ip())) {
            warnings.push(format!("{}: {}", settings.sources.origin(key), not_here(addr.ip())));
        }
    }
    warnings
}

fn misplaced(file: &ConfigFile, settings: &Settings) -> Vec<String> {
    let metadata = file.services.iter().flat_map(|(_, service)| service.metadata.keys());
    let mut warnings = Vec::new();
    for key in file.tags.keys().chain(metadata) {
        // These are plausible tags, so trust a user who has also set the setting itself.
        let is_common = ["name", "cluster"].contains(&key.as_str());
        if is_common && settings.sources.origin(key) != Origin::Default {
            continue;
        }
        if is_setting(key) {
            warnings.push(format!(
                "`{key}` in {} is inside a table, so it is only published as metadata: if you mean the agent's `{key}`, {MOVE_SETTING}",
                tilde(&file.path)
            ));
        }
    }
    warnings
}

fn without_effect(settings: &Settings) -> Vec<String> {
    let Settings { args, sources, .. } = settings;
    let mut warnings = Vec::new();
    for (key, lacks_server, server) in [
        ("http_write", args.http_write && args.http.is_none(), "--http"),
        ("http_token_file", args.http.is_none(), "--http"),
        ("dns_domain", args.dns.is_none(), "--dns"),
        ("dns_ttl", args.dns.is_none(), "--dns"),
    ] {
        let origin = sources.origin(key);
        if lacks_server && origin != Origin::Default {
            warnings.push(format!("{origin} needs a server to apply to: add {server} localhost"));
        }
    }
    if args.cookie_file.is_some() && settings.cookie.file.is_none() {
        let ignored = sources.origin("cookie_file");
        warnings
            .push(format!("{ignored} is ignored, because {} is set too", sources.origin("cookie")));
    }
    if flags::is_set("RUST_LOG") && sources.origin("log") == Origin::Default {
        warnings.push("RUST_LOG is ignored: use --log or CHISME_LOG".to_owned());
    }
    if flags::is_on_command_line("node", &sources.argv) {
        warnings.push(
            "--node only selects a running agent: --sname or --name names a new one".to_owned(),
        );
    }
    warnings
}

/// Returns a warning for each file or directory through which another user could change the
/// commands that the agent runs.
fn writable_scripts(config: &FileSet) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut paths = file_set::list(&config.path).unwrap_or_default();
    if config.path.is_dir() {
        paths.push(config.path.clone());
    }
    let absolute = std::path::absolute(&config.path).unwrap_or_default();
    // In a directory such as /tmp, other users cannot replace what is not theirs.
    if let Some(parent) = absolute.parent()
        && parent.metadata().is_ok_and(|metadata| metadata.mode() & STICKY == 0)
    {
        paths.push(parent.to_owned());
    }
    for path in paths {
        if path.metadata().is_ok_and(|metadata| is_writable_by_others(&metadata)) {
            warnings.push(format!(
                "the configuration has commands that the agent runs, and other users can write to {}: let root or the agent's user own it, and chmod go-w it",
                tilde(&path)
            ));
        }
    }
    warnings
}

fn is_writable_by_others(metadata: &Metadata) -> bool {
    let is_foreign_user = ![0, getuid().as_raw()].contains(&metadata.uid());
    let is_foreign_group = ![0, getgid().as_raw()].contains(&metadata.gid());
    let mode = metadata.mode();
    mode & 0o002 != 0 || (mode & 0o020 != 0 && is_foreign_group) || is_foreign_user
}

fn about_tags(settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, value) in &settings.args.tag {
        if let Some(problem) = flags::values::joined_tags(key, value) {
            warnings.push(format!("{problem}: separate several tags with commas"));
        }
    }
    for key in &settings.args.prefer {
        if key != "node" && !settings.tags.contains_key(key) {
            let origin = settings.sources.origin("prefer");
            warnings.push(format!(
                "{origin}: {key} only counts while this node has that tag: add --tag {key}=VALUE"
            ));
        }
    }
    warnings
}

fn unknown_variables() -> Vec<String> {
    let settings = flags::settings();
    let known: Vec<String> =
        settings.iter().map(|one| flags::variable(one.get_id().as_str())).collect();
    let mut warnings = Vec::new();
    for (variable, value) in std::env::vars_os() {
        let variable = variable.to_string_lossy().into_owned();
        let Some(name) = variable.strip_prefix("CHISME_") else { continue };
        if value.is_empty() || known.contains(&variable) {
            continue;
        }
        if OTHER_VARIABLES.contains(&name) || name.starts_with("SIM_") {
            continue;
        }
        if is_from_kubernetes(&variable, &value.to_string_lossy()) {
            continue;
        }
        let advice = match flags::similar_setting(&name.to_ascii_lowercase()) {
            _ if name == "SEED" => "CHISME_CONNECT is set too".to_owned(),
            _ if name == "HTTP_TOKEN" => {
                "it is for clients, and the agent reads its tokens from --http-token-file"
                    .to_owned()
            }
            Some(key) => format!("did you mean {}?", flags::variable(&key)),
            None => "`chisme agent --help` lists the variables".to_owned(),
        };
        warnings.push(format!("{variable} is ignored: {advice}"));
    }
    warnings
}

/// Returns whether Kubernetes has set a variable, for a Service whose name starts with `chisme`.
fn is_from_kubernetes(variable: &str, value: &str) -> bool {
    if variable.ends_with("_SERVICE_HOST") || variable.contains("_SERVICE_PORT") {
        return true;
    }
    match variable.split_once("_PORT_") {
        Some((_, rest)) => rest.starts_with(|first: char| first.is_ascii_digit()),
        None => variable.ends_with("_PORT") && value.contains("://"),
    }
}

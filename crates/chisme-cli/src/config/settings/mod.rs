//! Merges and validates the settings of an agent.
//!
//! [`AgentArgs`] holds the typed settings, and clap gives flags precedence over environment
//! variables. This module merges in the configuration file and runs the checks that depend on
//! several settings or on this host. It starts nothing and opens no socket.

pub(crate) mod origin;
mod record;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use chisme::NodeName;
use chisme::internal::{MAX_SEEDS, Record};
use chisme_terminal::UsageError;
use clap::{ArgMatches, FromArgMatches};

use self::origin::{Origin, Sources};
use super::advertised::without_host_names;
use super::cookie::sources::CookieSources;
use super::file_set::{self, FileSet};
use super::flags::{self, AgentArgs, RELOADABLE_SETTINGS};
use super::host_address::bound;
use super::seed_setting::SeedSetting;
use crate::api::services::ServiceSpec;

/// The maximum number of `--accept-cookie-file` entries. The key ring cannot hold more accepted
/// keys than this.
const MAX_ACCEPTED_COOKIES: usize = chisme::internal::MAX_ACCEPTED_KEYS;

/// An agent's merged and validated settings.
pub(crate) struct Settings {
    /// The individual settings, with defaults applied.
    pub(crate) args: AgentArgs,
    /// Where each setting came from.
    pub(crate) sources: Sources,
    /// The raw setting values. They are printed by `chisme check` and compared on reload to detect
    /// changes.
    matches: ArgMatches,

    // The remaining fields are derived from several settings, or from the host.
    pub(crate) name: NodeName,
    pub(crate) cookie: CookieSources,
    pub(crate) bind: Vec<SocketAddr>,
    /// The advertised addresses. Addresses given as host names are not included until the agent
    /// resolves them.
    pub(crate) advertise: Vec<SocketAddr>,
    /// `--max-freeze`, or its default.
    pub(crate) max_freeze: Duration,
    /// The seeds. Empty for `--connect none`.
    pub(crate) seeds: Vec<SeedSetting>,
    /// The tags from the configuration file and `--tag`.
    pub(crate) tags: BTreeMap<String, String>,
    /// The services defined in the configuration file, keyed by ID.
    pub(crate) services: BTreeMap<String, ServiceSpec>,
}

/// The keys and raw values of the settings that the agent reads only at startup.
pub(crate) struct StartupValues(Vec<(String, Option<String>)>);

impl Settings {
    /// Loads and validates the settings for a `chisme agent` or `chisme check` command line.
    ///
    /// # Errors
    /// Fails on the first invalid setting, reporting its origin and the allowed values.
    pub(crate) fn load(argv: &[OsString]) -> Result<Self, UsageError> {
        let mut sources = Sources::new(argv);
        let (args, _) = parse(argv, &sources)?;
        if let Some(path) = &args.config {
            sources.config = FileSet::read(path)?;
        }
        let (args, matches) = parse(&sources.merged_argv(), &sources)?;
        if args.accept_cookie_file.len() > MAX_ACCEPTED_COOKIES {
            return Err(UsageError::new(format!(
                "{}: at most {MAX_ACCEPTED_COOKIES} additional cookies are accepted",
                sources.origin("accept_cookie_file")
            )));
        }
        if let Some(http) = args.http
            && args.dns == Some(http)
            && http.port() != 0
        {
            let http = sources.origin("http");
            let dns = sources.origin("dns");
            return Err(UsageError::new(format!("{http} and {dns} cannot have the same address")));
        }
        let Ok(detector) = chisme::internal::Detector::new(args.down_after, args.max_freeze) else {
            let time = args.max_freeze.unwrap_or_default();
            return Err(UsageError::new(format!(
                "{}: \"{time:?}\" is out of range: expected a duration from {:?} (--down-after) to 1h",
                sources.origin("max_freeze"),
                args.down_after
            )));
        };
        let advertise = without_host_names(&args.advertise).map_err(|problem| {
            UsageError::new(format!("{}: {problem}", sources.origin("advertise")))
        })?;
        let services = record::services(&sources.config)?;
        Ok(Self {
            name: node_name(&args, &sources)?,
            cookie: cookie_sources(&args, &sources)?,
            bind: bind_addresses(&args, &sources)?,
            advertise,
            max_freeze: detector.busy_timeout,
            seeds: seeds(&args, &sources)?,
            tags: tags(&args, &sources)?,
            services,
            matches,
            sources,
            args,
        })
    }

    /// Returns a setting's raw value, or `None` if it is unset and has no default.
    pub(crate) fn text(&self, key: &str) -> Option<String> {
        let mut texts = Vec::new();
        for value in self.matches.get_raw(key)? {
            texts.push(value.to_string_lossy());
        }
        Some(texts.join(" "))
    }

    /// Returns the cookie and configuration files, which a reload reads.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let mut files = self.cookie_files();
        if let Some(config) = &self.args.config {
            files.extend(file_set::list(config).unwrap_or_default());
        }
        files
    }

    /// Returns the cookie file paths as configured, without resolving symlinks.
    pub(crate) fn cookie_files(&self) -> Vec<PathBuf> {
        let mut files = self.args.accept_cookie_file.clone();
        files.extend(self.cookie.named_file());
        files
    }

    pub(crate) fn startup_values(&self) -> StartupValues {
        let mut values = Vec::new();
        for setting in flags::settings() {
            let key = setting.get_id().as_str();
            if !RELOADABLE_SETTINGS.contains(&key) {
                values.push((key.to_owned(), self.text(key)));
            }
        }
        StartupValues(values)
    }

    /// Returns the keys of the settings that differ from the values with which the agent runs.
    pub(crate) fn restart_needed(&self, running: &StartupValues) -> Vec<String> {
        let changed = running.0.iter().filter(|(key, value)| self.text(key) != *value);
        changed.map(|(key, _)| key.clone()).collect()
    }
}

/// Parses a command line. An error reports where the invalid value came from.
fn parse(argv: &[OsString], sources: &Sources) -> Result<(AgentArgs, ArgMatches), UsageError> {
    let matches = flags::parse(argv).map_err(|error| sources.wrong_value(&error))?;
    let (_, matches) = matches.subcommand().expect("`chisme agent` or `chisme check`");
    let args = AgentArgs::from_arg_matches(matches).expect("clap has parsed all values");
    Ok((args, matches.clone()))
}

fn node_name(args: &AgentArgs, sources: &Sources) -> Result<NodeName, UsageError> {
    let (short, long) = match (&args.sname, &args.name) {
        (Some(short), Some(long)) => (short, long),
        (Some(name), None) | (None, Some(name)) => return Ok(name.clone()),
        (None, None) => {
            return Err(UsageError::new(
                "the node needs a name: --sname node1 (short) or --name node1@host.example.com (long)",
            ));
        }
    };
    let short_origin = sources.origin("sname");
    let long_origin = sources.origin("name");
    if short_origin.rank() > long_origin.rank() {
        return Ok(short.clone());
    }
    if long_origin.rank() > short_origin.rank() {
        return Ok(long.clone());
    }
    Err(UsageError::new(format!(
        "{short_origin} \"{short}\" and {long_origin} \"{long}\": a node has one name, short or long; set only one"
    )))
}

fn tags(args: &AgentArgs, sources: &Sources) -> Result<BTreeMap<String, String>, UsageError> {
    let mut tags = sources.config.tags();
    tags.extend(flags::values::unique(args.tag.clone())?);
    match Record::default().with_tags((&tags).into()).check() {
        Ok(()) => Ok(tags),
        Err(problem) => Err(UsageError::new(format!("{}: {problem}", sources.origin("tag")))),
    }
}

fn cookie_sources(args: &AgentArgs, sources: &Sources) -> Result<CookieSources, UsageError> {
    let text_origin = sources.origin("cookie");
    let file_origin = sources.origin("cookie_file");
    let text = args.cookie.clone().map(|text| (text_origin.to_string(), text));
    let file = args.cookie_file.clone().map(|path| (file_origin.to_string(), path));
    if text.is_none() || file.is_none() {
        return Ok(CookieSources { text, file });
    }
    let is_text_in_config = matches!(text_origin, Origin::File(..));
    let is_file_in_config = matches!(file_origin, Origin::File(..));
    if is_text_in_config && is_file_in_config {
        return Err(UsageError::new(format!(
            "{text_origin} and {file_origin} are both set; keep one"
        )));
    }
    if is_text_in_config {
        // A flag or environment variable takes precedence over the configuration file.
        return Ok(CookieSources { text: None, file });
    }
    Ok(CookieSources { text, file: None })
}

fn bind_addresses(args: &AgentArgs, sources: &Sources) -> Result<Vec<SocketAddr>, UsageError> {
    bound(&args.bind)
        .map_err(|problem| UsageError::new(format!("{}: {problem}", sources.origin("bind"))))
}

fn seeds(args: &AgentArgs, sources: &Sources) -> Result<Vec<SeedSetting>, UsageError> {
    if args.connect.is_empty() {
        return Ok(vec![SeedSetting::Default]);
    }
    let seeds: Vec<SeedSetting> = args.connect.iter().flat_map(|list| list.0.clone()).collect();
    if seeds.contains(&SeedSetting::Name("none".to_owned())) {
        if seeds.len() == 1 {
            return Ok(Vec::new());
        }
        let origin = sources.origin("connect");
        return Err(UsageError::new(format!(
            "{origin}: \"none\" cannot be combined with other seeds"
        )));
    }
    if seeds.len() > MAX_SEEDS {
        return Err(UsageError::new(format!(
            "{}: {} seeds; at most {MAX_SEEDS} are allowed",
            sources.origin("connect"),
            seeds.len()
        )));
    }
    Ok(seeds)
}

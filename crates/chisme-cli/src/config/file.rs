//! Reads one TOML configuration file. Errors avoid quoting the file's lines, which may contain a
//! cookie.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::fs::Metadata;
use std::path::{Path, PathBuf};

use chisme_terminal::{UsageError, io_message};
use clap::{Arg, ArgAction};
use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::cookie::permissions::check_private;
use super::flags;
use super::flags::values::listed_pair;
use crate::api::services::ServiceSpec;

/// The maximum size of the file in bytes.
const MAX_CONFIG_BYTES: u64 = 4 * chisme::MAX_RECORD_BYTES as u64;

/// The remedy for a setting that was appended to a file, and has so become part of its last table.
pub(super) const MOVE_SETTING: &str = "move the setting above the first [table]";

/// A parsed configuration file.
pub(crate) struct ConfigFile {
    pub(crate) path: PathBuf,
    /// Maps each setting's key to its values, written as they would be on the command line.
    pub(crate) settings: BTreeMap<String, Vec<String>>,
    pub(crate) tags: BTreeMap<String, String>,
    /// The `[[service]]` entries, each with its instance ID.
    pub(crate) services: Vec<(String, ServiceSpec)>,
    /// Whether the file ends with a newline. Used to detect truncation on reload.
    pub(super) ends_line: bool,
    /// A warning, if the file has a cookie and everybody can read it.
    pub(super) exposure: Option<String>,
}

/// The `[tags]` and `[[service]]` tables, which have no corresponding flags.
#[derive(Deserialize)]
struct Tables {
    #[serde(default)]
    tags: BTreeMap<String, String>,
    #[serde(default)]
    service: Vec<Spanned<ServiceSpec>>,
}

impl ConfigFile {
    /// Reads and parses the configuration file at `path`.
    pub(crate) fn read(path: &Path) -> Result<Self, UsageError> {
        let shown = path.display();
        let (text, metadata) = read_text(path)?;
        let mut file = Self::parse(&text)
            .map_err(|problem| UsageError::new(format!("config file {shown}, {problem}")))?;
        file.path = path.to_owned();
        if file.settings.contains_key("cookie") {
            file.exposure = check_private(
                &format!("config file {shown}, which contains a cookie,"),
                path,
                &metadata,
            )?;
        }
        Ok(file)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let document = DeTable::parse(text).map_err(|error| with_line(text, &error))?;
        let tables: Tables = toml::from_str(text).map_err(|error| in_table(text, &error))?;
        let known = flags::settings();
        let mut settings: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (key, value) in document.get_ref().iter() {
            let line = line_at(text, key.span().start);
            let key = setting_key(key.get_ref()).to_owned();
            if key == "tags" || key == "service" {
                continue;
            }
            // Reject the `config` key because one configuration file cannot include another.
            let setting = known.iter().find(|setting| *setting.get_id() == *key && key != "config");
            let Some(setting) = setting else {
                let advice = match flags::similar_setting(&key) {
                    Some(similar) if similar != "config" => format!("did you mean `{similar}`?"),
                    _ => format!("expected {}", keys(&known)),
                };
                return Err(format!("line {line}: unknown key `{key}`: {advice}"));
            };
            let texts = texts(value.get_ref(), setting)
                .map_err(|expected| format!("line {line}, `{key}`: {expected}"))?;
            settings.entry(key).or_default().extend(texts);
        }
        let mut tags = tables.tags;
        // The setting `tag` is another way to write the table.
        let lists = settings.remove("tag").unwrap_or_default();
        for text in lists.iter().flat_map(|list| list.split(',')) {
            let (key, value) = listed_pair(text).map_err(|why| format!("`tag`: {why}"))?;
            if tags.insert(key.clone(), value).is_some() {
                return Err(format!("the tag `{key}` is set twice: keep one"));
            }
        }
        if tags.contains_key("cookie") {
            return Err(format!("`cookie` would be published to all clients: {MOVE_SETTING}"));
        }
        let mut services = Vec::new();
        for entry in tables.service {
            let line = line_at(text, entry.span().start);
            let service = service(entry.into_inner());
            services.push(service.map_err(|problem| format!("line {line}: {problem}"))?);
        }
        let ends_line = text.ends_with('\n');
        Ok(Self { path: PathBuf::new(), settings, tags, services, ends_line, exposure: None })
    }
}

/// Reads a configuration file of any format, and also returns its metadata.
pub(super) fn read_text(path: &Path) -> Result<(String, Metadata), UsageError> {
    let shown = path.display();
    let metadata = std::fs::metadata(path)
        .map_err(|error| UsageError::new(format!("config file {shown}: {}", io_message(&error))))?;
    if !metadata.is_file() {
        // Reject pipes and other special files because the agent must be able to read the file
        // again on reload.
        return Err(UsageError::new(format!("config file {shown} is not a file")));
    }
    if metadata.len() > MAX_CONFIG_BYTES {
        return Err(UsageError::new(format!(
            "config file {shown} is {} bytes; at most {MAX_CONFIG_BYTES} are allowed",
            metadata.len()
        )));
    }
    let text = std::fs::read_to_string(path)
        .map_err(|error| UsageError::new(format!("config file {shown}: {}", io_message(&error))))?;
    Ok((text, metadata))
}

/// Checks where a `[[service]]` entry differs from a request to the API, and returns it with its
/// instance ID.
fn service(mut spec: ServiceSpec) -> Result<(String, ServiceSpec), &'static str> {
    let name = spec.name.as_ref().ok_or("missing field `name`")?;
    if spec.ttl.is_some() || spec.supervisor.is_some() {
        return Err(
            "a service in a file stays registered, so it has no `ttl` or `supervisor`: use a check instead",
        );
    }
    let id = spec.id.as_ref().unwrap_or(name).clone();
    // Merge `check` into `checks`, so that moving a check between the two keys does not count as a
    // change to the service.
    if let Some(check) = spec.check.take() {
        spec.checks.insert(0, check);
    }
    Ok((id, spec))
}

/// Converts a TOML value into the equivalent command-line values for `setting`.
///
/// # Errors
///
/// Fails if the value has the wrong type. The error describes the expected type.
fn texts(value: &DeValue<'_>, setting: &Arg) -> Result<Vec<String>, &'static str> {
    const LIST: &str = "expected a string or a list of strings";
    let kind = setting.get_value_parser().type_id();
    if kind == TypeId::of::<bool>() {
        let flag = value.as_bool().ok_or("expected true or false")?;
        return Ok(vec![flag.to_string()]);
    }
    if let Some(text) = value.as_str() {
        return Ok(vec![text.to_owned()]);
    }
    // Accept integers only for numeric settings. TOML reads 1_000 as 1000, which would alter a
    // string setting such as the cookie.
    if kind == TypeId::of::<usize>() {
        let number = value.as_integer().ok_or("expected a whole number")?;
        return Ok(vec![number.to_string()]);
    }
    if !matches!(setting.get_action(), ArgAction::Append) {
        return Err("expected a string");
    }
    let entries = value.as_array().ok_or(LIST)?;
    let mut texts = Vec::new();
    for entry in entries {
        let text = entry.get_ref().as_str().ok_or(LIST)?;
        texts.push(text.to_owned());
    }
    if texts.is_empty() {
        return Err("the list is empty: remove the key, or use \"none\" for no seeds");
    }
    Ok(texts)
}

/// Lists the valid keys, for use in an error message.
fn keys(known: &[Arg]) -> String {
    let mut keys = String::new();
    for setting in known {
        if !setting.is_hide_set() && setting.get_id() != "config" {
            keys += &format!("`{}`, ", setting.get_id());
        }
    }
    keys + "or one of the tables `tags` and `service`"
}

/// Resolves the alias `seed`.
fn setting_key(key: &str) -> &str {
    if key == "seed" { "connect" } else { key }
}

pub(super) fn is_setting(key: &str) -> bool {
    flags::settings().iter().any(|setting| setting.get_id() == setting_key(key))
}

/// Describes an error in `[tags]` or `[[service]]`, and points out a misplaced setting.
fn in_table(text: &str, error: &toml::de::Error) -> String {
    let start = error.span().map_or(0, |span| span.start);
    let line = text.lines().nth(line_at(text, start) - 1).unwrap_or_default();
    let key = line.split('=').next().unwrap_or_default().trim();
    let problem = with_line(text, error);
    if key == "[service]" {
        return format!("{problem}; write [[service]], with two brackets");
    }
    if is_setting(key) {
        format!("{problem}; if you mean the agent's `{key}`, {MOVE_SETTING}")
    } else {
        problem
    }
}

fn with_line(text: &str, error: &toml::de::Error) -> String {
    let start = error.span().map_or(0, |span| span.start);
    format!("line {}: {}", line_at(text, start), error.message())
}

/// Returns the 1-based line number of a byte offset.
fn line_at(text: &str, byte: usize) -> usize {
    let before = text.as_bytes().iter().take(byte);
    before.filter(|byte| **byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(text: &str) -> String {
        match ConfigFile::parse(text) {
            Ok(_) => panic!("{text:?} is valid"),
            Err(problem) => problem,
        }
    }

    #[test]
    fn toml_values_are_converted_to_flag_values() {
        let file = ConfigFile::parse(
            "sname = 'a'\nbind = '0.0.0.0:1'\nconnect = ['one', 'two']\nmax_members = 1_000\nlifelines = true\n",
        );
        let Ok(file) = file else { panic!("it is valid") };
        assert_eq!(file.settings["connect"], ["one", "two"]);
        assert_eq!(file.settings["bind"], ["0.0.0.0:1"]);
        assert_eq!(file.settings["max_members"], ["1000"]);
        assert_eq!(file.settings["lifelines"], ["true"]);
    }

    #[test]
    fn unknown_key_is_quoted_with_its_line() {
        let error = refused("sname = 'a'\nsnmae = 'b'\n");
        assert!(error.starts_with("line 2: "), "{error}");
        assert!(error.contains("`snmae`") && error.contains("`sname`"), "{error}");
        assert!(refused("config = '/etc/x'").contains("unknown key"));
    }

    #[test]
    fn no_error_shows_a_cookie() {
        for broken in [
            "cookie = 'hunter2-hunter2",
            "cookie = 'hunter2' 'x'",
            "cookei = 'hunter2'",
            "cookie = ['hunter2']",
            "cookie = 31415926535",
            "cookie = 3.1415926535",
            "cookie = { hunter2 = 'hunter2' }",
            "cookie = hunter2",
        ] {
            let error = refused(broken);
            assert!(!error.contains("hunter2") && !error.contains("1415926535"), "{error}");
        }
    }

    #[test]
    fn type_error_states_the_expected_type() {
        for (text, start) in [
            ("\nconnect = 7", "line 2, `connect`: expected a string or a list of strings"),
            ("sname = 7", "line 1, `sname`: expected a string"),
            ("lifelines = 'yes'", "line 1, `lifelines`: expected true or false"),
            ("connect = []", "line 1, `connect`: the list is empty"),
            ("sname = ", "line 1: "),
        ] {
            assert!(refused(text).starts_with(start), "{}", refused(text));
        }
    }
}

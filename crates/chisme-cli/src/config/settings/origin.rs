//! Tracks the source of each setting and its precedence: flag, environment variable, file or
//! default.

use std::error::Error as _;
use std::ffi::OsString;
use std::fmt;
use std::num::{IntErrorKind, ParseIntError};
use std::path::PathBuf;

use chisme_terminal::UsageError;
use clap::error::{ContextKind, ContextValue};

use crate::config::file_set::FileSet;
use crate::config::flags;
use crate::process::home_dir::tilde;

/// The environment variable that names the default seed.
const CLUSTER_DNS_NAME: &str = "CLUSTER_DNS_NAME";

/// The sources of settings, other than the process environment.
pub(crate) struct Sources {
    /// The command line.
    pub(crate) argv: Vec<OsString>,
    pub(crate) config: FileSet,
}

/// Where the value of a setting comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A flag, such as `--bind`.
    Flag(String),
    /// An environment variable.
    Variable(String),
    /// A key in the configuration file.
    File(String, PathBuf),
    /// The built-in default.
    Default,
}

impl Sources {
    /// Creates the sources from a command line, with no configuration file yet.
    pub(crate) fn new(argv: &[OsString]) -> Self {
        Self { argv: argv.to_vec(), config: FileSet::default() }
    }

    /// Converts a clap error into a one-line message that starts with the origin of the invalid
    /// value. The original error always names the flag, even if the value came from the environment
    /// or the configuration file.
    pub(crate) fn wrong_value(&self, error: &clap::Error) -> UsageError {
        let Some(key) = flags::wrong_key(error) else { return UsageError::new(error.to_string()) };
        let value = match error.get(ContextKind::InvalidValue) {
            Some(ContextValue::String(value)) => value.as_str(),
            _ => "",
        };
        let reason = match (error.source(), error.get(ContextKind::ValidValue)) {
            (Some(reason), _) => match reason.downcast_ref().map(ParseIntError::kind) {
                Some(IntErrorKind::InvalidDigit) => "expected a whole number".to_owned(),
                Some(IntErrorKind::Zero) => "expected a whole number above 0".to_owned(),
                _ => reason.to_string(),
            },
            (None, Some(ContextValue::Strings(valid))) if !valid.is_empty() => {
                format!("expected {}", valid.join(" or "))
            }
            _ => "a value is required".to_owned(),
        };
        UsageError::new(format!("{}: {value:?}: {reason}", self.origin(&key)))
    }

    /// Returns the command line with the configuration file's settings appended as flags. Skips
    /// settings that a flag or environment variable overrides.
    pub(super) fn merged_argv(&self) -> Vec<OsString> {
        let mut argv = self.argv.clone();
        for (key, values) in self.config.files.iter().flat_map(|file| &file.settings) {
            if !matches!(self.origin(key), Origin::File(..)) {
                continue;
            }
            for value in values {
                argv.push(format!("{}={value}", flags::flag(key)).into());
            }
        }
        if self.origin("connect") == Origin::Variable(CLUSTER_DNS_NAME.to_owned()) {
            let mut argument = OsString::from("--connect=");
            argument.push(std::env::var_os(CLUSTER_DNS_NAME).unwrap_or_default());
            argv.push(argument);
        }
        argv
    }

    /// Returns where the value of a setting comes from.
    pub(crate) fn origin(&self, key: &str) -> Origin {
        if flags::is_on_command_line(key, &self.argv) {
            return Origin::Flag(flags::flag(key));
        }
        if key == "connect" && flags::is_on_command_line("seed", &self.argv) {
            return Origin::Flag(flags::flag("seed"));
        }
        let variable = flags::variable(key);
        if flags::is_set(&variable) {
            return Origin::Variable(variable);
        }
        if let Some(file) = self.config.file_with(key) {
            return Origin::File(key.to_owned(), file.path.clone());
        }
        if key == "connect" && flags::is_set(CLUSTER_DNS_NAME) {
            return Origin::Variable(CLUSTER_DNS_NAME.to_owned());
        }
        Origin::Default
    }
}

impl Origin {
    /// Returns this origin's precedence. The highest rank wins.
    pub(super) const fn rank(&self) -> u8 {
        match self {
            Self::Flag(_) => 3,
            Self::Variable(_) => 2,
            Self::File(..) => 1,
            Self::Default => 0,
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(name) | Self::Variable(name) => f.write_str(name),
            Self::File(key, path) => write!(f, "`{key}` in {}", tilde(path)),
            Self::Default => f.write_str("the default"),
        }
    }
}

//! Parses `--connect`. File and command seeds are kept out of [`Seed`], so that API clients cannot
//! specify them.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use chisme::internal::{ParseSeedError, Seed};

use crate::api::formats::command_name;

/// The seed of an agent without `--connect`, as in Malla.
pub(crate) const DEFAULT_SEED: &str = "malla.local";

/// A single `--connect` entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SeedSetting {
    /// [`DEFAULT_SEED`], because the user has named no seed.
    Default,
    /// An address or DNS name that parses as a [`Seed`].
    Name(String),
    File(PathBuf),
    Command(String),
}

/// A comma-separated `--connect` value. An `exec:` entry consumes the rest of the value, because a
/// command may contain commas.
#[derive(Clone, Debug)]
pub(crate) struct SeedList(pub(crate) Vec<SeedSetting>);

impl FromStr for SeedList {
    type Err = String;

    fn from_str(mut text: &str) -> Result<Self, String> {
        let mut entries = Vec::new();
        while !text.trim_start().starts_with("exec:")
            && let Some((entry, rest)) = text.split_once(',')
        {
            entries.push(entry.parse()?);
            text = rest;
        }
        entries.push(text.parse()?);
        Ok(Self(entries))
    }
}

impl FromStr for SeedSetting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        match text.split_once(':') {
            Some(("file", "")) => Err("expected a path after file:".to_owned()),
            Some(("exec", "")) => Err("expected a command after exec:".to_owned()),
            Some(("file", path)) => Ok(Self::File(path.into())),
            Some(("exec", command)) => Ok(Self::Command(command.to_owned())),
            _ => {
                let seed: Seed = text.parse().map_err(|error: ParseSeedError| {
                    format!("{error}, or file:PATH or exec:COMMAND")
                })?;
                Ok(Self::Name(seed.to_string()))
            }
        }
    }
}

impl fmt::Display for SeedSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str(DEFAULT_SEED),
            Self::Name(name) => f.write_str(name),
            Self::File(path) => write!(f, "file:{}", path.display()),
            Self::Command(command) => f.write_str(&command_name(command)),
        }
    }
}

/// Returns the seeds that are addresses or DNS names.
pub(crate) fn names(seeds: &[SeedSetting]) -> Vec<String> {
    let mut names = Vec::new();
    for seed in seeds {
        if let SeedSetting::Name(name) = seed {
            names.push(name.clone());
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_takes_the_rest_of_the_value() {
        let list: SeedList = "a.test, file:/seeds,exec:aws Name=a,Values=b".parse().expect("valid");
        let expected = [
            SeedSetting::Name("a.test".to_owned()),
            SeedSetting::File("/seeds".into()),
            SeedSetting::Command("aws Name=a,Values=b".to_owned()),
        ];
        assert_eq!(list.0, expected);
        for wrong in ["", "a.test,", "file:", "exec: "] {
            assert!(wrong.parse::<SeedList>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn command_label_omits_secrets() {
        assert_eq!(command_name("psql postgres://me:secret@db"), "exec:psql");
        assert_eq!(command_name("PGPASSWORD='a secret' psql"), "exec:sh");
    }
}

//! Parses `figures.toml` and merges new measurements into it.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};

const HEADER: &str = "\
# Measured figures, written by the jobs of .ci/nightly and quoted by the documents in quotes.toml.
#
#   command  what measures the figures of the section
#   date     when they were measured

";

/// Maps each figure's name to its value, which is either a number with a unit (`4.2 s`) or a word
/// (`never`).
pub(crate) type Values = BTreeMap<String, String>;

/// All sections, by name.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Figures(BTreeMap<String, Section>);

/// The figures that one command measures. [`HEADER`] describes the fields.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Section {
    command: String,
    date: String,
    figures: Values,
}

impl Figures {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        Ok(toml::from_str(text)?)
    }

    pub(crate) fn to_toml(&self) -> Result<String> {
        Ok(format!("{HEADER}{}", toml::to_string(self)?))
    }

    pub(crate) fn value(&self, section: &str, name: &str) -> Option<&str> {
        Some(self.0.get(section)?.figures.get(name)?)
    }

    /// Replaces the figures of one section and returns a one-line description of each change.
    pub(crate) fn record(
        &mut self,
        section: &str,
        command: &str,
        today: &str,
        measured: Values,
    ) -> Vec<String> {
        let section = self.0.entry(section.to_owned()).or_default();
        let mut changes = Vec::new();
        for (name, new) in &measured {
            match section.figures.get(name) {
                None => changes.push(format!("{name}: new -> {new}")),
                Some(old) if old == new => {}
                Some(old) => changes.push(format!("{name}: {old} -> {new}")),
            }
        }
        for (name, old) in &section.figures {
            if !measured.contains_key(name) {
                changes.push(format!("{name}: {old} -> removed"));
            }
        }

        today.clone_into(&mut section.date);
        command.clone_into(&mut section.command);
        section.figures = measured;
        changes
    }
}

/// Parses lines of the form `NAME = VALUE`.
pub(crate) fn parse_lines(text: &str) -> Result<Values> {
    let mut values = Values::new();
    for line in text.lines() {
        let (name, value) = line
            .split_once(" = ")
            .with_context(|| format!("expected `NAME = VALUE`, found {line:?}"))?;
        ensure!(!value.trim().is_empty(), "the figure {name:?} has no value");
        if values.insert(name.to_owned(), value.trim().to_owned()).is_some() {
            bail!("the figure {name:?} was measured twice");
        }
    }
    ensure!(!values.is_empty(), "no figures on stdin");
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        [real]
        command = "measure"
        date = "2026-01-01"
        figures = { crash = "4 s", memory = "8 MB" }

        [simulated]
        command = "measure"
        date = "2026-01-01"
        figures = { crash = "4 s" }
    "#;

    /// Records the figures in `lines`. Returns the list of changes and the updated figures, which
    /// are serialised to TOML and parsed again.
    fn record(section: &str, lines: &str) -> Result<(Vec<String>, Figures)> {
        let mut figures = Figures::parse(FILE)?;
        let changes = figures.record(section, "measure", "2026-02-02", parse_lines(lines)?);
        Ok((changes, Figures::parse(&figures.to_toml()?)?))
    }

    #[test]
    fn changed_figures_are_recorded_and_listed() -> Result<()> {
        let (changes, figures) = record("real", "crash = 2.9 s\nmemory = 8.1 MB")?;
        assert_eq!(changes, ["crash: 4 s -> 2.9 s", "memory: 8 MB -> 8.1 MB"]);
        assert_eq!(figures.value("real", "crash"), Some("2.9 s"));
        assert_eq!(figures.0["real"].date, "2026-02-02");
        Ok(())
    }

    #[test]
    fn recording_replaces_only_its_own_section() -> Result<()> {
        let (changes, figures) = record("real", "memory = 8 MB\nheal = never")?;
        assert_eq!(changes, ["heal: new -> never", "crash: 4 s -> removed"]);
        assert_eq!(figures.value("real", "crash"), None);
        assert_eq!(figures.value("simulated", "crash"), Some("4 s"));
        Ok(())
    }

    #[test]
    fn incomplete_measurements_are_rejected() {
        for lines in ["", "crash", "crash = ", "crash = 4 s\ncrash = 5 s"] {
            assert!(parse_lines(lines).is_err(), "{lines:?}");
        }
    }
}

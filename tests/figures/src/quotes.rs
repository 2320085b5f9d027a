//! Copies figures into documents. `quotes.toml` lists the locations, and documents the syntax.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;

use crate::figures::Figures;

/// The places where one document quotes figures.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Page {
    #[serde(default)]
    phrases: Vec<String>,
    #[serde(default)]
    tables: Vec<Table>,
}

/// A Markdown table whose rows all have the same form.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    /// The start of the header row.
    header: String,
    /// A template for each cell of a row.
    cells: Vec<String>,
}

impl Page {
    /// Parses `quotes.toml` and returns the pages, keyed by path.
    pub(crate) fn parse_all(text: &str) -> Result<BTreeMap<String, Self>> {
        Ok(toml::from_str(text)?)
    }

    /// Returns the document with every quoted figure updated to its recorded value.
    pub(crate) fn fill(&self, document: &str, figures: &Figures) -> Result<String> {
        let mut document = document.to_owned();
        for phrase in &self.phrases {
            document = fill_phrase(&document, phrase, figures)
                .with_context(|| format!("in the phrase {phrase:?}"))?;
        }
        for table in &self.tables {
            document = fill_table(&document, table, figures)
                .with_context(|| format!("in the table {:?}", table.header))?;
        }
        Ok(document)
    }
}

fn fill_phrase(document: &str, phrase: &str, figures: &Figures) -> Result<String> {
    let template = Template::parse(phrase)?;
    let start = find_once(document, template.prefix)?;
    let mut rest = &document[start + template.prefix.len()..];
    for (_, suffix) in &template.placeholders {
        ensure!(!suffix.is_empty(), "text must follow each placeholder, to mark its end");
        match rest.split_once(suffix) {
            Some((value, after)) if !value.contains(['\n', '|']) => rest = after,
            _ => bail!("the document does not continue with {suffix:?}"),
        }
    }
    Ok([&document[..start], &template.render(&[], figures)?, rest].concat())
}

fn fill_table(document: &str, table: &Table, figures: &Figures) -> Result<String> {
    let (before, rest) = document.split_at(find_once(document, &table.header)?);
    let mut filled = before.to_owned();
    let mut lines = rest.split_inclusive('\n').peekable();
    // Copy the header row and the delimiter row unchanged.
    filled.extend(lines.by_ref().take(2));
    while let Some(line) = lines.next_if(|line| line.starts_with('|')) {
        let row: Vec<&str> = line.trim().trim_matches('|').split('|').map(str::trim).collect();
        ensure!(row.len() == table.cells.len(), "expected {} cells: {line}", table.cells.len());
        for cell in &table.cells {
            filled += &format!("| {} ", Template::parse(cell)?.render(&row, figures)?);
        }
        filled += "|\n";
    }
    filled.extend(lines);
    Ok(filled)
}

fn find_once(document: &str, text: &str) -> Result<usize> {
    let offsets: Vec<usize> = document.match_indices(text).map(|(offset, _)| offset).collect();
    match offsets[..] {
        [offset] => Ok(offset),
        _ => bail!("the document must contain {text:?} once, not {} times", offsets.len()),
    }
}

/// Text with placeholders in braces.
struct Template<'a> {
    prefix: &'a str,
    /// Each placeholder, and the text that follows it.
    placeholders: Vec<(&'a str, &'a str)>,
}

impl<'a> Template<'a> {
    fn parse(text: &'a str) -> Result<Self> {
        let mut parts = text.split('{');
        let prefix = parts.next().unwrap_or_default();
        let mut placeholders = Vec::new();
        for part in parts {
            placeholders.push(part.split_once('}').context("a placeholder has no closing brace")?);
        }
        Ok(Self { prefix, placeholders })
    }

    /// Fills in the placeholders. `$1` to `$9` expand to the cells of `row`.
    fn render(&self, row: &[&str], figures: &Figures) -> Result<String> {
        let mut text = insert_cells(self.prefix, row);
        for (placeholder, suffix) in &self.placeholders {
            text += &look_up(&insert_cells(placeholder, row).replace('`', ""), figures)?;
            text += suffix;
        }
        Ok(text)
    }
}

fn insert_cells(text: &str, row: &[&str]) -> String {
    let mut text = text.to_owned();
    for (number, cell) in (1..=9).zip(row) {
        text = text.replace(&format!("${number}"), cell);
    }
    text
}

fn look_up(placeholder: &str, figures: &Figures) -> Result<String> {
    let (section, name) = placeholder
        .split_once(':')
        .with_context(|| format!("expected `section: name`, found {placeholder:?}"))?;
    // Collapse whitespace because an empty cell leaves a double space in the name.
    let name = name.split_whitespace().collect::<Vec<_>>().join(" ");
    match figures.value(section, &name) {
        Some(value) => Ok(value.to_owned()),
        None => bail!("the section {section:?} has no figure {name:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIGURES: &str = r#"
        [agents]
        command = "measure"
        date = "2026-01-01"
        figures = { "lan crash" = "4.2 s", "wan crash" = "never", sent = "1,491" }
    "#;

    const PHRASE: &str = r#"phrases = ["takes {agents: lan crash} and {agents: sent} bytes"]"#;

    const TABLE: &str =
        r#"tables = [{ header = "| preset |", cells = ["$1", "{agents: $1 crash}"] }]"#;

    fn fill(page: &str, document: &str) -> Result<String> {
        toml::from_str::<Page>(page)?.fill(document, &Figures::parse(FIGURES)?)
    }

    #[test]
    fn phrase_gets_the_recorded_values() -> Result<()> {
        let filled = fill(PHRASE, "It takes 1 s and 2 bytes, or 3 bytes.\n")?;
        assert_eq!(filled, "It takes 4.2 s and 1,491 bytes, or 3 bytes.\n");
        Ok(())
    }

    #[test]
    fn reworded_or_repeated_phrase_is_an_error() {
        for document in [
            "It needs 1 s and 2 bytes.",
            "It takes 1 s.\nSo do this and 2 bytes.",
            "It takes 1 s and 2 bytes. It takes 1 s and 2 bytes.",
        ] {
            assert!(fill(PHRASE, document).is_err(), "{document:?}");
        }
    }

    #[test]
    fn each_row_gets_the_values_for_its_label() -> Result<()> {
        let document = "| preset | crash |\n|---|---|\n| `lan` | 1 s |\n| wan | |\n\n| a | 1 s |\n";
        let wanted =
            "| preset | crash |\n|---|---|\n| `lan` | 4.2 s |\n| wan | never |\n\n| a | 1 s |\n";
        assert_eq!(fill(TABLE, document)?, wanted);
        Ok(())
    }

    #[test]
    fn row_without_a_figure_is_an_error() {
        assert!(fill(TABLE, "| preset | crash |\n|---|---|\n| fast | 1 s |\n").is_err());
    }
}

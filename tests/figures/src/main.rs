//! Records measured figures in `figures.toml` and keeps the documents that quote them up to date.
//!
//! The measurements come from the `.ci/nightly` jobs and the scripts in `tests/bench`.

mod figures;
mod quotes;

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{env, fs, io};

use anyhow::{Context, Result, bail};

use crate::figures::Figures;
use crate::quotes::Page;

const FIGURES: &str = "tests/figures/figures.toml";
const QUOTES: &str = "tests/figures/quotes.toml";

const USAGE: &str = "usage:
  chisme-figures quote                   copy the figures into the documents
  chisme-figures record SECTION COMMAND  replace a section with the `NAME = VALUE` lines on stdin, then quote";

fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args[..] {
        ["quote"] => quote(),
        ["record", section, command] => {
            record(section, command)?;
            quote()
        }
        _ => bail!("{USAGE}"),
    }
}

fn record(section: &str, command: &str) -> Result<()> {
    let measured = figures::parse_lines(&io::read_to_string(io::stdin())?)?;
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let (today, _) = now.split_once('T').expect("RFC 3339 separates date and time with a T");

    let mut figures = Figures::parse(&read(FIGURES)?).context(FIGURES)?;
    let changes = figures.record(section, command, today, measured);
    write(FIGURES, &figures.to_toml()?)?;

    if changes.is_empty() {
        println!("{section}: no figure moved");
    }
    for change in changes {
        println!("{section}: {change}");
    }
    Ok(())
}

fn quote() -> Result<()> {
    for document in documents()? {
        if document.current != document.wanted {
            write(&document.path, &document.wanted)?;
            println!("updated {}", document.path);
        }
    }
    Ok(())
}

/// A document that quotes figures.
struct Document {
    path: String,
    current: String,
    /// The text after filling in the current values from `figures.toml`.
    wanted: String,
}

fn documents() -> Result<Vec<Document>> {
    let figures = Figures::parse(&read(FIGURES)?).context(FIGURES)?;
    let mut documents = Vec::new();
    for (path, page) in Page::parse_all(&read(QUOTES)?).context(QUOTES)? {
        let current = read(&path)?;
        let wanted = page.fill(&current, &figures);
        let wanted = wanted.with_context(|| format!("{path} does not match {QUOTES}"))?;
        documents.push(Document { path, current, wanted });
    }
    Ok(documents)
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(in_repository(path)).with_context(|| format!("cannot read {path}"))
}

fn write(path: &str, text: &str) -> Result<()> {
    fs::write(in_repository(path), text).with_context(|| format!("cannot write {path}"))
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_quote_the_recorded_figures() -> Result<()> {
        let documents = documents()?;
        assert!(documents.iter().any(|document| document.path == "README.md"));
        for Document { path, current, wanted } in documents {
            for (current, wanted) in current.lines().zip(wanted.lines()) {
                assert_eq!(
                    current, wanted,
                    "{path} differs from {FIGURES}: run `cargo run -p chisme-figures quote`"
                );
            }
        }
        Ok(())
    }
}

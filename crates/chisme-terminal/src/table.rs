//! Tables and colours. Colours are used only on a terminal, and a non-empty `NO_COLOR` disables
//! them.

use std::io::{IsTerminal, Write};

use tabwriter::TabWriter;

/// Returns whether stdout is a terminal on which text can be overwritten.
pub fn stdout_is_live() -> bool {
    let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
    !dumb && std::io::stdout().is_terminal()
}

/// Returns whether to use colours on stdout.
pub fn stdout_has_colours() -> bool {
    colours_enabled() && std::io::stdout().is_terminal()
}

/// Returns whether to use colours on stderr.
pub fn stderr_has_colours() -> bool {
    colours_enabled() && std::io::stderr().is_terminal()
}

fn colours_enabled() -> bool {
    // Per https://no-color.org, only a non-empty value disables colours.
    let refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    !refused && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

/// A text colour that indicates a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colour {
    /// Healthy.
    Green,
    /// Warning.
    Yellow,
    /// Failed.
    Red,
    /// Inactive.
    Grey,
}

impl Colour {
    /// Returns `text` in this colour.
    pub fn paint(self, text: &str) -> String {
        let code = match self {
            Self::Green => 32,
            Self::Yellow => 33,
            Self::Red => 31,
            Self::Grey => 90,
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }
}

/// A table without borders, which other programs can parse.
#[derive(Debug)]
pub struct Table {
    has_colours: bool,
    /// The rows so far, as lines of tab-separated cells.
    text: String,
}

impl Table {
    /// Creates a table with the given column headers.
    pub fn new(has_colours: bool, titles: &[&str]) -> Self {
        Self { has_colours, text: titles.join("\t") + "\n" }
    }

    /// Adds a row. Control characters are escaped, because text from another host could otherwise
    /// manipulate the terminal.
    pub fn add_row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        for (column, cell) in cells.into_iter().enumerate() {
            if column > 0 {
                self.text.push('\t');
            }
            let shown = escape_controls(&cell.text);
            match cell.colour {
                Some(colour) if self.has_colours => self.text.push_str(&colour.paint(&shown)),
                _ => self.text.push_str(&shown),
            }
        }
        self.text.push('\n');
    }

    /// Renders the table with aligned columns and no trailing newline.
    pub fn render(&self) -> String {
        let mut aligned = TabWriter::new(Vec::new()).ansi(true);
        aligned.write_all(self.text.as_bytes()).expect("memory can be written");
        let aligned = aligned.into_inner().expect("memory can be written");
        let aligned = String::from_utf8(aligned).expect("the table is valid UTF-8");
        let lines: Vec<&str> = aligned.lines().map(str::trim_end).collect();
        lines.join("\n")
    }
}

/// A cell of a [`Table`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    text: String,
    colour: Option<Colour>,
}

impl Cell {
    /// Creates a cell. `colour` applies only if the table has colours enabled.
    pub fn new(text: impl Into<String>, colour: Option<Colour>) -> Self {
        Self { text: text.into(), colour }
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Self {
        Self { text, colour: None }
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        Self::from(text.to_owned())
    }
}

/// Returns `text` with its control characters escaped.
pub fn escape_controls(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_with_and_without_colours() {
        let rows = |has_colours| {
            let mut table = Table::new(has_colours, &["NAME", "STATE", "SINCE"]);
            table.add_row(["web-12".into(), Cell::new("up", Some(Colour::Green)), "1s".into()]);
            table.add_row(["ñ".into(), "suspect".into(), "".into()]);
            table.render()
        };
        assert_eq!(
            rows(false),
            "NAME    STATE    SINCE\n\
             web-12  up       1s\n\
             ñ       suspect"
        );
        assert_eq!(rows(true), rows(false).replace("up", "\x1b[32mup\x1b[0m"));
    }

    #[test]
    fn control_characters_do_not_reach_the_terminal() {
        let mut table = Table::new(true, &["VERSION"]);
        table.add_row(["1\x1b[2J\t\n\u{9b}x".into()]);
        assert_eq!(table.render(), "VERSION\n1\\u{1b}[2J\\t\\n\\u{9b}x");
    }
}

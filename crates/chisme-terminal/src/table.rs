//! Tables and colours. Colours are used only on a terminal, and a non-empty `NO_COLOR` disables
//! them.

use std::io::IsTerminal;

use console::{Alignment, Style, measure_text_width, pad_str};

use crate::escape::escape_controls;

const EMPTY_CELL: &str = "-";
const COLUMN_GAP: usize = 2;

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
    // Per https://no-color.org, only a non-empty value disables colours. For `console`, any does.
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
        let style = match self {
            Self::Green => Style::new().green(),
            Self::Yellow => Style::new().yellow(),
            Self::Red => Style::new().red(),
            Self::Grey => Style::new().black().bright(),
        };
        style.force_styling(true).apply_to(text).to_string()
    }
}

/// A table without borders, which other programs can parse.
#[derive(Clone, Debug)]
pub struct Table {
    has_colours: bool,
    titles: Vec<Cell>,
    rows: Vec<Row>,
}

#[derive(Clone, Debug)]
struct Row {
    cells: Vec<Cell>,
    /// The lines below the row, with the cells that did not fit into it.
    details: Vec<String>,
}

impl Table {
    /// Creates a table with the given column headers.
    pub fn new(has_colours: bool, titles: &[&str]) -> Self {
        let titles = titles.iter().map(|&title| title.into()).collect();
        Self { has_colours, titles, rows: Vec::new() }
    }

    /// Adds a row. Control characters are escaped, because text from another host could otherwise
    /// manipulate the terminal.
    pub fn add_row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        let mut cells: Vec<Cell> = cells.into_iter().collect();
        cells.resize(self.titles.len(), "".into());
        for cell in &mut cells {
            cell.text = escape_controls(&cell.text);
        }
        self.rows.push(Row { cells, details: Vec::new() });
    }

    /// Removes the columns that are empty in all rows. A dash takes the place of any other empty
    /// cell, so that scripts can split rows on whitespace. A table without rows keeps its headers.
    #[must_use]
    pub fn without_empty_columns(mut self) -> Self {
        for column in (0..self.titles.len()).rev() {
            let is_empty = self.rows.iter().all(|row| row.cells[column].text.is_empty());
            if is_empty && !self.rows.is_empty() {
                self.remove_column(column);
            }
        }
        for cell in self.rows.iter_mut().flat_map(|row| &mut row.cells) {
            if cell.text.is_empty() {
                cell.text = EMPTY_CELL.to_owned();
            }
        }
        self
    }

    /// Moves the columns with these titles, one after the other, to lines below their rows, until
    /// the rows are at most `width` columns wide. A terminal would otherwise wrap the rows.
    #[must_use]
    pub fn fitted(mut self, width: usize, movable: &[&str]) -> Self {
        for title in movable {
            if self.aligned(false).iter().all(|line| measure_text_width(line) <= width) {
                break;
            }
            let Some(column) = self.titles.iter().position(|one| one.text == *title) else {
                continue;
            };
            for row in self.rows.iter_mut().filter(|row| row.cells[column].text != EMPTY_CELL) {
                let text = &row.cells[column].text;
                row.details.insert(0, format!("  {}: {text}", title.to_lowercase()));
            }
            self.remove_column(column);
        }
        self
    }

    /// Renders the table with aligned columns and no trailing newline.
    pub fn render(&self) -> String {
        let mut aligned = self.aligned(self.has_colours).into_iter();
        let mut lines: Vec<String> = aligned.next().into_iter().collect();
        for (line, row) in aligned.zip(&self.rows) {
            lines.push(line);
            lines.extend_from_slice(&row.details);
        }
        lines.join("\n")
    }

    fn remove_column(&mut self, column: usize) {
        self.titles.remove(column);
        for row in &mut self.rows {
            row.cells.remove(column);
        }
    }

    /// Returns the header, and one line for each row.
    fn aligned(&self, has_colours: bool) -> Vec<String> {
        let rows = std::iter::once(&self.titles).chain(self.rows.iter().map(|row| &row.cells));
        let mut widths = vec![0; self.titles.len()];
        for (column, cell) in rows.clone().flat_map(|cells| cells.iter().enumerate()) {
            widths[column] = widths[column].max(measure_text_width(&cell.text) + COLUMN_GAP);
        }
        let mut lines = Vec::new();
        for cells in rows {
            let mut line = String::new();
            for (cell, &width) in cells.iter().zip(&widths) {
                line += &pad_str(&cell.shown(has_colours), width, Alignment::Left, None);
            }
            lines.push(line.trim_end().to_owned());
        }
        lines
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

    fn shown(&self, has_colours: bool) -> String {
        match self.colour {
            Some(colour) if has_colours => colour.paint(&self.text),
            _ => self.text.clone(),
        }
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
    fn empty_columns_go_and_wide_ones_move_below_their_rows() {
        let mut table = Table::new(false, &["NAME", "VERSION", "REASON", "TAGS"]);
        table.add_row(["a".into(), "".into(), "refused".into(), "blue,green".into()]);
        table.add_row(["b".into(), "".into(), "".into(), "".into()]);
        let table = table.without_empty_columns();
        let fitted = |width| table.clone().fitted(width, &["TAGS", "REASON"]).render();
        assert_eq!(fitted(25), "NAME  REASON   TAGS\na     refused  blue,green\nb     -        -");
        assert_eq!(fitted(24), "NAME  REASON\na     refused\n  tags: blue,green\nb     -");
        assert_eq!(fitted(12), "NAME\na\n  reason: refused\n  tags: blue,green\nb");
    }

    #[test]
    fn control_characters_do_not_reach_the_terminal() {
        let mut table = Table::new(true, &["VERSION"]);
        table.add_row(["1\x1b[2J\t\n\u{9b}x".into()]);
        assert_eq!(table.render(), "VERSION\n1\\u{1b}[2J\\t\\n\\u{9b}x");
    }
}

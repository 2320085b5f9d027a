//! Prints the demo's narration, and a table that shows how each agent sees its peers.

use std::io::{self, Write};

use chisme_terminal::{Cell, Table, stdout_has_colours, stdout_is_live};

use crate::api::events::EventKind;
use crate::client::colours;

/// An agent's status as seen by an observer, or `None` if the observer does not know the agent.
pub(super) type Seen = Option<&'static str>;

/// Returns a peer's status after `event`, or `None` if the event does not change the status.
pub(super) const fn seen_after(event: &EventKind) -> Seen {
    match event {
        EventKind::Up | EventKind::Recovered => Some("alive"),
        EventKind::Suspect => Some("suspect"),
        EventKind::Down => Some("down"),
        EventKind::Left => Some("left"),
        _ => None,
    }
}

/// One agent's row in the table.
pub(super) struct Row {
    name: String,
    /// Why the agent is not running: `off`, `killed` or `left`. `None` while it runs.
    pub(super) gone: Option<&'static str>,
    /// How this agent sees every agent, in row order. Its own entry is ignored.
    pub(super) view: Vec<Seen>,
}

impl Row {
    /// Marks the agent as running and clears the view from its previous run.
    pub(super) fn start(&mut self) {
        self.gone = None;
        self.view.fill(None);
    }
}

/// Renders the table, with one row per observer and one column per observed agent. The result fits
/// in 80 columns.
fn render(rows: &[Row], colours: bool) -> String {
    let mut titles = vec!["SEEN BY"];
    for row in rows {
        titles.extend(row.name.split('@').next());
    }
    let mut table = Table::new(colours, &titles);
    for (n, row) in rows.iter().enumerate() {
        let mut cells = vec![Cell::from(row.name.clone())];
        for (m, seen) in row.view.iter().enumerate() {
            cells.push(match (row.gone, seen) {
                (Some(gone), _) if n == m => colours::state(gone),
                (Some(_), _) => "".into(),
                (None, _) if n == m => "-".into(),
                (None, Some(state)) => colours::state(state),
                (None, None) => "?".into(),
            });
        }
        table.add_row(cells);
    }
    table.render()
}

/// The demo's output: a title, a table and a result for each step. On a terminal, the table is
/// updated in place while the step runs.
pub(super) struct Screen {
    /// The rows of the table, one for each agent.
    pub(super) rows: Vec<Row>,
    live: bool,
    colours: bool,
    /// The height of the live table in lines. `None` between steps, or if stdout is not a terminal.
    drawn: Option<usize>,
}

impl Screen {
    /// Creates a screen on stdout, with one row per agent name.
    pub(super) fn new(names: impl ExactSizeIterator<Item = String>) -> Self {
        let count = names.len();
        let mut rows = Vec::new();
        for name in names {
            rows.push(Row { name, gone: Some("off"), view: vec![None; count] });
        }
        Self { rows, live: stdout_is_live(), colours: stdout_has_colours(), drawn: None }
    }

    /// Prints a title, after an empty line.
    pub(super) fn title(&self, text: &str) -> io::Result<()> {
        print(&format!("\n{}\n", console::style(text).bold().force_styling(self.colours)))
    }

    /// Prints a step's title, followed by the live table if stdout is a terminal.
    pub(super) fn begin_step(&mut self, title: &str) -> io::Result<()> {
        self.title(title)?;
        if self.live {
            self.drawn = Some(0);
        }
        self.refresh()
    }

    /// Redraws the live table, if there is one.
    pub(super) fn refresh(&mut self) -> io::Result<()> {
        let Some(drawn) = self.drawn else { return Ok(()) };
        let mut text = String::new();
        if drawn > 0 {
            // Move the cursor to the start of the table and clear everything below.
            text.push_str(&format!("\x1b[{drawn}A\r\x1b[J"));
        }
        let table = self.table();
        self.drawn = Some(table.lines().count());
        // Turn off line wrapping while writing the table, so that it occupies exactly `drawn` lines
        // even on a narrow terminal.
        text.push_str(&format!("\x1b[?7l{table}\x1b[?7h"));
        print(&text)
    }

    /// Prints the final table of a step and its result.
    pub(super) fn end_step(&mut self, result: &str) -> io::Result<()> {
        if self.live {
            self.refresh()?;
            self.drawn = None;
        } else {
            print(&self.table())?;
        }
        print(&format!("   {result}\n"))
    }

    /// Returns the table, indented and surrounded by blank lines.
    fn table(&self) -> String {
        let mut text = String::from("\n");
        for line in render(&self.rows, self.colours).lines() {
            text.push_str(&format!("   {line}\n"));
        }
        text.push('\n');
        text
    }
}

/// Writes to stdout. Unlike `print!`, returns an error on a broken pipe instead of panicking.
pub(super) fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str, gone: Option<&'static str>, sees: [Seen; 3]) -> Row {
        Row { name: name.into(), gone, view: sees.to_vec() }
    }

    #[test]
    fn table_shows_view_of_each_agent() {
        let rows = [
            row("n1@x", None, [None, Some("alive"), Some("suspect")]),
            row("n2@x", None, [Some("alive"), None, None]),
            row("n3@x", Some("killed"), [Some("alive"); 3]),
        ];
        let text = render(&rows, false);
        let words = |n: usize| text.lines().nth(n).expect("a line").split_whitespace();
        assert!(words(0).eq(["SEEN", "BY", "n1", "n2", "n3"]), "{text}");
        assert!(words(1).eq(["n1@x", "-", "alive", "suspect"]), "{text}");
        assert!(words(2).eq(["n2@x", "alive", "-", "?"]), "{text}");
        assert!(words(3).eq(["n3@x", "killed"]), "{text}");
    }
}

//! Formats the table of Down events: which group was declared down, by which group, and when.

use chisme_sim::outcome::FaultDowns;
use chisme_terminal::{Cell, Table};

/// The maximum number of rows printed. `--json` output isn't truncated.
const MAX_ROWS: usize = 20;

/// Renders one row per fault, group pair and reason. Returns an empty string if there were no Down
/// events.
pub(crate) fn table(all: &[FaultDowns]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let header = ["FAULT", "DOWN", "DECLARED BY", "REASON", "DOWNS", "FIRST AFTER", "LAST AFTER"];
    let mut table = Table::new(false, &header);
    for downs in all.iter().take(MAX_ROWS) {
        let cells = [
            downs.fault.clone(),
            downs.down.clone(),
            downs.by.clone(),
            downs.reason.clone(),
            downs.count.to_string(),
            format!("{:.2} s", downs.first),
            format!("{:.2} s", downs.last),
        ];
        table.add_row(cells.map(Cell::from));
    }
    let mut text = table.render() + "\n";
    if all.len() > MAX_ROWS {
        text += &format!("and {} more rows, which `run --json` lists\n", all.len() - MAX_ROWS);
    }
    text
}

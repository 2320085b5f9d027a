//! `chisme-sim list`: the scenarios, and the purpose of each.

use std::path::Path;
use std::process::ExitCode;

use chisme_sim::scenario::Scenario;
use chisme_terminal::{Cell, Table, complain, out_if_read, stdout_has_colours};

use crate::scenarios::load;

/// The exit status if a scenario file is invalid.
const EXIT_INVALID: u8 = 2;

/// Prints all scenarios, and an error for each invalid file.
pub(crate) fn list(dir: Option<&Path>) -> anyhow::Result<ExitCode> {
    let (scenarios, wrong) = load::all(dir)?;
    out_if_read(&(table(&scenarios) + "\n"))?;
    for error in &wrong {
        complain(&format!("error: {error}"));
    }
    if !wrong.is_empty() {
        return Ok(ExitCode::from(EXIT_INVALID));
    }
    if let Some(dir) = dir
        && scenarios.is_empty()
    {
        complain(&format!("no scenario in {}: it has no file *.toml", dir.display()));
    }
    Ok(ExitCode::SUCCESS)
}

fn table(scenarios: &[Scenario]) -> String {
    let mut table = Table::new(stdout_has_colours(), &["NAME", "NODES", "RUNS", "WHY"]);
    for one in scenarios {
        let why = one.why.split_whitespace().collect::<Vec<_>>().join(" ");
        let first_sentence = why.split_inclusive(". ").next().unwrap_or(&why).trim();
        let runs = one.seeds.clone().count().saturating_mul(one.points().len());
        let nodes = match &one.swarm {
            Some(ranges) => format!("{}-{}", ranges.nodes.start(), ranges.nodes.end()),
            None => one.nodes.count.to_string(),
        };
        let row = [&one.name, &nodes, &runs.to_string(), first_sentence];
        table.add_row(row.map(Cell::from));
    }
    table.render()
}

//! The sentences with which a report begins.

use std::time::Duration;

use chisme_sim::Counts;
use chisme_sim::outcome::Outcome;
use chisme_sim::scenario::Scenario;
use chisme_sim::sentences::{describe_answers, describe_job};

use crate::history::{Fault, History};

/// The maximum number of faults to describe. The rest are only counted.
const MAX_FAULTS: usize = 3;

/// Returns one paragraph on the cluster and its faults, and one on their effect.
pub(crate) fn what_happened(
    scenario: &Scenario,
    history: &History,
    length: Duration,
) -> [String; 2] {
    let zones = match scenario.nodes.zones.len().min(scenario.nodes.count) {
        0 | 1 => String::new(),
        count => format!(" in {count} zones"),
    };
    let count = scenario.nodes.count;
    let mut setup =
        vec![format!("{count} nodes{zones} ran for {}.", time(length.as_secs_f64().round()))];
    setup.extend(history.faults.iter().take(MAX_FAULTS).map(describe_fault));
    match history.faults.len() {
        0 => setup.push("There were no faults.".to_owned()),
        1..=MAX_FAULTS => {}
        all => setup.push(format!("These are the first of {all} faults.")),
    }

    let mut effects = Vec::new();
    let run = &history.runs[0];
    // The figures of a run that broke an invariant would only distract from that.
    if let Some((_, counts)) = run.counts.last().filter(|_| run.ended.is_none()) {
        effects.extend(counts.job.map(describe_job));
        effects.extend(counts.answers.map(describe_answers));
        effects.push(describe_downs(counts));
    }
    [setup.join(" "), effects.join(" ")]
}

/// Says whether a run has passed, and how fast the views recovered.
pub(super) fn verdict(scenario: &Scenario, run: &Outcome) -> String {
    let mut subject = "This run".to_owned();
    let settings: Vec<_> =
        run.point.iter().map(|(key, value)| format!("{key} = {value}")).collect();
    if !settings.is_empty() {
        subject += &format!(" ({})", settings.join(", "));
    }
    if let Some(cause) = run.verdict.cause() {
        return format!("{subject} failed: {cause}.");
    }
    match run.figures.converged.filter(|_| !scenario.faults.is_empty()) {
        Some(took) => {
            format!("{subject} passed, with correct views {took:.2} s after the last fault.")
        }
        None => format!("{subject} passed."),
    }
}

fn describe_fault(fault: &Fault) -> String {
    let from = time(fault.from as f64 / 1e6);
    match fault.to.filter(|to| *to > fault.from) {
        Some(to) => {
            format!("From {from}, for {}: {}.", time((to - fault.from) as f64 / 1e6), fault.label)
        }
        None => format!("At {from}: {}.", fault.label),
    }
}

fn describe_downs(counts: &Counts) -> String {
    let all = match counts.downs {
        0 => return "No member was reported down.".to_owned(),
        1 => "There was one Down event".to_owned(),
        downs => format!("There were {downs} Down events"),
    };
    match counts.false_downs {
        0 => format!("{all}, and no false one."),
        wrong => format!("{all}, including {wrong} for running, reachable members."),
    }
}

/// Formats seconds, with milliseconds only if there are any.
fn time(seconds: f64) -> String {
    format!("{} s", (seconds * 1e3).round() / 1e3)
}

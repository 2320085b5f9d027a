//! Compares a scenario's expectations with the measured values.

use super::outcome::{Expectation, Figures, Verdict};
use super::summary::Summary;
use crate::scenario::{CONVERGED, Expect, Limit, QUIET, Scenario, WITHOUT_LEADER};

/// Evaluates each of the scenario's expectations. `quiet` is whether the views stayed stable during
/// the quiet phase, or `None` if the run never reached that phase.
pub(super) fn judge(
    scenario: &Scenario,
    figures: &Figures,
    quiet: Option<bool>,
) -> Vec<Expectation> {
    let summary = Summary::of_figures(&[figures]);
    let mut lines = Vec::new();
    let formed_within = scenario.nodes.formed_within;
    if !formed_within.is_zero() {
        lines.push(compare(Limit::time("formed", formed_within), summary.formed));
    }
    lines.extend(self::lines(&scenario.expect, &summary));
    // Every run already checks convergence and the quiet phase elsewhere. Add them to the
    // expectations only if the scenario lists them in `known_misses`.
    for name in &scenario.known_misses {
        if name == CONVERGED {
            lines.push(compare(
                Limit::time(CONVERGED, scenario.convergence_timeout()),
                figures.converged,
            ));
        } else if name == QUIET {
            let changes = quiet.map(|is_quiet| if is_quiet { 0.0 } else { 1.0 });
            lines.push(compare(Limit::count(QUIET, 0), changes));
        }
    }
    for line in &mut lines {
        line.known_miss = scenario.known_misses.contains(&line.what);
    }
    lines
}

/// Compares each limit in `expect` with its measured value.
pub(super) fn lines(expect: &Expect, summary: &Summary) -> Vec<Expectation> {
    let mut lines = Vec::new();
    for limit in expect.limits() {
        let measured = summary.figure(&limit.key);
        let undetected = summary.is_undetected(&limit.key);
        let mut line = Expectation { undetected, ..compare(limit, measured) };
        // The real time is longer than its lower bound.
        if undetected && measured == Some(line.wanted) {
            line.met = false;
        }
        // A job that ends without a leader may stay so for any time.
        if undetected && line.what == WITHOUT_LEADER {
            line.met = false;
        }
        lines.push(line);
    }
    lines
}

fn compare(Limit { key, max, unit }: Limit, got: Option<f64>) -> Expectation {
    let met = got.is_some_and(|got| got <= max);
    Expectation { what: key, wanted: max, got, undetected: false, unit, met, known_miss: false }
}

/// Returns `Unexpected` if any expectation outside `known_misses` was missed, and `Passed`
/// otherwise.
pub(super) fn verdict(expectations: &[Expectation]) -> Verdict {
    let mut missed = Vec::new();
    for line in expectations {
        if !line.met && !line.known_miss {
            missed.push(describe_miss(line));
        }
    }
    if missed.is_empty() { Verdict::Passed } else { Verdict::Unexpected(missed.join("; ")) }
}

pub(super) fn describe_miss(line: &Expectation) -> String {
    let Expectation { what, wanted, unit, undetected, .. } = line;
    let unit = if unit.is_empty() { String::new() } else { format!(" {unit}") };
    match line.got {
        Some(got) if *undetected => format!(
            "{what} is over {}{unit} ({}), expected at most {wanted}{unit}",
            short(got),
            line.why_lower_bound()
        ),
        None if *undetected => format!("{what}: no failure was ever detected"),
        Some(got) => format!("{what} is {}{unit}, expected at most {wanted}{unit}", short(got)),
        None if what == "formed" => format!("the cluster has not formed within {wanted}{unit}"),
        None => format!("{what}: there was nothing to measure"),
    }
}

/// Formats a number with at most three decimal places, or six for a small fraction.
fn short(number: f64) -> String {
    let places = if number < 0.01 { 6 } else { 3 };
    let text = format!("{number:.places$}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenario(more: &str) -> Scenario {
        let text = format!(
            "why = ''\nexpected = ''\nsource = ''\n{more}\n[nodes]\ncount = 2\nformed_within = '0s'\n\
             [expect]\nfalse_downs = 2\ndetection = {{ p99 = '9s' }}\n"
        );
        Scenario::parse("test", &text).unwrap_or_else(|error| panic!("{error}"))
    }

    #[test]
    fn missed_expectation_fails_unless_listed_as_known() {
        let mut figures = Figures { false_downs: 3, ..Figures::default() };
        let told =
            |scenario: &Scenario, figures: &Figures| verdict(&judge(scenario, figures, None));
        let Verdict::Unexpected(cause) = told(&scenario(""), &figures) else { panic!("missed") };
        assert!(cause.contains("false_downs is 3, expected at most 2"), "{cause}");
        assert!(cause.contains("detection.p99: there was nothing to measure"), "{cause}");
        let known = scenario("known_misses = ['false_downs', 'detection.p99']");
        assert_eq!(told(&known, &figures), Verdict::Passed);
        figures.false_downs = 2;
        let lines = judge(&known, &figures, None);
        assert!(lines.iter().any(|line| line.what == "false_downs" && line.met && line.known_miss));
    }

    #[test]
    fn known_miss_is_shown_once_met() {
        let scenario = scenario("known_misses = ['converged', 'quiet']");
        let met = |converged, quiet| {
            let figures = Figures { converged, ..Figures::default() };
            let lines = judge(&scenario, &figures, quiet).into_iter();
            let lines = lines.filter(|line| line.known_miss);
            lines.map(|line| (line.what, line.met)).collect::<Vec<_>>()
        };
        let told =
            |converged, quiet| vec![(CONVERGED.to_owned(), converged), (QUIET.to_owned(), quiet)];
        assert_eq!(met(Some(3.0), Some(true)), told(true, true));
        assert_eq!(met(Some(3.0), Some(false)), told(true, false));
        assert_eq!(met(None, None), told(false, false));
    }

    #[test]
    fn known_misses_must_be_expectations() {
        let text =
            "why = ''\nexpected = ''\nsource = ''\nknown_misses = ['downs']\n[nodes]\ncount = 2";
        let error = Scenario::parse("test", text).expect_err("not expected").to_string();
        assert!(error.contains("\"downs\"") && error.contains("quiet"), "{error}");
    }
}

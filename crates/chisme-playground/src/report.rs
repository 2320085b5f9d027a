//! Builds the report of a scenario: a summary that compares its settings, and one run to replay.

use std::time::Duration;

use chisme_sim::outcome::Outcome;
use chisme_sim::scenario::{Scenario, ScenarioError};
use chisme_sim::{Judged, Live, Point};

use crate::experiment::Experiment;
use crate::history::{DEFAULT_DETECTOR, History, ShownNodes, run_all};
use crate::page::{self, Replay};
use crate::summary::{Judgement, Run, Summary, describe_cluster};

/// What a report shows of one scenario.
#[derive(Clone, Copy, Debug)]
pub struct Report<'a> {
    /// The scenario, with its grid.
    pub scenario: &'a Scenario,
    /// The run that the reader can step through.
    pub replayed: &'a Outcome,
    /// The runs that stand side by side, one for each setting. They include the replayed run.
    pub compared: &'a [&'a Outcome],
    /// The results of the scenario's targets.
    pub targets: &'a [Judged],
    /// A few sentences on the other runs.
    pub context: &'a str,
    /// Preformatted text, which the reader can expand.
    pub details: &'a str,
}

/// A run that was repeated to record its history.
struct Recording {
    scenario: Scenario,
    history: History,
    shown: ShownNodes,
    /// How long the nodes ran before the fault schedule started.
    start: Duration,
    length: Duration,
}

impl Report<'_> {
    /// Repeats the compared runs to record their histories, and returns a self-contained page.
    ///
    /// # Errors
    /// [`ScenarioError`] if a run is not a run of this scenario.
    ///
    /// # Panics
    /// Panics if `compared` lacks the setting of the replayed run.
    pub fn to_html(&self) -> Result<String, ScenarioError> {
        let jobs = self.compared.iter().map(|run| || self.record(run)).collect();
        let recordings = run_all(jobs).into_iter().collect::<Result<Vec<_>, _>>()?;
        let index = self.compared.iter().position(|run| run.point == self.replayed.point);
        let replayed = &recordings[index.expect("the replayed run is compared")];
        let mut runs = Vec::new();
        for (run, recording) in self.compared.iter().zip(&recordings) {
            runs.push(Run {
                setting: describe_setting(&run.point),
                part: &recording.history.runs[0],
                faults: &recording.history.faults,
                length: recording.length,
                figures: Some(&run.figures),
                judgement: Some(Judgement::of(run, recording.start, self.targets)),
            });
        }
        let summary = Summary {
            title: &self.scenario.name,
            lead: &self.scenario.why,
            context: self.context(replayed),
            runs,
            footnote: match self.scenario.expected.as_str() {
                "" => String::new(),
                expected => format!("Expected: {expected}"),
            },
            details: self.details(replayed),
        };
        Ok(page::report(&summary, &self.replay(replayed)))
    }

    fn record(&self, run: &Outcome) -> Result<Recording, ScenarioError> {
        let scenario = self.scenario.at(&run.point)?.drawn(run.seed)?;
        let mut live = Live::new(&scenario, run.seed)?;
        let start = live.start();
        let length = Duration::from_secs_f64(run.virtual_seconds).saturating_sub(start);
        let mut shown = ShownNodes(Vec::new());
        if run.point == self.replayed.point {
            shown = ShownNodes::of(&live, scenario.nodes.count);
        }
        let history = History::record(&scenario, &mut live, length, &shown);
        Ok(Recording { scenario, history, shown, start, length })
    }

    fn context(&self, replayed: &Recording) -> String {
        if self.replayed.point.contains_key("nodes.count") {
            return self.context.to_owned();
        }
        format!("{} {}", describe_cluster(&replayed.scenario), self.context)
    }

    fn details(&self, replayed: &Recording) -> String {
        let mut details = format!(
            "{}Times are relative to the start of the fault schedule, {:.1} s after the nodes started.\n",
            self.details,
            replayed.start.as_secs_f64()
        );
        if let Some(end) = replayed.history.runs[0].flights_end() {
            details += &format!("Datagrams are shown until {:.1} s.\n", end.as_secs_f64());
        }
        details
    }

    fn replay<'a>(&self, recording: &'a Recording) -> Replay<'a> {
        let Recording { scenario, history, shown: ShownNodes(shown), length, .. } = recording;
        let Outcome { point, seed, .. } = self.replayed;
        let mut caption = format!("seed {seed}");
        if !point.is_empty() {
            caption = format!("{}, {caption}", describe_setting(point));
        }
        if shown.len() < scenario.nodes.count {
            caption += &format!(
                ". {} of {} nodes are shown, including those with faults",
                shown.len(),
                scenario.nodes.count
            );
        }
        let experiment = Experiment {
            scenario: scenario.name.clone(),
            set: Point::new(),
            nodes: shown.len(),
            seed: *seed,
            detectors: vec![DEFAULT_DETECTOR.to_owned()],
            faults: Vec::new(),
        };
        let names = shown.iter().map(|node| format!("n{node}")).collect();
        let has_failed = self.replayed.is_failure();
        Replay { caption, experiment, names, length: *length, history, has_failed }
    }
}

/// Describes a point of the grid, such as `lease = 10s`.
fn describe_setting(point: &Point) -> String {
    let mut settings = Vec::new();
    for (key, value) in point {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        settings.push(format!("{} = {value}", key.trim_start_matches("config.")));
    }
    settings.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_escapes_scenario_text() {
        let evil = "</script><script>alert(1)</script>";
        let text = format!("why = '{evil}'\nexpected = '{evil}'\nnodes = {{ count = 3 }}");
        let scenario = &Scenario::parse(evil, &text).expect("valid");
        let replayed = &chisme_sim::run(scenario, &Point::new(), 1);
        let compared = &[replayed];
        let report =
            Report { scenario, replayed, compared, targets: &[], context: evil, details: evil };
        let page = report.to_html().expect("valid");
        assert!(!page.contains("<script>alert") && page.contains("&lt;script>alert"));
        for word in ["src=", "play.css", "\nimport "] {
            assert!(!page.contains(word), "the page needs nothing else: {word}");
        }
    }
}

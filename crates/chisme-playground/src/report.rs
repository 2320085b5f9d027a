//! Builds the report of a scenario: plots that compare its settings, and one run to replay.

use std::time::Duration;

use chisme_sim::outcome::Outcome;
use chisme_sim::report::compare_with_paper;
use chisme_sim::scenario::{Scenario, ScenarioError};
use chisme_sim::sentences::describe_point;
use chisme_sim::{Judged, Live, Point, Results};
use maud::{Html, html};

use crate::experiment::Experiment;
use crate::history::{DEFAULT_DETECTOR, History, ShownNodes};
use crate::page::{self, Replay};
use crate::summary::{Judgement, Run, Summary, describe_cluster, paper, sweep};

/// What a report shows of one scenario.
#[derive(Clone, Copy, Debug)]
pub struct Report<'a> {
    /// The scenario, with its grid.
    pub scenario: &'a Scenario,
    /// The run that the reader can step through.
    pub replayed: &'a Outcome,
    /// All runs at each point of the grid. Empty for the report of a single run.
    pub results: &'a [Results],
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
    /// Repeats the replayed run to record its history, and returns a self-contained page.
    ///
    /// # Errors
    /// [`ScenarioError`] if that run is not a run of this scenario.
    pub fn to_html(&self) -> Result<String, ScenarioError> {
        let replayed = &self.record()?;
        let run = Run {
            setting: self.heading(),
            part: &replayed.history.runs[0],
            faults: &replayed.history.faults,
            length: replayed.length,
            figures: Some(&self.replayed.figures),
            judgement: Some(Judgement::of(self.replayed, replayed.start, self.targets)),
        };
        let summary = Summary {
            title: &self.scenario.name,
            lead: &self.scenario.why,
            context: self.context(replayed),
            overview: self.overview(),
            runs: vec![run],
            footnote: match self.scenario.expected.as_str() {
                "" => String::new(),
                expected => format!("Expected: {expected}"),
            },
            details: self.details(replayed),
        };
        Ok(page::report(&summary, &self.replay(replayed)))
    }

    fn overview(&self) -> Html {
        html! {
            @if !self.results.is_empty() {
                (sweep::draw(self.scenario, self.results))
                (paper::compare(&compare_with_paper(self.scenario, self.results)))
            }
        }
    }

    /// Says which of the runs the figures and the timeline show.
    fn heading(&self) -> String {
        let setting = describe_point(&self.replayed.point);
        let runs: usize = self.results.iter().map(|results| results.runs.len()).sum();
        match runs {
            0 | 1 => setting,
            _ if setting.is_empty() => "The worst run".to_owned(),
            _ => format!("The worst run: {setting}"),
        }
    }

    fn record(&self) -> Result<Recording, ScenarioError> {
        let run = self.replayed;
        let scenario = self.scenario.at(&run.point)?.drawn(run.seed)?;
        let mut live = Live::new(&scenario, run.seed)?;
        let start = live.start();
        let length = Duration::from_secs_f64(run.virtual_seconds).saturating_sub(start);
        let shown = ShownNodes::of(&live, scenario.nodes.count);
        let history = History::record(&scenario, &mut live, length, &shown);
        Ok(Recording { scenario, history, shown, start, length })
    }

    fn context(&self, replayed: &Recording) -> String {
        if self.replayed.point.keys().any(|key| key.starts_with("nodes")) {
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
            caption = format!("{}, {caption}", describe_point(point));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_escapes_scenario_text() {
        let evil = "</script><script>alert(1)</script>";
        let text = format!("why = '{evil}'\nexpected = '{evil}'\nnodes = {{ count = 3 }}");
        let scenario = &Scenario::parse(evil, &text).expect("valid");
        let replayed = &chisme_sim::run(scenario, &Point::new(), 1);
        let report =
            Report { scenario, replayed, results: &[], targets: &[], context: evil, details: evil };
        let page = report.to_html().expect("valid");
        assert!(!page.contains("<script>alert") && page.contains("&lt;script&gt;alert"));
        for word in ["src=", "play.css", "\nimport "] {
            assert!(!page.contains(word), "the page needs nothing else: {word}");
        }
    }
}

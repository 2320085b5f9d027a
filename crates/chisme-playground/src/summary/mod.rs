//! A report's first screen, as plain HTML: the plots of a sweep, and the figures, timeline and
//! gossip curves of a run.

mod figures; // the large figures of a run
pub(crate) mod paper; // the results of a paper beside ours
mod plot; // draws a line plot
mod spread; // how many nodes know of each change over time
pub(crate) mod sweep; // each figure against the swept setting
mod text; // durations for people
mod timeline; // faults and their effects over one time axis
mod verdict; // which limits a run has met

use std::collections::BTreeSet;
use std::time::Duration;

use chisme_sim::outcome::Figures;
use chisme_sim::scenario::Scenario;
use maud::{Html, html};

pub(crate) use self::verdict::Judgement;
use crate::history::{Fault, Part};

pub(crate) struct Summary<'a> {
    pub(crate) title: &'a str,
    /// The paragraph above the figures.
    pub(crate) lead: &'a str,
    /// Says what was simulated, and which of the runs are shown.
    pub(crate) context: String,
    /// HTML about all runs, which precedes the runs that are shown. May be empty.
    pub(crate) overview: Html,
    pub(crate) runs: Vec<Run<'a>>,
    /// The paragraph below the timeline.
    pub(crate) footnote: String,
    /// Preformatted text, which the reader can expand.
    pub(crate) details: String,
}

/// One of the runs that stand side by side.
pub(crate) struct Run<'a> {
    /// What sets this run apart from the others. May be empty.
    pub(crate) setting: String,
    pub(crate) part: &'a Part,
    pub(crate) faults: &'a [Fault],
    pub(crate) length: Duration,
    /// `None` for a session in the playground, which has no end to judge.
    pub(crate) figures: Option<&'a Figures>,
    pub(crate) judgement: Option<Judgement>,
}

impl Summary<'_> {
    pub(crate) fn to_html(&self) -> Html {
        html! {
            section #results {
                h2 { (self.title) }
                p { (self.lead) " " span.notes { (self.context) } }
                (self.overview)
                div #cards { @for run in &self.runs { (figures::card(run)) } }
                (timeline::draw(&self.runs))
                @if let Some(run) = self.runs.first() { (spread::draw(run)) }
                p.notes { (self.footnote) }
                details {
                    summary { "Details, and how to repeat this run" }
                    pre tabindex="0" { (self.details) }
                }
            }
        }
    }
}

/// Says how large the simulated cluster is.
pub(crate) fn describe_cluster(scenario: &Scenario) -> String {
    let count = scenario.nodes.count;
    match BTreeSet::from_iter(scenario.nodes.zones.iter().take(count)).len() {
        0 | 1 => format!("Simulated with {count} nodes."),
        zones => format!("Simulated with {count} nodes in {zones} zones."),
    }
}

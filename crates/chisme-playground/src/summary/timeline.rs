//! Draws the faults, Down events, leaders and bad answers of all runs over one time axis.
//!
//! The bars are HTML elements with positions in percent, so their text stays legible at any width.

use std::collections::BTreeSet;

use chisme_sim::outcome::ImpactKind;
use maud::{Html, html};

use super::Run;
use super::text::duration;
use crate::history::{Fault, Impact, micros};

/// The number of faults with a labelled lane of their own. The others share one lane.
const MAX_FAULT_LANES: usize = 3;
const MAX_LISTED_FAULTS: usize = 12;

/// The number of positions on a lane. Down events at the same position share a mark.
const RESOLUTION: i64 = 1_000;

/// The distances between the ticks of the axis, in seconds.
const STEPS: [i64; 13] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600];
const MAX_TICKS: i64 = 11;

const SECOND: i64 = 1_000_000;

/// The time axis. Times are in microseconds from the start of the fault schedule.
struct Axis {
    length: i64,
    step: i64,
}

pub(super) fn draw(runs: &[Run<'_>]) -> Html {
    let axis = Axis::new(runs.iter().map(|run| micros(run.length)).max().unwrap_or(0));
    let faults: Vec<Html> = runs.iter().map(|run| fault_lanes(run.faults, &axis)).collect();
    let texts: Vec<String> = faults.iter().cloned().map(Html::into_string).collect();
    let are_faults_shared = texts.iter().all(|lanes| *lanes == texts[0]);
    html! {
        div #timeline style={ "--step:" (axis.percent(axis.step)) } {
            (axis.ticks())
            @if are_faults_shared { (faults[0]) }
            @for (run, faults) in runs.iter().zip(&faults) {
                @if runs.len() > 1 { h3 { (run.setting) } }
                @if !are_faults_shared { (faults) }
                (down_lane(run, &axis))
                (impact_lanes(run, &axis))
            }
        }
    }
}

fn fault_lanes(faults: &[Fault], axis: &Axis) -> Html {
    if faults.is_empty() {
        return lane("Faults", "", html! { small { "none" } });
    }
    let (labelled, others) = faults.split_at(faults.len().min(MAX_FAULT_LANES));
    let mut names: Vec<String> = others.iter().take(MAX_LISTED_FAULTS).map(describe).collect();
    if others.len() > names.len() {
        names.push("…".to_owned());
    }
    html! {
        @for (index, fault) in labelled.iter().enumerate() {
            (lane(if index == 0 { "Faults" } else { "" }, "labelled", html! {
                p { span style={ "width:" (axis.percent(fault.from)) } {} (describe(fault)) }
                (fault_bar(fault, axis))
            }))
        }
        @if !others.is_empty() {
            (lane(&format!("{} more", others.len()), "labelled", html! {
                p { (names.join("; ")) }
                @for fault in others { (fault_bar(fault, axis)) }
            }))
        }
    }
}

fn fault_bar(fault: &Fault, axis: &Axis) -> Html {
    axis.bar("fault", fault.from, fault.to.unwrap_or(axis.length), "", &describe(fault))
}

fn describe(fault: &Fault) -> String {
    match fault.to.filter(|to| *to > fault.from) {
        Some(to) => {
            format!("{}, from {} for {}", fault.label, time(fault.from), time(to - fault.from))
        }
        None => format!("{}, at {}", fault.label, time(fault.from)),
    }
}

fn down_lane(run: &Run<'_>, axis: &Axis) -> Html {
    let mut positions = BTreeSet::new();
    let mut downs = run.part.downs.clone();
    downs.retain(|at| positions.insert(at * RESOLUTION / axis.length));
    let marks = html! {
        @if downs.is_empty() { small { "none" } }
        @for at in downs { (axis.bar("downs", at, at, "", &format!("Down at {}", time(at)))) }
    };
    lane("Downs", "", marks)
}

/// Draws when the job and the service worked, if the scenario has them, and a broken invariant.
fn impact_lanes(run: &Run<'_>, axis: &Axis) -> Html {
    let Some(&(end, counts)) = run.part.counts.last() else { return Html::default() };
    let mut leaders = Vec::new();
    let mut answers = vec![(0, ImpactKind::GoodAnswers)];
    for &Impact { at, kind, .. } in &run.part.impacts {
        match kind {
            ImpactKind::NoLeader | ImpactKind::Leader(_) => leaders.push((at, kind)),
            ImpactKind::BadAnswers | ImpactKind::GoodAnswers => answers.push((at, kind)),
        }
    }
    html! {
        @if counts.job.is_some() { (lane("Leader", "", impact_bars(&leaders, end, axis))) }
        @if counts.answers.is_some() { (lane("Answers", "", impact_bars(&answers, end, axis))) }
        @if let Some(cause) = &run.part.ended {
            (lane("Failure", "", axis.bar("failure", end, end, "", cause)))
        }
    }
}

fn impact_bars(changes: &[(i64, ImpactKind)], end: i64, axis: &Axis) -> Html {
    let mut bars = Vec::new();
    for (index, &(from, kind)) in changes.iter().enumerate() {
        let to = changes.get(index + 1).map_or(end, |(next, _)| *next);
        let (class, text) = match kind {
            ImpactKind::NoLeader => ("broken", "no leader".to_owned()),
            ImpactKind::Leader(node) => ("works", format!("n{node}")),
            ImpactKind::BadAnswers => ("broken", "bad".to_owned()),
            ImpactKind::GoodAnswers => ("works", "good".to_owned()),
        };
        let title = format!("{text}, from {} for {}", time(from), time(to - from));
        if to > from {
            bars.push(axis.bar(class, from, to, &text, &title));
        }
    }
    html! { @for bar in bars { (bar) } }
}

fn lane(name: &str, class: &str, content: Html) -> Html {
    html! { span { (name) } div.lane.(class) { (content) } }
}

fn time(micros: i64) -> String {
    duration(micros as f64 / 1e6)
}

impl Axis {
    fn new(length: i64) -> Self {
        let length = length.max(SECOND);
        let shortest = length / SECOND / MAX_TICKS + 1;
        let hours = (shortest / 3_600 + 1) * 3_600;
        let step = STEPS.into_iter().find(|step| *step >= shortest).unwrap_or(hours);
        Self { length, step: step * SECOND }
    }

    fn percent(&self, time: i64) -> String {
        format!("{:.3}%", time.clamp(0, self.length) as f64 * 100.0 / self.length as f64)
    }

    /// Returns a bar that shows `text` if it is wide enough, and `title` as its tooltip.
    fn bar(&self, class: &str, from: i64, to: i64, text: &str, title: &str) -> Html {
        let width = self.percent(to.min(self.length) - from);
        let place = format!("left:{};width:{width}", self.percent(from));
        html! { i class=(class) style=(place) title=(title) { b { (text) } } }
    }

    fn ticks(&self) -> Html {
        // A label at the very end would stick out of a narrow page.
        let last = self.length / 100 * 96;
        html! {
            span {}
            div.axis {
                @for at in (0..=last / self.step).map(|count| count * self.step) {
                    time style={ "left:" (self.percent(at)) } { (time(at)) }
                }
            }
        }
    }
}

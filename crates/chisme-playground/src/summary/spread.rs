//! Plots how many nodes know of each change over time.

use std::mem::discriminant;

use maud::{Html, html};

use super::Run;
use super::plot::{Mark, Plot, Scale};
use super::text::duration;
use crate::history::Fault;
use crate::news::{Kind, Spread};

const MAX_PLOTS: usize = 6;
const MAX_LINES: usize = 32;

/// The most steps of a line. In a larger cluster, one step stands for several nodes.
const MAX_STEPS: usize = 200;

/// The changes of one kind that have the same cause.
struct Group<'a> {
    /// The time of the cause, in seconds.
    since: f64,
    spreads: Vec<&'a Spread>,
}

/// Returns a plot for each cause, such as a partition, with a line for each member that it changes.
pub(super) fn draw(run: &Run<'_>) -> Html {
    let mut groups: Vec<Group<'_>> = Vec::new();
    for spread in &run.part.news.spreads {
        let since = cause_of(spread, run.faults);
        match groups.iter_mut().rfind(|group| group.fits(since, spread.kind)) {
            Some(group) => group.spreads.push(spread),
            None => groups.push(Group { since, spreads: vec![spread] }),
        }
    }
    if groups.is_empty() {
        return Html::default();
    }
    groups.sort_by(|one, other| one.since.total_cmp(&other.since));
    html! {
        h3 { "How many nodes know of each change" }
        @if groups.len() > MAX_PLOTS { p.notes { "The first " (MAX_PLOTS) " of " (groups.len()) "." } }
        div.plots #spread { @for group in groups.iter().take(MAX_PLOTS) { (group.plot().to_html()) } }
    }
}

/// Returns the time of the latest event that can have caused a change.
fn cause_of(spread: &Spread, faults: &[Fault]) -> f64 {
    let first = spread.times[0];
    let mut latest = spread.process_changed.max(0.0);
    for fault in faults {
        let event = match (spread.kind, fault.kind) {
            (Kind::Tags, "record") | (Kind::Message(_), "message") => Some(fault.from),
            (Kind::Tags | Kind::Message(_), _) | (_, "record" | "message") => None,
            (Kind::Up, _) => fault.to,
            (Kind::Down | Kind::Left, _) => Some(fault.from),
        };
        if let Some(at) = event.map(|micros| micros as f64 / 1e6).filter(|at| *at <= first) {
            latest = latest.max(at);
        }
    }
    latest
}

impl Group<'_> {
    fn fits(&self, since: f64, kind: Kind) -> bool {
        // The times of faults are rounded to microseconds.
        (self.since - since).abs() < 1e-5
            && discriminant(&self.spreads[0].kind) == discriminant(&kind)
    }

    fn plot(&self) -> Plot {
        let shown = &self.spreads[..self.spreads.len().min(MAX_LINES)];
        let times = self.spreads.iter().flat_map(|spread| &spread.times);
        let took = times.fold(0.0, |longest: f64, at| longest.max(at - self.since));
        let most = self.spreads.iter().map(|spread| spread.times.len()).max().unwrap_or(0);
        let x_scale = Scale::new(took, 0.001);
        let y_scale = Scale::new(most as f64, 1.0);
        let mut marks = Vec::new();
        for Spread { times, .. } in shown {
            let mut points = vec![(0.0, 0.0)];
            let mut known = 0;
            for step in times.chunks(times.len().div_ceil(MAX_STEPS)) {
                let x = x_scale.position((step[step.len() - 1] - self.since).max(0.0));
                points.push((x, y_scale.position(known as f64)));
                known += step.len();
                points.push((x, y_scale.position(known as f64)));
            }
            points.push((1.0, y_scale.position(known as f64)));
            marks.push(Mark::Line { colour: 0, points });
        }
        let mut note = format!(
            "Time since its cause, at {}. The last node knew after {}",
            duration(self.since),
            duration(took)
        );
        if self.spreads.len() > shown.len() {
            note += &format!(". {MAX_LINES} members are shown");
        } else if shown.len() > 1 {
            note += ". Each member has a line";
        }
        Plot {
            title: self.title(),
            note,
            x_ticks: x_scale.ticks(|seconds| format!("+{}", duration(seconds))),
            y_ticks: y_scale.ticks(|count| format!("{count:.0}")),
            marks,
        }
    }

    fn title(&self) -> String {
        let mut subjects: Vec<u32> = self.spreads.iter().map(|spread| spread.subject).collect();
        subjects.sort_unstable();
        subjects.dedup();
        let who = match subjects[..] {
            [subject] => format!("n{subject}"),
            _ => format!("{} members", subjects.len()),
        };
        match self.spreads[0].kind {
            Kind::Down => format!("{who} down"),
            Kind::Left => format!("{who} left"),
            Kind::Up => format!("{who} up"),
            Kind::Tags => format!("New tags of {who}"),
            Kind::Message(_) => format!("Message of {who}"),
        }
    }
}

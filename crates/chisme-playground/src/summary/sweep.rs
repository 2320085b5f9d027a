//! Plots each main figure of a sweep against the swept setting, with its spread over the seeds.

use chisme_sim::scenario::{PaperFigure, Scenario};
use chisme_sim::sentences::{describe_point, percent, traffic, value_of_setting};
use chisme_sim::{Point, Results, Summary};
use maud::{Html, html};
use toml::Value;

use super::plot::{COLOURS, Mark, Plot, Scale};
use super::text::duration;

/// The most labels that fit side by side on a phone.
const MAX_LABELS: usize = 6;

/// Longer values of a setting, such as tables, are numbered on the axis and explained above it.
const MAX_LABEL_LENGTH: usize = 10;

struct Figure {
    title: String,
    note: &'static str,
    unit: Unit,
    source: Source,
}

#[derive(Clone, Copy)]
enum Source {
    Summary(fn(&Summary) -> Option<Reading>),
    Paper(PaperFigure),
}

#[derive(Clone, Copy)]
enum Unit {
    Seconds,
    Count,
    BytesPerSecond,
    Share,
}

/// A figure of one run.
#[derive(Clone, Copy)]
enum Reading {
    Exactly(f64),
    /// The run or the fault ended first.
    MoreThan(f64),
    /// There is no value, for the reason that the word gives.
    Missing(&'static str),
}

/// The runs that differ only in the plotted setting.
struct Series {
    /// The values of the other settings.
    others: Point,
    /// The summary of each run, by the index of the plotted setting's value.
    runs: Vec<Vec<Summary>>,
}

/// Returns the plots of a scenario with a grid. The setting with the most values is on the x axis,
/// and each combination of the others has a line.
pub(crate) fn draw(scenario: &Scenario, results: &[Results]) -> Html {
    let longest = scenario.grid.iter().rev().max_by_key(|(_, values)| values.len());
    let Some((key, values)) = longest else { return Html::default() };
    let mut all = series(key, values, results);
    let combinations = all.len();
    all.truncate(COLOURS);

    let mut labels: Vec<String> = values.iter().map(value_of_setting).collect();
    let mut explanations = Vec::new();
    if labels.iter().any(|label| label.chars().count() > MAX_LABEL_LENGTH) {
        for (number, label) in (1..).zip(&mut labels) {
            explanations.push(format!("#{number}: {label}"));
            *label = format!("#{number}");
        }
    }
    html! {
        h3 { "By " (key.trim_start_matches("config.")) }
        p.notes {
            "Lower is better. A dot is the median run, and its bar reaches from the best run to the worst."
            @if combinations > all.len() {
                " " (COLOURS) " of " (combinations) " lines are shown; the details have all."
            }
            @for explanation in explanations { br; (explanation) }
        }
        @if all.len() > 1 { (legend(&all)) }
        div.plots #sweep {
            @for figure in figures(scenario) {
                @if let Some(plot) = plot(&figure, &labels, &all) { (plot.to_html()) }
            }
        }
    }
}

fn series(key: &str, values: &[Value], results: &[Results]) -> Vec<Series> {
    let mut all: Vec<Series> = Vec::new();
    for results in results {
        let mut others = results.point.clone();
        let value = others.remove(key);
        let Some(x) = values.iter().position(|one| Some(one) == value.as_ref()) else { continue };
        let index = all.iter().position(|series| series.others == others).unwrap_or(all.len());
        if index == all.len() {
            all.push(Series { others, runs: vec![Vec::new(); values.len()] });
        }
        all[index].runs[x] = results.runs.iter().map(|run| Summary::of(&[run])).collect();
    }
    all
}

fn legend(all: &[Series]) -> Html {
    html! {
        p.lines {
            @for (colour, series) in all.iter().enumerate() {
                span { i class={ "c" (colour) } {} (describe_point(&series.others)) }
            }
        }
    }
}

/// Returns the figures to plot. Those of a paper come first, and then those that an application
/// feels.
fn figures(scenario: &Scenario) -> Vec<Figure> {
    let mut figures = Vec::new();
    for result in &scenario.paper {
        let Some(ours) = result.ours else { continue };
        let unit = if ours.is_time() { Unit::Seconds } else { Unit::Count };
        let title = result.what.clone();
        figures.push(Figure { title, note: "", unit, source: Source::Paper(ours) });
    }
    figures.extend([
        Figure::new("No leader", "Time without a leader", Unit::Seconds, without_leader),
        Figure::new(
            "Failed calls",
            "Share of the calls to a random instance",
            Unit::Share,
            |run| run.failed_calls.map(Reading::Exactly),
        ),
        Figure::new(
            "Detected",
            "From a failure until the last node reported it",
            Unit::Seconds,
            detected,
        ),
        Figure::new(
            "Converged",
            "After the faults, until all lists were right",
            Unit::Seconds,
            converged,
        ),
        Figure::new("Traffic", "Sent by each node", Unit::BytesPerSecond, |run| {
            Some(Reading::Exactly(run.traffic))
        }),
        Figure::new(
            "False suspicions",
            "Of running, reachable nodes, in one run",
            Unit::Count,
            |run| Some(Reading::Exactly(run.false_suspicions as f64)),
        ),
        Figure::new("False Downs", "Of running, reachable nodes, in one run", Unit::Count, |run| {
            Some(Reading::Exactly(run.false_downs as f64))
        }),
    ]);
    figures
}

fn without_leader(run: &Summary) -> Option<Reading> {
    let reading = if run.ended_without_leader > 0 { Reading::MoreThan } else { Reading::Exactly };
    run.without_leader.map(reading)
}

#[expect(clippy::unnecessary_wraps, reason = "each figure has this signature")]
fn converged(run: &Summary) -> Option<Reading> {
    Some(match run.converged {
        None => Reading::Missing("never"),
        Some(_) if run.not_quiet > 0 => Reading::Missing("unstable"),
        Some(seconds) => Reading::Exactly(seconds),
    })
}

fn detected(run: &Summary) -> Option<Reading> {
    let spread = run.time_to_down;
    match spread.p50 {
        Some(seconds) if spread.lower_bound == Some(seconds) => Some(Reading::MoreThan(seconds)),
        Some(seconds) => Some(Reading::Exactly(seconds)),
        None if spread.undetected == 0 => None,
        None if run.detection.count == 0 => Some(Reading::Missing("never")),
        None => Some(Reading::Missing("by some")),
    }
}

/// Returns `None` if no run has the figure.
fn plot(figure: &Figure, labels: &[String], all: &[Series]) -> Option<Plot> {
    let readings: Vec<Vec<Vec<Reading>>> = all.iter().map(|series| figure.read(series)).collect();
    let values = readings.iter().flatten().flatten().map(|reading| reading.value());
    let max = values.map(|value| if value.is_finite() { value } else { 0.0 }).reduce(f64::max)?;
    let scale = Scale::new(max, figure.unit.min_step());
    let slot = 1.0 / labels.len() as f64;
    let has_values = all.len() == 1 && labels.len() < MAX_LABELS;

    let mut marks = Vec::new();
    for (colour, of_series) in readings.iter().enumerate() {
        // Shift each series a little, so that their bars do not hide each other.
        let shift = (colour as f64 - (all.len() - 1) as f64 / 2.0) * 0.1;
        let mut points = Vec::new();
        for (index, runs) in of_series.iter().enumerate().filter(|(_, runs)| !runs.is_empty()) {
            let x = (index as f64 + 0.5 + shift) * slot;
            let picked = [runs[0], runs[(runs.len() - 1) / 2], runs[runs.len() - 1]];
            let [low, middle, high] = picked.map(|run| scale.position(run.value()).min(1.0));
            let [best, median, worst] = picked.map(|run| figure.unit.describe(run));
            let title = format!("{}: median {median}, best {best}, worst {worst}", labels[index]);
            points.push((x, middle));
            marks.push(Mark::Range { colour, x, low, middle, high, title });
            // A dot without a value is at the top of the plot, so it needs its label.
            if has_values || picked[1].value().is_infinite() {
                marks.push(Mark::Label { x, y: middle, text: median });
            }
        }
        marks.insert(0, Mark::Line { colour, points });
    }
    let mut x_ticks = Vec::new();
    for (index, label) in labels.iter().enumerate().step_by(labels.len().div_ceil(MAX_LABELS)) {
        x_ticks.push(((index as f64 + 0.5) * slot, label.clone()));
    }
    let y_ticks = scale.ticks(|value| figure.unit.describe(Reading::Exactly(value)));
    Some(Plot {
        title: figure.title.clone(),
        note: figure.note.to_owned(),
        x_ticks,
        y_ticks,
        marks,
    })
}

impl Figure {
    fn new(
        title: &str,
        note: &'static str,
        unit: Unit,
        of: fn(&Summary) -> Option<Reading>,
    ) -> Self {
        Self { title: title.to_owned(), note, unit, source: Source::Summary(of) }
    }

    /// Returns the figure of each run, from best to worst, for each value of the plotted setting.
    fn read(&self, series: &Series) -> Vec<Vec<Reading>> {
        let mut all = Vec::new();
        for runs in &series.runs {
            let mut readings = Vec::new();
            for run in runs {
                readings.extend(match self.source {
                    Source::Summary(of) => of(run),
                    Source::Paper(PaperFigure::Converged) => converged(run),
                    Source::Paper(figure) => run.paper_figure(figure).map(Reading::Exactly),
                });
            }
            readings.sort_by(|one, other| one.value().total_cmp(&other.value()));
            all.push(readings);
        }
        all
    }
}

impl Reading {
    const fn value(self) -> f64 {
        match self {
            Self::Exactly(value) | Self::MoreThan(value) => value,
            Self::Missing(_) => f64::INFINITY,
        }
    }
}

impl Unit {
    /// Returns the shortest step of an axis whose labels still differ.
    const fn min_step(self) -> f64 {
        match self {
            Self::Seconds | Self::Share => 0.001,
            Self::Count | Self::BytesPerSecond => 1.0,
        }
    }

    fn describe(self, reading: Reading) -> String {
        let (mark, value) = match reading {
            Reading::Exactly(value) => ("", value),
            Reading::MoreThan(value) => (">", value),
            Reading::Missing(word) => return word.to_owned(),
        };
        let value = match self {
            // Whole seconds make round ticks, which minutes and seconds would not.
            Self::Seconds if value >= 60.0 => format!("{value:.0} s"),
            Self::Seconds => duration(value),
            Self::Count => format!("{value:.0}"),
            Self::BytesPerSecond => traffic(value),
            Self::Share => percent(value),
        };
        format!("{mark}{value}")
    }
}

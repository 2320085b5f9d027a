//! The large figures of a run. Those that an application feels come first.

use chisme_sim::Counts;
use chisme_sim::outcome::{Answers, DetectionTime, Figures, JobFigures};
use chisme_sim::sentences::{percent, traffic};
use maud::{Html, html};

use super::text::duration;
use super::{Judgement, Run};

struct Figure {
    value: String,
    /// Continues the value as a phrase, such as `without a leader`.
    label: String,
    is_bad: bool,
}

/// Returns a run's setting, figures and judgement.
pub(super) fn card(run: &Run<'_>) -> Html {
    html! {
        div.card {
            @if !run.setting.is_empty() { h3 { (run.setting) } }
            div.figures {
                @for Figure { value, label, is_bad } in figures(run) {
                    p { b.bad[is_bad] { (value) } " " (label) }
                }
            }
            @match &run.judgement {
                Some(Judgement::Passed(text)) => p.verdict { (text) },
                Some(Judgement::Failed(text)) => p.verdict.bad { (text) },
                None => {},
            }
        }
    }
}

fn figures(run: &Run<'_>) -> Vec<Figure> {
    let mut figures = Vec::new();
    // The figures of a run that broke an invariant would only distract from that.
    let Some((_, counts)) = run.part.counts.last().filter(|_| run.part.ended.is_none()) else {
        return figures;
    };
    figures.extend(counts.job.map(without_leader));
    figures.extend(counts.answers.map(failed_calls));
    figures.push(downs(counts));
    if let Some(measured) = run.figures.filter(|_| !run.faults.is_empty()) {
        figures.extend(detection(measured));
        figures.extend(measured.converged.map(convergence));
    }
    figures.push(false_suspicions(counts));
    figures.extend(bytes_per_second(run).map(sent));
    figures
}

fn without_leader(job: JobFigures) -> Figure {
    let mut label = "without a leader".to_owned();
    if job.gaps > 1 {
        label += &format!(", in {} gaps of up to {}", job.gaps, duration(job.longest_gap));
    }
    let mut value = duration(job.without_leader);
    if job.leader.is_none() {
        value.insert_str(0, "> ");
        label += ", and still none at the end";
    }
    Figure { value, label, is_bad: job.without_leader > 0.0 }
}

fn failed_calls(answers: Answers) -> Figure {
    let mut label = "of the calls would fail".to_owned();
    if answers.bad > 0 {
        let time = duration(answers.bad_millis as f64 / 1e3).replace(' ', "\u{a0}");
        label += &format!(". Answers were bad for {time}");
    }
    if answers.are_bad_now {
        label += ", and still at the end";
    }
    Figure { value: percent(answers.failed_share().unwrap_or(0.0)), label, is_bad: answers.bad > 0 }
}

fn downs(counts: &Counts) -> Figure {
    let mut label = if counts.downs == 1 { "Down event" } else { "Down events" }.to_owned();
    if counts.false_downs > 0 {
        label += &format!(", {} for running, reachable members", counts.false_downs);
    }
    Figure { value: counts.downs.to_string(), label, is_bad: counts.false_downs > 0 }
}

/// Returns the longest time until all nodes had detected a failure.
fn detection(figures: &Figures) -> Option<Figure> {
    let times = &figures.times_to_down;
    let mut value = duration(times.iter().map(|time| time.seconds()).reduce(f64::max)?);
    let mut label = "until all nodes had detected a failure".to_owned();
    if times.iter().any(|time| matches!(time, DetectionTime::Undetected(_))) {
        value.insert_str(0, "> ");
        label += ". One ended undetected";
    }
    Some(Figure { value, label, is_bad: false })
}

fn convergence(seconds: f64) -> Figure {
    let label = "from the last fault until all views were correct".to_owned();
    Figure { value: duration(seconds), label, is_bad: false }
}

fn false_suspicions(counts: &Counts) -> Figure {
    let count = counts.false_suspicions;
    let label = if count == 1 { "false suspicion" } else { "false suspicions" }.to_owned();
    Figure { value: count.to_string(), label, is_bad: false }
}

/// Returns each node's mean send rate. For a session in the playground, it comes from the counters.
fn bytes_per_second(run: &Run<'_>) -> Option<f64> {
    if let Some(figures) = run.figures {
        return Some(figures.traffic);
    }
    let mut node_seconds = 0.0;
    let mut bytes = 0;
    for [(from, before), (to, after)] in run.part.counts.array_windows() {
        node_seconds += (to - from) as f64 / 1e6 * after.processes as f64;
        bytes += after.bytes - before.bytes;
    }
    (node_seconds > 0.0).then(|| bytes as f64 / node_seconds)
}

fn sent(bytes_per_second: f64) -> Figure {
    let label = "of traffic from each node".to_owned();
    Figure { value: traffic(bytes_per_second), label, is_bad: false }
}

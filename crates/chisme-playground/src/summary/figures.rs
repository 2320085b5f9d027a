//! The large figures of a run. Those that an application feels come first.

use chisme_sim::Counts;
use chisme_sim::outcome::{Answers, DetectionTime, Figures, JobFigures};
use chisme_sim::sentences::percent;

use super::text::{duration, escape};
use super::{Judgement, Run};
use crate::history::Fault;

const MAX_FIGURES: usize = 3;

struct Figure {
    value: String,
    /// Continues the value as a phrase, such as `without a leader`.
    label: String,
    is_bad: bool,
}

/// Returns a run's setting, figures and judgement.
pub(super) fn card(run: &Run<'_>) -> String {
    let mut html = r#"<div class="card">"#.to_owned();
    if !run.setting.is_empty() {
        html += &format!("<h3>{}</h3>", escape(&run.setting));
    }
    html += r#"<div class="figures">"#;
    for Figure { value, label, is_bad } in figures(run).into_iter().take(MAX_FIGURES) {
        let class = if is_bad { "bad" } else { "" };
        html += &format!(r#"<p><b class="{class}">{}</b> {}</p>"#, escape(&value), escape(&label));
    }
    html += "</div>";
    html += &match &run.judgement {
        Some(Judgement::Passed(text)) => format!(r#"<p class="verdict">{}</p>"#, escape(text)),
        Some(Judgement::Failed(text)) => format!(r#"<p class="verdict bad">{}</p>"#, escape(text)),
        None => String::new(),
    };
    html + "</div>"
}

fn figures(run: &Run<'_>) -> Vec<Figure> {
    let mut figures = Vec::new();
    // The figures of a run that broke an invariant would only distract from that.
    let Some((_, counts)) = run.part.counts.last().filter(|_| run.part.ended.is_none()) else {
        return figures;
    };
    figures.extend(counts.job.map(without_leader));
    figures.extend(counts.answers.map(bad_answers));
    figures.push(downs(counts));
    if let Some(measured) = run.figures.filter(|_| !run.faults.is_empty()) {
        figures.extend(detection(measured, run.faults));
        figures.extend(measured.converged.map(convergence));
    }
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

fn bad_answers(answers: Answers) -> Figure {
    let mut label = "with bad answers".to_owned();
    if let Some(share) = answers.bad_share().filter(|share| *share > 0.0) {
        label += &format!(", {} of all lookups", percent(share));
    }
    let mut value = duration(answers.bad_millis as f64 / 1e3);
    if answers.are_bad_now {
        value.insert_str(0, "> ");
        label += ", and still at the end";
    }
    Figure { value, label, is_bad: answers.bad > 0 }
}

fn downs(counts: &Counts) -> Figure {
    let mut label = if counts.downs == 1 { "Down event" } else { "Down events" }.to_owned();
    if counts.false_downs > 0 {
        label += &format!(", {} for running, reachable members", counts.false_downs);
    }
    Figure { value: counts.downs.to_string(), label, is_bad: counts.false_downs > 0 }
}

/// Returns the longest time until all nodes had detected a failure.
fn detection(figures: &Figures, faults: &[Fault]) -> Option<Figure> {
    let times = &figures.last_detections;
    let mut value = duration(times.iter().map(|time| time.seconds()).reduce(f64::max)?);
    let mut label = "until all nodes had detected a failure".to_owned();
    if faults.iter().any(|fault| ["freeze", "stall"].contains(&fault.kind)) {
        label += ", not counting max_freeze";
    }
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

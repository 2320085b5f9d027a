//! Describes in sentences what a run did to its job and its service.

use super::outcome::{Answers, JobFigures};

/// Says how the job fared, in one or two sentences.
pub fn describe_job(job: JobFigures) -> String {
    let JobFigures { without_leader, longest_gap, gaps, leader } = job;
    let mut text = match gaps {
        0 => "The job had a leader throughout.".to_owned(),
        1 => format!("The job had no leader for {without_leader:.2} s."),
        _ => format!(
            "The job had no leader for {without_leader:.2} s, in {gaps} gaps of up to {longest_gap:.2} s."
        ),
    };
    if leader.is_none() {
        text += " It still had none at the end.";
    }
    text
}

/// Says how the service's clients fared, in one or two sentences.
pub fn describe_answers(answers: Answers) -> String {
    let Some(bad) = answers.bad_share().map(percent) else {
        return "No node looked up the service.".to_owned();
    };
    if answers.bad == 0 {
        return "Every lookup of the service offered only working instances.".to_owned();
    }
    let offered = match answers.empty {
        0 => "a dead or unreachable instance",
        empty if empty == answers.bad => "no instance",
        _ => "a dead or unreachable instance, or none",
    };
    let seconds = answers.bad_millis as f64 / 1e3;
    let mut text =
        format!("For {seconds:.1} s, service lookups offered {offered} ({bad} of all lookups).");
    if answers.are_bad_now {
        text += " They still did at the end.";
    }
    text
}

/// Formats a fraction as a percentage, such as `4.2 %`. Only zero is shown as `0 %`.
pub fn percent(share: f64) -> String {
    match share * 100.0 {
        0.0 => "0 %".to_owned(),
        ..0.1 => "<0.1 %".to_owned(),
        percent => format!("{percent:.1} %"),
    }
}

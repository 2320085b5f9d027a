//! The page: as the server sends it, and as a single file with a history inside.

use std::time::Duration;

use chisme_sim::Live;
use chisme_sim::Point;
use chisme_sim::outcome::Outcome;
use chisme_sim::scenario::{DetectorMode, Scenario};
use serde_json::{Value, json};

use super::experiment::{COUNTER_INTERVAL, DETECTORS, Experiment};
use super::history::{History, MAX_NODES, Network, Part, ShownNodes, faults_of};

pub(super) const PAGE: &str = include_str!("page.html");
pub(super) const STYLE: &str = include_str!("play.css");
/// The modules of the page. Each of them imports only those before it.
pub(super) const HISTORY: &str = include_str!("history.js");
pub(super) const PICTURE: &str = include_str!("picture.js");
pub(super) const PLAY: &str = include_str!("play.js");

/// The number of times at which a report has the counters of a long run.
const MAX_COUNTS: u32 = 1_000;

/// Returns what the page needs before it asks for a history: the experiment that it begins with, and what users can choose.
pub(super) fn offer(experiment: &Experiment, scenarios: &[Value], longest: Duration) -> Value {
    let mut detectors = Vec::new();
    for one in &DETECTORS {
        detectors.push(json!({ "name": one.name, "title": one.title }));
    }
    json!({
        "experiment": experiment, "scenarios": scenarios, "detectors": detectors,
        "max_nodes": MAX_NODES, "longest": longest.as_micros() as u64,
    })
}

/// Simulates a run again, and returns a page that shows it below a text.
pub(crate) fn report(text: &str, scenario: &Scenario, run: &Outcome) -> anyhow::Result<String> {
    let scenario = scenario.at(&run.point)?.drawn(run.seed)?;
    let mut live = Live::new(&scenario, run.seed)?;
    let length = Duration::from_secs_f64(run.virtual_seconds).saturating_sub(live.start());
    let shown = ShownNodes::of(&live, scenario.nodes.count);
    let detector = match run.detector {
        DetectorMode::Chisme => "chisme",
        DetectorMode::Baseline => "foca",
    };
    let interval = COUNTER_INTERVAL.max(length / MAX_COUNTS);
    let part = Part::of(detector, &mut live, length, interval, &shown);
    let mut text = format!(
        "{text}Its time counts from the moment at which all nodes saw each other, {:.1} s after their start.\n",
        live.start().as_secs_f64()
    );
    if shown.0.len() < scenario.nodes.count {
        let all = scenario.nodes.count;
        text +=
            &format!("{} of {all} nodes are shown, those with faults among them.\n", shown.0.len());
    }
    if let Some(end) = part.flights_end() {
        text += &format!("Datagrams are shown until {:.1} s.\n", end.as_secs_f64());
    }
    let faults = faults_of(&live, &shown);
    let history = History { network: Network::of(&scenario), faults, runs: vec![part] };
    let experiment = Experiment {
        scenario: run.scenario.clone(),
        set: Point::new(),
        nodes: shown.0.len(),
        seed: run.seed,
        detectors: vec![detector.to_owned()],
        faults: Vec::new(),
    };
    let names = shown.0.iter().map(|node| format!("n{node}")).collect();
    Ok(with_history(&text, &experiment, names, length, &history))
}

/// Returns the page as a single file that needs no server. It shows a history below a text.
pub(super) fn with_history(
    text: &str,
    experiment: &Experiment,
    names: Vec<String>,
    length: Duration,
    history: &History,
) -> String {
    let offer = offer(experiment, &[], length);
    let saved = json!({ "offer": offer, "names": names, "history": history });
    // Otherwise, a text in the data could end the element.
    let saved = saved.to_string().replace('<', "\\u003c");
    let title = match experiment.scenario.as_str() {
        "" => "playground".to_owned(),
        scenario => escape(scenario),
    };
    let text = escape(text);
    let script = [HISTORY, PICTURE, PLAY].map(without_imports).concat();
    let mut page = PAGE.to_owned();
    for (place, content) in [
        ("<title>chisme playground</title>", format!("<title>{title} · chisme</title>")),
        (r#"<link rel="stylesheet" href="play.css">"#, format!("<style>{STYLE}</style>")),
        ("<body>", r#"<body class="saved">"#.to_owned()),
        (
            "<!-- The results in a report -->",
            format!(
                r#"<section id="results"><h2>{title}</h2><pre tabindex="0">{text}</pre></section>"#
            ),
        ),
        (
            r#"<script type="module" src="play.js"></script>"#,
            format!(
                "<script type=\"application/json\" id=\"saved\">{saved}</script>\n\
                 <script type=\"module\">{script}</script>"
            ),
        ),
    ] {
        assert!(page.contains(place), "the page has no {place}");
        page = page.replacen(place, &content, 1);
    }
    page
}

/// Escapes a text for an element.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

/// Returns a module without its imports and exports, because all modules of a single file are one script.
fn without_imports(module: &str) -> String {
    let mut script = String::new();
    for line in module.lines() {
        if !line.starts_with("import ") {
            script += line.strip_prefix("export ").unwrap_or(line);
            script.push('\n');
        }
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_a_scenario_are_escaped() {
        let evil = "</script><script>alert(1)</script>";
        let text = "why = ''\nexpected = ''\nsource = ''\nnodes = { count = 3 }";
        let scenario = Scenario::parse(evil, text).expect("valid");
        let run = chisme_sim::run(&scenario, &Point::new(), 1);
        let page = report(evil, &scenario, &run).expect("valid");
        assert!(!page.contains("<script>alert") && page.contains("&lt;script>alert"));
        for word in ["src=", "play.css", "\nimport "] {
            assert!(!page.contains(word), "the page needs nothing else: {word}");
        }
    }
}

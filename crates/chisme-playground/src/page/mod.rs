//! The page: as separate files for a server, and as a single file with the engine or a history
//! embedded.
//!
//! `play.js` has the controls, `history.js` the data from the simulator, and `picture.js` the
//! drawings. `engine.js` sends requests to the server, or to `worker.js`, which runs the
//! WebAssembly module. `summary` writes the sentences with which a report begins.

pub(crate) mod summary;

use std::time::Duration;

use chisme_sim::Live;
use chisme_sim::Point;
use chisme_sim::outcome::Outcome;
use chisme_sim::scenario::{Scenario, ScenarioError};
use serde_json::{Value, json};

use crate::experiment::{COUNTER_INTERVAL, DETECTORS, Experiment};
use crate::history::{History, MAX_NODES, Network, Part, Settings, ShownNodes, faults_of};

pub(crate) const PAGE: &str = include_str!("page.html");
pub(crate) const STYLE: &str = include_str!("play.css");
/// The page's JavaScript modules, in dependency order.
pub(crate) const ENGINE: &str = include_str!("engine.js");
pub(crate) const HISTORY: &str = include_str!("history.js");
pub(crate) const PICTURE: &str = include_str!("picture.js");
pub(crate) const PLAY: &str = include_str!("play.js");
const WORKER: &str = include_str!("worker.js");

/// The target number of counter samples in the report for a long run.
const MAX_COUNTS: u32 = 1_000;

/// Returns the page's startup data: the initial experiment, and the available options and limits.
pub(crate) fn offer(experiment: &Experiment, scenarios: &[Value], longest: Duration) -> Value {
    let mut detectors = Vec::new();
    for one in &DETECTORS {
        detectors.push(json!({ "name": one.name, "title": one.title }));
    }
    json!({
        "experiment": experiment, "scenarios": scenarios, "detectors": detectors,
        "max_nodes": MAX_NODES, "longest": longest.as_micros() as u64,
    })
}

/// Returns the playground as a single file that needs no server and no network.
///
/// `module` is this crate compiled to WebAssembly, compressed with gzip, and encoded in Base64. The
/// `build` script produces it.
pub fn single_file(module: &str) -> String {
    let data = format!(
        "<script type=\"text/plain\" id=\"module\">{module}</script>\n\
         <script type=\"text/plain\" id=\"worker\">{WORKER}</script>"
    );
    inline(PAGE, &data)
}

/// The text above a report's history.
pub(crate) struct Introduction {
    pub(crate) paragraphs: Vec<String>,
    /// Preformatted text, which the reader can expand.
    pub(crate) details: String,
    pub(crate) has_failed: bool,
}

/// Replays a run and returns an HTML report. The report begins with a summary of the run, followed
/// by `context`, a few sentences on the other runs. The reader can expand `details`, which is
/// preformatted text.
///
/// # Errors
/// [`ScenarioError`] if `run` is not a run of this scenario.
pub fn report(
    scenario: &Scenario,
    run: &Outcome,
    context: &str,
    details: &str,
) -> Result<String, ScenarioError> {
    let scenario = scenario.at(&run.point)?.drawn(run.seed)?;
    let mut live = Live::new(&scenario, run.seed)?;
    let length = Duration::from_secs_f64(run.virtual_seconds).saturating_sub(live.start());
    let shown = ShownNodes::of(&live, scenario.nodes.count);
    let detector = DETECTORS[0].name;
    let interval = COUNTER_INTERVAL.max(length / MAX_COUNTS);
    let part = Part::of(detector, &mut live, length, interval, &shown);
    let mut details = format!(
        "{details}Times are relative to the start of the fault schedule, {:.1} s after the nodes started.\n",
        live.start().as_secs_f64()
    );
    if let Some(end) = part.flights_end() {
        details += &format!("Datagrams are shown until {:.1} s.\n", end.as_secs_f64());
    }
    let history = History {
        network: Network::of(&scenario),
        settings: Settings::of(&scenario),
        zones: shown.zones(&scenario.nodes.zones),
        faults: faults_of(&live, &shown),
        runs: vec![part],
    };
    let mut paragraphs = vec![scenario.why.clone()];
    paragraphs.extend(summary::what_happened(&scenario, &history, length));
    paragraphs.push(format!("{} {context}", summary::verdict(&scenario, run)));
    let all = scenario.nodes.count;
    if shown.0.len() < all {
        paragraphs.push(format!(
            "{} of {all} nodes are shown, including those with faults.",
            shown.0.len()
        ));
    }
    let introduction = Introduction { paragraphs, details, has_failed: run.is_failure() };
    let experiment = Experiment {
        scenario: run.scenario.clone(),
        set: Point::new(),
        nodes: shown.0.len(),
        seed: run.seed,
        detectors: vec![detector.to_owned()],
        faults: Vec::new(),
    };
    let names = shown.0.iter().map(|node| format!("n{node}")).collect();
    Ok(with_history(&introduction, &experiment, names, length, &history))
}

/// Renders a self-contained page that shows `introduction` above an embedded `history`.
pub(crate) fn with_history(
    introduction: &Introduction,
    experiment: &Experiment,
    names: Vec<String>,
    length: Duration,
    history: &History,
) -> String {
    let offer = offer(experiment, &[], length);
    let saved = json!({
        "offer": offer, "names": names, "history": history, "failed": introduction.has_failed,
    });
    // Escape `<` so that a `</script>` in the data cannot close the element.
    let saved = saved.to_string().replace('<', "\\u003c");
    let title = match experiment.scenario.as_str() {
        "" => "playground".to_owned(),
        scenario => escape(scenario),
    };
    let mut results = format!(r#"<section id="results"><h2>{title}</h2>"#);
    for paragraph in introduction.paragraphs.iter().filter(|text| !text.is_empty()) {
        results += &format!("<p>{}</p>", escape(paragraph));
    }
    results += &format!(
        r#"<details><summary>Details, and how to repeat this run</summary><pre tabindex="0">{}</pre></details></section>"#,
        escape(&introduction.details)
    );
    let page = replace(PAGE, "<title>chisme playground", &format!("<title>{title} · chisme"));
    let page = replace(&page, "<span>playground", "<span>report");
    let page = replace(&page, "<body>", r#"<body class="saved">"#);
    let page = replace(&page, "<!-- The results in a report -->", &results);
    inline(&page, &format!(r#"<script type="application/json" id="saved">{saved}</script>"#))
}

/// Inlines the stylesheet and scripts into the page, along with the `data` elements that the
/// scripts read.
fn inline(page: &str, data: &str) -> String {
    let style = format!("<style>{STYLE}</style>");
    let script = [ENGINE, HISTORY, PICTURE, PLAY].map(without_imports).concat();
    let script = format!("{data}\n<script type=\"module\">{script}</script>");
    let page = replace(page, r#"<link rel="stylesheet" href="play.css">"#, &style);
    replace(&page, r#"<script type="module" src="play.js"></script>"#, &script)
}

fn replace(page: &str, place: &str, content: &str) -> String {
    assert!(page.contains(place), "the page has no {place}");
    page.replacen(place, content, 1)
}

/// Escapes text for use as HTML element content.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

/// Strips a module's imports and `export` keywords so that modules can be joined into one script.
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
    fn report_escapes_scenario_text() {
        let evil = "</script><script>alert(1)</script>";
        let text = "why = ''\nexpected = ''\nsource = ''\nnodes = { count = 3 }";
        let scenario = Scenario::parse(evil, text).expect("valid");
        let run = chisme_sim::run(&scenario, &Point::new(), 1);
        let page = report(&scenario, &run, evil, evil).expect("valid");
        assert!(!page.contains("<script>alert") && page.contains("&lt;script>alert"));
        for word in ["src=", "play.css", "\nimport "] {
            assert!(!page.contains(word), "the page needs nothing else: {word}");
        }
    }
}

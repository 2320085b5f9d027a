//! The page: as separate files for a server, and as a single file with the engine or a history
//! embedded.
//!
//! `play.js` has the controls, `history.js` the data from the simulator, and `picture.js` the
//! drawings. `engine.js` sends requests to the server, or to `worker.js`, which runs the
//! WebAssembly module.

use std::time::Duration;

use maud::{Html, html};
use serde_json::{Value, json};

use crate::experiment::{DETECTORS, Experiment};
use crate::history::{History, MAX_NODES};
use crate::summary::Summary;

pub(crate) const PAGE: &str = include_str!("page.html");
pub(crate) const STYLE: &str = include_str!("play.css");
/// The page's JavaScript modules, in dependency order.
pub(crate) const ENGINE: &str = include_str!("engine.js");
pub(crate) const HISTORY: &str = include_str!("history.js");
pub(crate) const PICTURE: &str = include_str!("picture.js");
pub(crate) const PLAY: &str = include_str!("play.js");
const WORKER: &str = include_str!("worker.js");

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
    let data = html! {
        script type="text/plain" id="module" { (module) }
        script type="text/plain" id="worker" { (Html::from_already_escaped_const(WORKER)) }
    };
    inline(PAGE, &data)
}

/// The history that a report embeds, for the reader to step through.
pub(crate) struct Replay<'a> {
    /// Says which run this is.
    pub(crate) caption: String,
    pub(crate) experiment: Experiment,
    /// The names of the shown nodes.
    pub(crate) names: Vec<String>,
    pub(crate) length: Duration,
    pub(crate) history: &'a History,
    pub(crate) has_failed: bool,
}

/// Renders a self-contained page that shows `summary` above `replay`.
pub(crate) fn report(summary: &Summary<'_>, replay: &Replay<'_>) -> String {
    let saved = json!({
        "offer": offer(&replay.experiment, &[], replay.length),
        "names": replay.names,
        "history": replay.history,
        "failed": replay.has_failed,
    });
    // Escape `<` so that a `</script>` in the data cannot close the element.
    let saved = saved.to_string().replace('<', "\\u003c");
    let title = html! { title { (summary.title) " · chisme" } };
    let results = html! { (summary.to_html()) h2 #replay { "Replay: " (replay.caption) } };
    let page = replace(PAGE, "<title>chisme playground</title>", &title.into_string());
    let page = replace(&page, "<span>playground", "<span>report");
    let page = replace(&page, "<body>", r#"<body class="saved">"#);
    let page = replace(&page, "<!-- The results in a report -->", &results.into_string());
    inline(
        &page,
        &html! { script type="application/json" id="saved" { (Html::from_already_escaped(saved)) } },
    )
}

/// Inlines the stylesheet and scripts into the page, along with the `data` elements that the
/// scripts read.
fn inline(page: &str, data: &Html) -> String {
    let style = html! { style { (Html::from_already_escaped_const(STYLE)) } };
    let script = [ENGINE, HISTORY, PICTURE, PLAY].map(without_imports).concat();
    let script = html! { (data) script type="module" { (Html::from_already_escaped(script)) } };
    let page = replace(page, r#"<link rel="stylesheet" href="play.css">"#, &style.into_string());
    replace(&page, r#"<script type="module" src="play.js"></script>"#, &script.into_string())
}

fn replace(page: &str, place: &str, content: &str) -> String {
    assert!(page.contains(place), "the page has no {place}");
    page.replacen(place, content, 1)
}

/// Strips a module's imports and `export` keywords so that modules can be joined into one script.
fn without_imports(module: &str) -> String {
    let mut script = String::new();
    for line in module.lines() {
        if !line.starts_with("import ") {
            script += line.trim_prefix("export ");
            script.push('\n');
        }
    }
    script
}

//! Handles the page's requests, for both the HTTP server and the WebAssembly module.

use std::collections::BTreeMap;

use chisme_sim::Point;
use chisme_sim::scenario::{Scenario, ScenarioError};
use serde_json::json;

use crate::experiment::{DETECTORS, Experiment, RequestError};
use crate::history::MAX_NODES;
use crate::page;
use crate::simulations::{MAX_DURATION, Simulations, with_overrides};

/// The default scenario, which has no faults and an empty name.
const QUIET: &str = r#"
why = "A cluster without faults."
expected = "All views stay right."
source = "none"
nodes = { count = 12 }
"#;

const HTML: &str = "text/html; charset=utf-8";
const JSON: &str = "application/json";
const SCRIPT: &str = "text/javascript";

/// The engine behind the page. Several pages can share it.
pub struct Playground {
    simulations: Simulations,
    /// The initial experiment and the available options, as JSON.
    offer: String,
}

/// What the page shows first, unless its link describes an experiment.
#[derive(Debug)]
pub struct Start {
    /// The scenario, or none for a cluster without faults.
    pub scenario: Option<Scenario>,
    /// Overrides for the scenario's settings.
    pub set: Point,
    /// The random seed.
    pub seed: u64,
}

/// Why the page cannot show a [`Start`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The settings are not valid for the scenario.
    #[error(transparent)]
    Settings(#[from] ScenarioError),
    /// The scenario is randomized with `[swarm]`, or has too few or too many nodes.
    #[error(
        "the playground shows 3 to {MAX_NODES} nodes, without [swarm]: try --set nodes.count=24"
    )]
    NotPlayable,
}

/// The response to a request from the page.
#[derive(Debug)]
pub struct Response {
    /// The HTTP status code. Unless it is 200, the body is `{"error": "..."}`.
    pub status: u16,
    /// The media type of the body.
    pub content_type: &'static str,
    /// The body.
    pub body: String,
}

impl Playground {
    /// Creates a playground that offers these scenarios by name, except those that the page cannot
    /// show.
    ///
    /// # Errors
    /// [`StartError`] if the page cannot show `start`.
    pub fn new(
        mut scenarios: BTreeMap<String, Scenario>,
        start: Start,
    ) -> Result<Self, StartError> {
        let quiet = Scenario::parse("", QUIET).expect("the scenario without faults is valid");
        let scenario = start.scenario.unwrap_or_else(|| quiet.clone());
        let first = with_overrides(&scenario, &start.set)?;
        if !is_playable(&first) {
            return Err(StartError::NotPlayable);
        }
        scenarios.insert(quiet.name.clone(), quiet);
        scenarios.insert(scenario.name.clone(), scenario);
        let experiment = Experiment {
            scenario: first.name,
            set: start.set,
            nodes: first.nodes.count,
            seed: start.seed,
            detectors: vec![DETECTORS[0].name.to_owned()],
            faults: Vec::new(),
        };
        let offer = offer(&experiment, &scenarios);
        Ok(Self { simulations: Simulations::new(scenarios), offer })
    }

    /// Creates a playground with the built-in scenarios. It starts with a cluster without faults.
    pub fn built_in() -> Self {
        let mut scenarios = BTreeMap::new();
        for (path, text) in chisme_scenarios::BUILT_IN {
            let (_, name) = path.split_once('/').expect("each scenario is in a folder");
            let scenario = Scenario::parse(name, text).expect("built-in scenarios are valid");
            scenarios.insert(name.to_owned(), scenario);
        }
        let start = Start { scenario: None, set: Point::new(), seed: 1 };
        Self::new(scenarios, start).expect("the cluster without faults is playable")
    }

    /// Responds to a request for `path`, such as `/run`. Blocks until the simulation is done, which
    /// can take seconds.
    ///
    /// The response depends only on the request, not on earlier requests.
    pub fn respond(&self, path: &str, body: &str) -> Response {
        match self.dispatch(path, body) {
            Ok((content_type, body)) => Response { status: 200, content_type, body },
            Err(error) => Response::error(error.status(), &error.to_string()),
        }
    }

    /// Returns the media type and the body of a response.
    fn dispatch(&self, path: &str, body: &str) -> Result<(&'static str, String), RequestError> {
        Ok(match path {
            "/" => (HTML, page::PAGE.to_owned()),
            "/play.css" => ("text/css", page::STYLE.to_owned()),
            "/engine.js" => (SCRIPT, page::ENGINE.to_owned()),
            "/history.js" => (SCRIPT, page::HISTORY.to_owned()),
            "/picture.js" => (SCRIPT, page::PICTURE.to_owned()),
            "/play.js" => (SCRIPT, page::PLAY.to_owned()),
            "/offer" => (JSON, self.offer.clone()),
            "/run" => {
                let history = self.simulations.history(serde_json::from_str(body)?)?;
                (JSON, serde_json::to_string(&history).expect("a history has only string keys"))
            }
            "/scenario" => {
                ("application/toml", self.simulations.save(&serde_json::from_str(body)?)?)
            }
            "/report" => (HTML, self.simulations.report(serde_json::from_str(body)?)?),
            _ => return Err(RequestError::UnknownPath(path.to_owned())),
        })
    }
}

impl Response {
    /// Returns the response to a request that failed. The page shows the message.
    pub fn error(status: u16, message: &str) -> Self {
        Self { status, content_type: JSON, body: json!({ "error": message }).to_string() }
    }
}

fn offer(experiment: &Experiment, scenarios: &BTreeMap<String, Scenario>) -> String {
    let mut playable = Vec::new();
    for scenario in scenarios.values() {
        let Ok(first) = with_overrides(scenario, &Point::new()) else { continue };
        if is_playable(&first) {
            let why = first.why.split_whitespace().collect::<Vec<_>>().join(" ");
            playable.push(json!({ "name": first.name, "nodes": first.nodes.count, "why": why }));
        }
    }
    page::offer(experiment, &playable, MAX_DURATION).to_string()
}

fn is_playable(scenario: &Scenario) -> bool {
    scenario.swarm.is_none() && (3..=MAX_NODES).contains(&scenario.nodes.count)
}

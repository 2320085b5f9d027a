//! Drives the playground's controls in a browser.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::chisme_sim;
use crate::harness::browser::Browser;
use crate::harness::program::Program;
use crate::harness::run::clean;
use crate::harness::wait::{until, until_some};

/// A script that returns the selected detector's event log.
pub(crate) const STORY: &str = "document.getElementById('story').innerText";

/// An open playground page, and its server if it has one.
pub(crate) struct Playground {
    pub(crate) page: Browser,
    pub(crate) _server: Option<Program>,
}

/// Starts `chisme-sim play` with these `--set` overrides, and returns the process and its URL.
pub(crate) fn serve(settings: &[&str]) -> (Program, String) {
    let mut command = Command::new(chisme_sim());
    let command = clean(&mut command).args(["play", "--port", "0"]);
    let server = Program::start(command.args(settings.iter().flat_map(|one| ["--set", one])));
    let line = server.expect("http://");
    let address = line.split_whitespace().find(|word| word.starts_with("http://"));
    (server, address.expect("an address").to_owned())
}

impl Playground {
    /// Opens the playground with 8 nodes at 5x speed.
    pub(crate) fn open(settings: &[&str]) -> Self {
        let (server, address) = serve(&[&["nodes.count=8"], settings].concat());
        let page = Browser::open(Command::new("sh"), &address);
        let mut playground = Self { page, _server: Some(server) };
        playground.page.expect("Each node knows which members it can reach");
        playground.set("speed", "5");
        playground.show_options();
        playground
    }

    /// Unfolds the scenarios, the settings and the buttons for sharing.
    pub(crate) fn show_options(&mut self) {
        self.page.eval("document.getElementById('options').open = true");
    }

    /// Opens a 12-node simulation with these faults, paused at 25 s.
    pub(crate) fn open_at_25_seconds(faults: &Value) -> Self {
        let state = json!({ "nodes": 12, "now": 25_000_000, "playing": false, "faults": faults });
        let (server, address) = serve(&[]);
        let page = Browser::open(Command::new("sh"), &format!("{address}#{state}"));
        Self { page, _server: Some(server) }
    }

    /// Presses the visible button whose first line is `text`.
    #[track_caller]
    pub(crate) fn press(&mut self, text: &str) {
        let found = format!(
            "[...document.querySelectorAll('button')] \
             .find(b => b.checkVisibility() && b.innerText.split('\\n')[0] === {text:?})"
        );
        assert_eq!(self.page.eval(&format!("{found}.disabled")), false, "{text}");
        self.page.eval(&format!("{found}.click()"));
    }

    /// Sets an input's value and fires the same events as a user's edit.
    pub(crate) fn set(&mut self, id: &str, value: &str) {
        self.page.eval(&format!(
            "{{ const input = document.getElementById({id:?}); input.value = {value:?}; \
             for (const kind of ['input', 'change']) input.dispatchEvent(new Event(kind, {{ bubbles: true }})); }}"
        ));
    }

    /// Returns the virtual time in seconds.
    pub(crate) fn time(&mut self) -> f64 {
        let shown = self.page.eval("document.getElementById('now').textContent");
        let number = shown.as_str().and_then(|text| text.strip_suffix(" s"));
        number.and_then(|number| number.parse().ok()).expect("a time")
    }

    /// Advances a paused playground by one step. Unlike normal playback, stepping does not depend
    /// on real time.
    #[track_caller]
    pub(crate) fn step(&mut self) {
        let before = self.time();
        self.press("Step");
        until("the step completes", || self.time() > before);
    }

    /// Returns whether `script` evaluates to `true` in the page.
    pub(crate) fn is(&mut self, script: &str) -> bool {
        self.page.eval(script) == json!(true)
    }

    #[track_caller]
    pub(crate) fn finish(mut self) {
        assert_eq!(self.page.eval("document.getElementById('problem').innerText"), "");
        assert_eq!(self.page.errors(), [Value::Null; 0]);
    }
}

/// Waits for a download and returns its text.
pub(crate) fn saved(path: &Path) -> String {
    let read = || std::fs::read_to_string(path).ok().filter(|text| !text.is_empty());
    until_some(&format!("{path:?} is saved"), read)
}

//! Feeds node events into the event log and operator notices, and prints them for `--events json`.

use std::sync::Arc;
use std::time::SystemTime;

use chisme::Events;

use crate::agent::AgentState;
use crate::api::events::EventLine;
use crate::logging::log_writer::LogWriter;

/// Reports that the node is ready.
pub(super) fn report_ready(state: &AgentState, stdout: Option<&LogWriter>) {
    let name = state.cluster.name();
    let addrs: Vec<String> = state.cluster.local_addrs().iter().map(|a| a.to_string()).collect();
    tracing::info!(cluster = state.cluster_name, "{name} is listening on {}", addrs.join(" and "));
    let line = state.event_log.add_ready(SystemTime::now());
    if let Some(stdout) = stdout {
        print(stdout, &line);
    }
}

/// Adds each event to the event log and operator notices, and prints it if `stdout` is given.
pub(super) async fn record_events(
    mut events: Events,
    state: Arc<AgentState>,
    stdout: Option<LogWriter>,
) {
    let mut dropped = 0;
    while let Some(event) = events.next().await {
        let at = SystemTime::now();
        state.notices.lock().add(&event, at);
        let lines = state.event_log.add(&event, at);
        let Some(stdout) = &stdout else { continue };
        for line in &lines {
            print(stdout, line);
        }
        if stdout.dropped() > dropped {
            dropped = stdout.dropped();
            tracing::warn!(
                dropped,
                "stdout is not being read fast enough: event lines were dropped"
            );
        }
    }
}

fn print(stdout: &LogWriter, line: &EventLine) {
    let mut json = serde_json::to_vec(line).expect("the type serializes to JSON");
    json.push(b'\n');
    stdout.send(json);
}

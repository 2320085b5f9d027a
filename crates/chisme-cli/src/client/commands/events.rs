//! `chisme events`: streams cluster events.

use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::bail;
use chisme_terminal::{escape_controls, out, stdout_has_colours};

use crate::api::events::EventLine;
use crate::client::colours;
use crate::client::connection::{AGENT_STOPPED, Client};
use crate::client::stdio::stdout_closed;

/// Runs `chisme events`.
pub(crate) async fn events(agent: &Client, json: bool) -> anyhow::Result<ExitCode> {
    let mut events = agent.events().await?;
    let follow = async {
        while let Some(event) = events.next().await? {
            let line = if json {
                serde_json::to_string(&event)?
            } else {
                event_text(&event, stdout_has_colours())
            };
            out(&format!("{line}\n"))?;
        }
        bail!(AGENT_STOPPED)
    };
    tokio::select! {
        ended = follow => ended,
        () = stdout_closed() => Ok(ExitCode::SUCCESS),
    }
}

/// Formats an event as a human-readable line.
fn event_text(event: &EventLine, has_colours: bool) -> String {
    let at = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_nanos(event.t));
    let kind = colours::event(&event.event, has_colours);
    let mut line = String::new();
    for part in [&event.peer, &event.detail].into_iter().flatten() {
        line.push(' ');
        line.push_str(part);
    }
    if let Some(reason) = event.reason() {
        line.push_str(": ");
        line.push_str(&reason);
    }
    for (index, change) in event.changes.iter().enumerate() {
        line.push_str(if index == 0 { ": " } else { "; " });
        line.push_str(&change.text);
    }
    // The line has colours, so it cannot be escaped as a whole.
    format!("{at} {kind}{} ({} up)", escape_controls(&line), event.n)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::events::EventKind;

    #[test]
    fn event_is_one_line() {
        let event = EventLine {
            t: 1_764_000_000_123_456_789,
            node: "n1@a".to_owned(),
            event: EventKind::Up,
            peer: Some("n2@b".to_owned()),
            n: 2,
            detail: Some("10.0.0.7:4747".to_owned()),
            down_cause: None,
            loss_percent: None,
            changes: Vec::new(),
        };
        assert_eq!(
            event_text(&event, false),
            "2025-11-24T16:00:00.123Z up n2@b 10.0.0.7:4747 (2 up)"
        );
        assert!(event_text(&event, true).contains("\x1b[32mup\x1b[0m"));
    }
}

//! `chisme watch`: a live terminal view of members, services and recent events.

use std::collections::VecDeque;
use std::io::{Read, stdin};
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::bail;
use chisme::MemberState;
use chisme_terminal::{UsageError, escape_controls, out, stdout_has_colours, stdout_is_live};
use console::Term;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::sync::oneshot;

use crate::api::events::EventLine;
use crate::api::json::{Instance, Member};
use crate::api::status::StatusReport;
use crate::client::colours;
use crate::client::connection::{AGENT_STOPPED, Client, ClientError, next_events};
use crate::client::tables::{Tags, age, member_table, service_table};
use crate::process::signals::interrupted;

/// How often to redraw when no events arrive, which keeps the displayed ages current.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of events kept for display.
const MAX_EVENTS: usize = 100;

/// Switches to the alternate screen so that the terminal's contents can be restored on exit.
const ENTER_ALTERNATE_SCREEN: &str = "\x1b[?1049h";
/// Switches back to the main screen.
const LEAVE_ALTERNATE_SCREEN: &str = "\x1b[?1049l";

/// Clears the screen, moves the cursor to the top left, and disables line wrapping.
const BEGIN_FRAME: &str = "\x1b[2J\x1b[H\x1b[?7l";
/// Re-enables line wrapping.
const END_FRAME: &str = "\x1b[?7h";

/// The data fetched from the agent for one redraw.
struct Frame {
    status: StatusReport,
    members: Vec<Member>,
    services: Vec<Instance>,
}

/// Runs `chisme watch`.
pub(crate) async fn watch(agent: &Client) -> anyhow::Result<ExitCode> {
    if !stdout_is_live() {
        return Err(UsageError::new(
            "`chisme watch` needs a terminal: use `chisme events --json` or `chisme members --json`",
        )
        .into());
    }
    let interrupted = interrupted()?;
    let _keyboard = Keyboard::open();
    out(ENTER_ALTERNATE_SCREEN)?;
    let ended = tokio::select! {
        ended = show(agent) => ended,
        status = interrupted => Ok(ExitCode::from(status)),
        () = q_pressed() => Ok(ExitCode::SUCCESS),
    };
    out(LEAVE_ALTERNATE_SCREEN)?;
    ended
}

/// A guard that disables the terminal's line buffering and echo until it is dropped.
struct Keyboard {
    before: Termios,
}

impl Keyboard {
    /// Disables line buffering and echo. Returns `None` if stdin is not a terminal.
    fn open() -> Option<Self> {
        let before = tcgetattr(stdin()).ok()?;
        let mut settings = before.clone();
        settings.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        tcsetattr(stdin(), OptionalActions::Now, &settings).ok()?;
        Some(Self { before })
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        // Ignore errors because the terminal may have been closed.
        _ = tcsetattr(stdin(), OptionalActions::Now, &self.before);
    }
}

/// Waits until the user presses `q`.
async fn q_pressed() {
    let (sender, pressed) = oneshot::channel();
    // Avoid `spawn_blocking` because runtime shutdown would wait for the blocked task.
    std::thread::spawn(move || {
        for key in stdin().lock().bytes().map_while(Result::ok) {
            if key == b'q' {
                // Ignore the error because the command may have already finished.
                _ = sender.send(());
                return;
            }
        }
    });
    if pressed.await.is_err() {
        std::future::pending().await
    }
}

/// Keeps redrawing the screen until the agent stops.
async fn show(agent: &Client) -> anyhow::Result<ExitCode> {
    let mut events = agent.events_with_history(MAX_EVENTS).await?;
    let mut latest = VecDeque::new();
    loop {
        let Some(new_events) = next_events(&mut events, REDRAW_INTERVAL).await? else {
            bail!(AGENT_STOPPED)
        };
        for event in new_events {
            latest.push_front(event);
        }
        latest.truncate(MAX_EVENTS);
        let frame = match fetch(agent).await {
            Err(ClientError::NoAgent { .. } | ClientError::Disconnected(_)) => bail!(AGENT_STOPPED),
            frame => frame?,
        };
        let (height, width) = Term::stdout().size();
        let lines = lines(&frame, &latest, height.into(), stdout_has_colours());
        let lines: Vec<String> = lines.iter().map(|line| clip(line, width)).collect();
        out(&format!("{BEGIN_FRAME}{}{END_FRAME}", lines.join("\n")))?;
    }
}

async fn fetch(agent: &Client) -> Result<Frame, ClientError> {
    let (status, mut members, services) =
        tokio::try_join!(agent.status(), agent.members(), agent.services())?;
    // List suspect and down members first, in case the table is truncated.
    members.sort_by_key(|member| match member.state {
        MemberState::Suspect | MemberState::Down => 0,
        MemberState::Alive => 1,
        _ => 2,
    });
    Ok(Frame { status, members, services })
}

/// Lays out the screen. Members get up to half the height, services up to a quarter, and events the
/// rest.
fn lines(
    frame: &Frame,
    latest: &VecDeque<EventLine>,
    height: usize,
    has_colours: bool,
) -> Vec<String> {
    let now = SystemTime::now();
    let status = &frame.status;
    let mut lines = vec![format!(
        "{} in cluster {}: {} up, {} suspected, {} down, {} left (q to quit)",
        status.name, status.cluster, status.up, status.health.suspected, status.down, status.left
    )];
    for problem in &status.problems {
        lines.push(escape_controls(problem));
    }
    lines.push(String::new());
    add_table(
        &mut lines,
        &member_table(&frame.members, Tags::Hidden, now, has_colours),
        height / 2,
    );
    if !frame.services.is_empty() {
        lines.push(String::new());
        add_table(&mut lines, &service_table(&frame.services, has_colours), height / 4);
    }
    lines.push(String::new());
    for event in latest {
        if lines.len() >= height {
            break;
        }
        let at = UNIX_EPOCH + Duration::from_nanos(event.t);
        let mut about = event.peer.as_ref().or(event.detail.as_ref()).cloned().unwrap_or_default();
        if let Some(reason) = event.reason() {
            about = format!("{about}: {reason}");
        }
        lines.push(format!(
            "{:>8} ago  {} {}",
            age(now.duration_since(at).unwrap_or_default()),
            colours::event(&event.event, has_colours),
            escape_controls(&about)
        ));
    }
    lines.truncate(height);
    lines
}

/// Shortens a line to `width` columns, and keeps its colours. The terminal would write all further
/// characters into the last column.
fn clip(line: &str, width: u16) -> String {
    console::truncate_str(line, width.into(), "…").into_owned()
}

/// Appends a table of at most `max_lines` lines. If the table has to be truncated, its last line
/// says how many rows were omitted.
fn add_table(lines: &mut Vec<String>, table: &str, max_lines: usize) {
    let all: Vec<&str> = table.lines().collect();
    if all.len() <= max_lines {
        lines.extend(all.into_iter().map(str::to_owned));
        return;
    }
    let end = all[..max_lines].iter().rposition(|line| begins_row(line)).unwrap_or(0);
    let (shown, omitted) = all.split_at(end);
    lines.extend(shown.iter().map(|line| (*line).to_owned()));
    let rows = omitted.iter().filter(|line| begins_row(line)).count();
    lines.push(format!("... and {rows} more"));
}

/// The details of a row are indented below it.
fn begins_row(line: &str) -> bool {
    !line.starts_with(' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_line_is_clipped_and_keeps_its_colours() {
        assert_eq!(clip("ñ is up", 7), "ñ is up");
        assert_eq!(clip("ñ is \x1b[32mup\x1b[0m", 7), "ñ is \x1b[32mup\x1b[0m");
        assert_eq!(clip("ñ is \x1b[31mdown\x1b[0m: why", 7), "ñ is \x1b[31md…\x1b[0m");
    }

    #[test]
    fn long_table_is_truncated() {
        let mut lines = Vec::new();
        add_table(&mut lines, "NAME\na\nb\nc", 4);
        assert_eq!(lines, ["NAME", "a", "b", "c"]);
        lines.clear();
        add_table(&mut lines, "NAME\na\nb\n  reason\nc\n  reason", 4);
        assert_eq!(lines, ["NAME", "a", "... and 2 more"]);
        lines.clear();
        add_table(&mut lines, "NAME\na\nb\nc\nd", 3);
        assert_eq!(lines, ["NAME", "a", "... and 3 more"]);
    }
}

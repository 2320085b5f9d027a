//! The client commands. Each sends a request to a running agent and prints the answer, as text or
//! with `--json` as JSON. The exit status is 0 for success, 1 for failure, and 2 for a usage error.

pub(crate) mod keys;
pub(crate) mod members;
mod messages;
pub(crate) mod run;
pub(crate) mod services;
pub(crate) mod status;
pub(crate) mod tags;
pub(crate) mod wait;
pub(crate) mod watch;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::bail;
use chisme::NodeName;
use chisme::seed::Seed;
use chisme_terminal::{UsageError, complain, out, stdout_has_colours};

pub(crate) use self::keys::rotate::rotate;
pub(crate) use self::members::members;
pub(crate) use self::messages::{publish, subscribe};
pub(crate) use self::run::run;
pub(crate) use self::status::status;
pub(crate) use self::wait::wait;
pub(crate) use self::watch::watch;
use super::closed_pipe::reader_gone;
use super::colours;
use super::connection::{Client, ClientError};
use crate::api::wire::{ContactRow, EventLine};
use crate::config::flags::Target;
use crate::runtime_dir::directory::RuntimeDir;

/// Why a command that follows the cluster has failed. Its caller can start it again.
const STOPPED: &str = "the agent has stopped";

/// A longer `--timeout` means this one. Later moments have no number.
const LONGEST_WAIT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Returns a client for the agent that `target` selects.
pub(crate) fn client(target: &Target) -> anyhow::Result<Client> {
    let dir = RuntimeDir::find(target.runtime_dir.as_deref())?;
    Ok(Client::open(dir.select(target.node.as_deref())?))
}

/// Returns the exit status of a command that changes something. An invalid change is a usage error.
pub(crate) fn changed(result: Result<(), ClientError>) -> anyhow::Result<ExitCode> {
    match result {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(ClientError::Wrong(why)) => Err(UsageError::new(why).into()),
        Err(error) => Err(error.into()),
    }
}

/// Returns a map with these pairs, each of which the user has given as `KEY=VALUE`.
fn unique(pairs: Vec<(String, String)>) -> Result<BTreeMap<String, String>, UsageError> {
    let mut map = BTreeMap::new();
    for (key, value) in pairs {
        if map.contains_key(&key) {
            return Err(UsageError::new(format!("KEY=VALUE: {key:?} is given twice")));
        }
        map.insert(key, value);
    }
    Ok(map)
}

/// `chisme connect`
pub(crate) async fn connect(agent: &Client, peer: &Seed) -> anyhow::Result<ExitCode> {
    let answer = agent.connect(peer).await?;
    if !answer.connected {
        for line in reasons(&answer.contacts) {
            complain(&line);
        }
    }
    if let Some(error) = &answer.error {
        complain(error);
    } else if answer.contacts.is_empty() {
        complain(&format!("{peer}: no address to try"));
    }
    out(&format!("{}\n", answer.connected))?;
    Ok(if answer.connected { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the reason for each address that led to no member. Addresses with the same reason share
/// a line.
fn reasons(contacts: &[ContactRow]) -> Vec<String> {
    let mut reasons: Vec<(&str, Vec<SocketAddr>)> = Vec::new();
    for contact in contacts {
        if matches!(contact.result.as_str(), "joined" | "already_known") {
            continue;
        }
        match reasons.iter_mut().find(|(detail, _)| *detail == contact.detail) {
            Some((_, addrs)) => addrs.push(contact.addr),
            None => reasons.push((&contact.detail, vec![contact.addr])),
        }
    }
    let mut lines = Vec::new();
    for (detail, addrs) in reasons {
        lines.push(match addrs.as_slice() {
            [first, others @ .., last] if others.len() > 1 => {
                format!("{first} ... {last} ({} addresses): {detail}", addrs.len())
            }
            few => {
                let few: Vec<String> = few.iter().map(ToString::to_string).collect();
                format!("{}: {detail}", few.join(" "))
            }
        });
    }
    lines
}

/// `chisme nodes`
pub(crate) async fn nodes(agent: &Client) -> anyhow::Result<ExitCode> {
    let names = agent.nodes().await?;
    out(&names.iter().map(|name| format!("{name}\n")).collect::<String>())?;
    Ok(ExitCode::SUCCESS)
}

/// `chisme events`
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
        bail!(STOPPED)
    };
    tokio::select! {
        ended = follow => ended,
        () = reader_gone() => Ok(ExitCode::SUCCESS),
    }
}

/// `chisme ping`
pub(crate) async fn ping(agent: &Client, name: &NodeName) -> anyhow::Result<ExitCode> {
    let answer = agent.ping(name).await?;
    match answer.rtt_ns {
        Some(nanos) => {
            out(&format!("{name}: {}\n", round_trip(Duration::from_nanos(nanos))))?;
            Ok(ExitCode::SUCCESS)
        }
        None => {
            complain(answer.error.as_deref().unwrap_or("no answer"));
            Ok(ExitCode::FAILURE)
        }
    }
}

/// Returns an event as a line for people.
fn event_text(event: &EventLine, has_colours: bool) -> String {
    let at = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_nanos(event.t));
    let mut line = format!("{at} {}", colours::event(&event.event, has_colours));
    for part in [&event.peer, &event.detail].into_iter().flatten() {
        line.push(' ');
        line.push_str(part);
    }
    format!("{line} ({} up)", event.n)
}

fn round_trip(rtt: Duration) -> String {
    let micros = rtt.as_secs_f64() * 1e6;
    if micros < 1000.0 { format!("{micros:.0} µs") } else { format!("{:.2} ms", micros / 1e3) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::wire::EventKind;

    #[test]
    fn event_is_one_line() {
        let event = EventLine {
            t: 1_764_000_000_123_456_789,
            node: "n1@a".to_owned(),
            event: EventKind::Up,
            peer: Some("n2@b".to_owned()),
            n: 2,
            detail: Some("10.0.0.7:4747".to_owned()),
        };
        assert_eq!(
            event_text(&event, false),
            "2025-11-24T16:00:00.123Z up n2@b 10.0.0.7:4747 (2 up)"
        );
        assert!(event_text(&event, true).contains("\x1b[32mup\x1b[0m"));
    }

    #[test]
    fn addresses_with_same_reason_share_line() {
        let row = |port: u16, result: &str, detail: &str| ContactRow {
            addr: ([127, 0, 0, 1], port).into(),
            result: result.to_owned(),
            detail: detail.to_owned(),
        };
        let mut contacts: Vec<_> = (1..=5).map(|port| row(port, "no_answer", "silent")).collect();
        contacts.insert(2, row(7, "ourselves", "leads back"));
        contacts.push(row(8, "joined", "fine"));
        assert_eq!(
            reasons(&contacts),
            ["127.0.0.1:1 ... 127.0.0.1:5 (5 addresses): silent", "127.0.0.1:7: leads back"]
        );
        assert_eq!(reasons(&contacts[..2]), ["127.0.0.1:1 127.0.0.1:2: silent"]);
    }

    #[test]
    fn round_trip_has_suitable_unit() {
        assert_eq!(round_trip(Duration::from_nanos(234_567)), "235 µs");
        assert_eq!(round_trip(Duration::from_nanos(12_345_678)), "12.35 ms");
    }
}

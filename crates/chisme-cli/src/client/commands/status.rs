//! `chisme status`: prints the status of the agent as text.

use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use chisme_terminal::{escape_controls, out};

use crate::api::members::describe_contacts;
use crate::api::status::{KeyRow, SeedRow, StatusReport, WRONG_KEY_HINT};
use crate::client::connection::Client;

/// Runs `chisme status`.
pub(crate) async fn status(agent: &Client, json: bool) -> anyhow::Result<ExitCode> {
    let report = agent.status().await?;
    if json {
        out(&format!("{}\n", serde_json::to_string_pretty(&report)?))?;
    } else {
        out(&text(&report, agent.socket()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Formats the report as labelled lines.
fn text(report: &StatusReport, socket: &Path) -> String {
    let mut lines: Vec<(&str, String)> = Vec::new();
    for problem in &report.problems {
        lines.push(("problem", problem.clone()));
    }
    let name = format!("{} (pid {}, session {})", report.name, report.pid, report.session);
    lines.push(("node", name));
    lines.push(("state", report.health.state.to_string()));
    if let Some(why) = &report.not_ready {
        lines.push(("not ready", without_repeated_advice(why, &report.problems)));
    }
    if let Some(reason) = &report.maintenance {
        let reason = if reason.is_empty() { "no reason was given" } else { reason };
        lines.push(("maintenance", format!("{reason} (until `chisme maintenance off`)")));
    }
    for check in &report.blind_checks {
        lines.push(("check", check.clone()));
    }
    lines.push(("socket", socket.display().to_string()));
    lines.push(("cluster", report.cluster.clone()));
    lines.push(("cookie", format!("from {}", report.cookie)));
    for key in &report.keys {
        lines.push(("key", describe_key(key)));
    }
    lines.push(("version", report.version.clone()));
    let uptime = humantime::format_duration(Duration::from_secs(report.uptime_s));
    lines.push(("uptime", uptime.to_string()));
    lines.push(("listening", join(&report.bound)));
    let advertised = join(&report.advertised);
    let advertised = if advertised.is_empty() { "nothing yet".to_owned() } else { advertised };
    lines.push(("advertised", advertised));
    let members = format!(
        "{} up (including this node, {} suspected), {} down, {} left",
        report.up, report.health.suspected, report.down, report.left
    );
    lines.push(("members", members));
    if report.seeds.is_empty() {
        lines.push(("seeds", "none".to_owned()));
    }
    for seed in &report.seeds {
        lines.push(("seed", seed_text(seed, report)));
        for finding in describe_contacts(&seed.findings) {
            lines.push(("seed address", without_repeated_advice(&finding, &report.problems)));
        }
    }
    for (reason, count) in &report.rejections {
        let mut text = format!("{count} datagrams: {reason}");
        if matches!(reason.as_str(), "unknown_key" | "bad_tag") {
            text += &format!(" ({WRONG_KEY_HINT})");
        }
        lines.push(("rejected", text));
    }
    for notice in &report.notices {
        let mut text = format!("{} {}", notice.at, notice.text);
        if notice.count > 1 {
            text += &format!(" (× {})", notice.count);
        }
        lines.push(("notice", text));
    }
    let traffic = format!(
        "{} datagrams ({} bytes) out, {} ({} bytes) in",
        counter(report, "datagrams_sent"),
        counter(report, "bytes_sent"),
        counter(report, "datagrams_received"),
        counter(report, "bytes_received")
    );
    lines.push(("traffic", traffic));

    let mut text = String::new();
    for (topic, line) in lines {
        text += &format!("{topic:<12} {}\n", escape_controls(&line));
    }
    text
}

/// Keeps only the first sentence of a finding if a problem above it has the rest already.
fn without_repeated_advice(finding: &str, problems: &[String]) -> String {
    match finding.split_once(". ") {
        Some((first, advice)) if problems.iter().any(|problem| problem.ends_with(advice)) => {
            format!("{first} (see the problem above)")
        }
        _ => finding.to_owned(),
    }
}

fn seed_text(seed: &SeedRow, report: &StatusReport) -> String {
    let mut text = format!("{}: {}", seed.source, seed.detail);
    if !seed.contacts.is_empty() {
        text += &format!(" [{}]", join(&seed.contacts));
    }
    text += &format!(" (from {})", report.seeds_from);
    if report.up == 1 && !seed.full_names.is_empty() {
        text += &format!("; looked up as {}", seed.full_names.join(", "));
    }
    if let Some(at) = &seed.answered {
        text += &format!("; last answered at {at}");
    }
    text
}

fn join(addrs: &[SocketAddr]) -> String {
    addrs.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

fn counter(report: &StatusReport, name: &str) -> u64 {
    report.counters.get(name).copied().unwrap_or(0)
}

/// Formats a key's origin, its role, and when it last authenticated a datagram.
fn describe_key(key: &KeyRow) -> String {
    let KeyRow { key: id, cookie, .. } = key;
    let what = if key.seals {
        "sends and receives".to_owned()
    } else {
        format!("receives only ({})", key.role)
    };
    let used = match &key.last_used {
        Some(at) => format!("last received at {at}"),
        None => "nothing received yet".to_owned(),
    };
    format!("{id} ({cookie}) {what}; {used}")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::api::events::EventKind;
    use crate::api::members::ContactRow;
    use crate::api::status::Notice;

    #[test]
    fn status_shows_likely_cause_of_rejections() {
        let mut report = StatusReport {
            name: "n1@a".to_owned(),
            cluster: "default".to_owned(),
            pid: 7,
            session: "1".to_owned(),
            version: "0.1.0".to_owned(),
            uptime_s: 61,
            dns_ttl_s: 0,
            bound: vec![([0, 0, 0, 0], 4747).into()],
            advertised: Vec::new(),
            cookie: "--cookie".to_owned(),
            keys: vec![
                KeyRow {
                    key: "8157f998".to_owned(),
                    cookie: "--cookie".to_owned(),
                    role: "primary".to_owned(),
                    seals: true,
                    last_used: None,
                },
                KeyRow {
                    key: "0a1b2c3d".to_owned(),
                    cookie: "an earlier --cookie".to_owned(),
                    role: "retired".to_owned(),
                    seals: false,
                    last_used: Some("2026-11-23T15:00:00.000Z".to_owned()),
                },
            ],
            health: crate::api::health::Health::default(),
            not_ready: None,
            maintenance: None,
            up: 2,
            down: 1,
            left: 0,
            seeds_from: "the default".to_owned(),
            seeds: vec![SeedRow {
                source: "malla.local".to_owned(),
                full_names: vec!["malla.local.corp.test.".to_owned()],
                last: "no_such_name".to_owned(),
                detail: "no such name".to_owned(),
                at: None,
                contacts: vec![([10, 0, 0, 9], 4747).into()],
                findings: vec![ContactRow {
                    addr: ([10, 0, 0, 9], 4747).into(),
                    result: "port_closed".to_owned(),
                    detail: "port closed".to_owned(),
                }],
                answered: None,
            }],
            rejections: BTreeMap::from([("unknown_key".to_owned(), 12)]),
            problems: Vec::new(),
            check_problems: 0,
            member_problems: 0,
            blind_checks: Vec::new(),
            notices: vec![Notice {
                at: "2026-11-23T15:00:00.000Z".to_owned(),
                kind: EventKind::Refused,
                text: "refused 10.0.0.7:4747: why".to_owned(),
                count: 2,
            }],
            counters: BTreeMap::from([("datagrams_sent".to_owned(), 5)]),
        };
        let socket = Path::new("/run/chisme/n1@a.sock");
        let shown = text(&report, socket);
        for part in [
            "12 datagrams: unknown_key (different cookie or cluster name?)",
            "malla.local: no such name [10.0.0.9:4747] (from the default)",
            "seed address 10.0.0.9:4747: port closed",
            "8157f998 (--cookie) sends and receives; nothing received yet",
            "0a1b2c3d (an earlier --cookie) receives only (retired)",
            "2 up (including this node, 0 suspected), 1 down, 0 left",
            "refused 10.0.0.7:4747: why (× 2)",
            "5 datagrams",
        ] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
        report.up = 1;
        assert!(text(&report, socket).contains("; looked up as malla.local.corp.test."));
    }
}

//! `chisme keys`: lists the cluster's keys by ID.

use std::collections::BTreeMap;
use std::process::ExitCode;

use chisme_terminal::out;
use serde::Serialize;

use super::steps::{OnUnresponsive, pending_members};
use super::warnings::warn_of_unresponsive;
use crate::api::keys::KeyStep;
use crate::api::member_names::names;
use crate::api::status::KeyRow;
use crate::client::connection::Client;

/// One line of output, summarizing how the members use a key.
#[derive(Debug, Default, Serialize)]
struct Line {
    /// The key ID: 8 hexadecimal digits.
    key: String,
    /// The number of members that send with this key.
    seals: usize,
    /// The number of members that accept this key.
    accepts: usize,
    /// The members that responded but do not accept this key.
    missing: Vec<String>,
    /// The key's status on the local agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    here: Option<KeyRow>,
}

/// Runs `chisme keys`.
pub(crate) async fn list(client: &Client, json: bool) -> anyhow::Result<ExitCode> {
    let members = client.keys().await?;
    let mut lines = BTreeMap::<&String, Line>::new();
    for keys in members.iter().filter_map(|row| row.keys.as_ref()) {
        for key in keys {
            let line = lines.entry(key).or_default();
            line.key.clone_from(key);
            line.accepts += 1;
        }
        if let Some(first) = keys.first() {
            lines.entry(first).or_default().seals += 1;
        }
    }
    for line in lines.values_mut() {
        line.missing =
            pending_members(&members, KeyStep::Accept, &line.key, OnUnresponsive::Skipped);
    }
    for row in client.status().await?.keys {
        if let Some(line) = lines.get_mut(&row.key) {
            line.here = Some(row);
        }
    }
    let mut lines: Vec<Line> = lines.into_values().collect();
    lines.sort_by_key(|line| std::cmp::Reverse(line.seals));
    if json {
        out(&format!("{}\n", serde_json::to_string(&lines)?))?;
    } else {
        for line in &lines {
            out(&as_text(line, members.len()))?;
        }
    }
    warn_of_unresponsive(&members);
    Ok(ExitCode::SUCCESS)
}

fn as_text(line: &Line, members: usize) -> String {
    let Line { key, seals, accepts, missing, here } = line;
    let mut text = format!("{key}  {seals} of {members} members send with it, {accepts} accept it");
    if let Some(KeyRow { cookie, last_used, .. }) = here {
        text += &match last_used {
            Some(at) => format!(" ({cookie}; last used at {at})"),
            None => format!(" ({cookie}; not used yet)"),
        };
    }
    if !missing.is_empty() {
        text += &format!("; missing on {}", names(missing));
    }
    text + "\n"
}

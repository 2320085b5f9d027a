//! `chisme keys`: lists the keys of the cluster, and revokes them. It shows only their ids. `rotate` changes the cookie.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use chisme::KeyId;
use chisme_terminal::{UsageError, complain, out};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::roster::Roster;
use crate::api::wire::{KeyRow, KeyStep, MemberKeysRow};
use crate::client::connection::{Client, ClientError};

/// The maximum number of names in one message.
const MAX_NAMES: usize = 10;

/// The pause before members are asked again.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// How long members may take to save a new cookie.
const SAVING: Duration = Duration::from_secs(5);

/// The end of the message about members that are away when the others reject the old key.
pub(super) const NEED_COOKIE: &str = "need the new cookie to come back";

/// A key, and the members that have it.
#[derive(Debug, Default, Serialize)]
struct Line {
    /// Its id: 8 hexadecimal digits.
    key: String,
    /// The number of members that seal with it.
    seals: usize,
    /// The number of members that accept it.
    accepts: usize,
    /// The members that answered and do not accept it.
    missing: Vec<String>,
    /// The status of the key in the agent that was asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    here: Option<KeyRow>,
}

impl KeyStep {
    /// Returns whether a member with these keys has taken the step.
    pub(super) fn is_taken(self, keys: &[String], key: &str) -> bool {
        match self {
            Self::Accept => keys.iter().any(|known| known == key),
            // The key that seals is the first one.
            Self::Seal => matches!(keys, [first, ..] if first == key),
            Self::Only => keys == [key],
        }
    }
}

/// `chisme keys`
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
        line.missing = without(&members, KeyStep::Accept, &line.key, Silent::Skipped);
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
            out(&for_people(line, members.len()))?;
        }
    }
    warn_of_silent(&members);
    Ok(ExitCode::SUCCESS)
}

fn for_people(line: &Line, members: usize) -> String {
    let Line { key, seals, accepts, missing, here } = line;
    let mut text = format!("{key}  {seals} of {members} members seal with it, {accepts} accept it");
    if let Some(KeyRow { cookie, last_used, .. }) = here {
        text += &match last_used {
            Some(at) => format!(" ({cookie}; last used at {at})"),
            None => format!(" ({cookie}; not used yet)"),
        };
    }
    if !missing.is_empty() {
        text += &format!("; missing at {}", names(missing));
    }
    text + "\n"
}

/// `chisme keys revoke`
pub(crate) async fn revoke(
    client: &Client,
    key: KeyId,
    without_missing: bool,
) -> anyhow::Result<ExitCode> {
    let key = key.to_string();
    let mut roster = Roster::read(client, without_missing).await?;
    roster.expect_all_up(client).await?;
    let members = client.revoke_key(&key).await.map_err(wrong)?;
    let mut unsaved = Vec::new();
    for row in members.iter().filter(|row| !row.saved) {
        unsaved.push(row.name.clone());
    }
    warn_of_next_start(&unsaved);
    let members = roster.complete(client, members).await?;
    report_away(client, "still use the keys that they had").await?;
    let mut unconfirmed = Vec::new();
    for row in &members {
        let rejects_it = match &row.keys {
            Some(keys) => !keys.contains(&key),
            None => false,
        };
        if !rejects_it {
            unconfirmed.push(row.name.clone());
        }
    }
    Ok(confirmed(&unconfirmed, members.len()))
}

/// `chisme keys revoke --others`
pub(crate) async fn revoke_others(
    client: &Client,
    without_missing: bool,
) -> anyhow::Result<ExitCode> {
    let mut roster = Roster::read(client, without_missing).await?;
    roster.expect_all_up(client).await?;
    let before = client.keys().await?;
    let own_keys = client.status().await?.keys;
    let key = own_keys.into_iter().find(|key| key.seals).context("the agent has no key")?.key;
    let others = without(&before, KeyStep::Seal, &key, Silent::Skipped);
    if !others.is_empty() {
        // To send them the key would tell it to everybody who has theirs.
        bail!(
            "{key} is the key of this agent, and others still seal with another one: {}",
            names(&others)
        );
    }
    let members = take_step(client, &key, KeyStep::Only).await?;
    let unsaved = seal_until_saved(client, &before, &key).await?;
    warn_of_next_start(&unsaved);
    let members = roster.complete(client, members).await?;
    report_away(client, NEED_COOKIE).await?;
    Ok(confirmed(&without(&members, KeyStep::Only, &key, Silent::Counted), members.len()))
}

fn warn_of_next_start(unsaved: &[String]) {
    if !unsaved.is_empty() {
        let unsaved = names(unsaved);
        complain(&format!(
            "these members have not saved the cookie themselves: make sure that they find it at their next start: {unsaved}"
        ));
    }
}

/// Asks all members to take a step, and returns the keys that they have then.
///
/// # Errors
/// If a member refuses it.
pub(super) async fn take_step(
    client: &Client,
    key: &str,
    step: KeyStep,
) -> anyhow::Result<Vec<MemberKeysRow>> {
    let members = client.use_key(key, step).await.map_err(wrong)?;
    expect_no_refusal(&members, key, step)?;
    Ok(members)
}

/// Fails if a member has answered and not taken the step: it refuses the key.
pub(super) fn expect_no_refusal(
    members: &[MemberKeysRow],
    key: &str,
    step: KeyStep,
) -> anyhow::Result<()> {
    let refuse = without(members, step, key, Silent::Skipped);
    if refuse.is_empty() {
        return Ok(());
    }
    bail!(
        "{key}: refused by {}: another change of keys runs, or the key was revoked there (repeat the command in 10 seconds)",
        names(&refuse)
    );
}

/// How members count that have not answered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Silent {
    /// As members that have not taken the step.
    Counted,
    /// Not at all, because they may have taken it.
    Skipped,
}

/// Returns the members that have not taken a step.
pub(super) fn without(
    members: &[MemberKeysRow],
    step: KeyStep,
    key: &str,
    silent: Silent,
) -> Vec<String> {
    let mut found = Vec::new();
    for row in members {
        let lacks_it = match &row.keys {
            Some(keys) => !step.is_taken(keys, key),
            None => silent == Silent::Counted,
        };
        if lacks_it {
            found.push(row.name.clone());
        }
    }
    found
}

/// Makes all members seal with the new key until those that had saved the old cookie have saved the new one. Before, they need
/// the old one to come back after a crash. Returns the members that have not saved it.
pub(super) async fn seal_until_saved(
    client: &Client,
    before: &[MemberKeysRow],
    new: &str,
) -> anyhow::Result<Vec<String>> {
    let mut can_save = BTreeSet::new();
    for row in before {
        if row.saved {
            can_save.insert(&row.name);
        }
    }
    let end = Instant::now() + SAVING;
    loop {
        let mut unsaved = Vec::new();
        for row in client.use_key(new, KeyStep::Seal).await? {
            if !row.saved {
                unsaved.push(row.name);
            }
        }
        let may_follow = unsaved.iter().any(|name| can_save.contains(name));
        if !may_follow || Instant::now() >= end {
            return Ok(unsaved);
        }
        sleep(PAUSE).await;
    }
}

/// Names the members that have the new cookie only in memory. The others refuse them after a restart.
pub(super) fn warn_of_unsaved(unsaved: &[String]) {
    if !unsaved.is_empty() {
        complain(&format!(
            "these members cannot save the new cookie, and need it before they start again: {}",
            names(unsaved)
        ));
    }
}

/// Names the members that are down or have left, and says what follows for them.
pub(super) async fn report_away(client: &Client, but: &str) -> anyhow::Result<()> {
    let mut away = Vec::new();
    for member in client.members().await? {
        if !member.state.is_up() {
            away.push(member.name.to_string());
        }
    }
    if !away.is_empty() {
        out(&format!("these members are down or have left, and {but}: {}\n", names(&away)))?;
    }
    Ok(())
}

/// An invalid change is a usage error.
pub(super) fn wrong(error: ClientError) -> anyhow::Error {
    match error {
        ClientError::Wrong(why) => UsageError::new(why).into(),
        error => error.into(),
    }
}

/// Returns the exit status: 1 if some members have not changed. Names them.
fn confirmed(missing: &[String], members: usize) -> ExitCode {
    if missing.is_empty() {
        return ExitCode::SUCCESS;
    }
    complain(&format!(
        "{} of {members} members have not confirmed it: {} (a member that restarted with a revoked cookie is locked out: give it the current cookie and restart it. `chisme keys` shows the keys of the members that are up)",
        missing.len(),
        names(missing)
    ));
    ExitCode::FAILURE
}

pub(super) fn warn_of_silent(members: &[MemberKeysRow]) {
    let mut silent = Vec::new();
    for row in members {
        if row.keys.is_none() {
            silent.push(row.name.clone());
        }
    }
    if !silent.is_empty() {
        complain(&format!("{} members did not answer: {}", silent.len(), names(&silent)));
    }
}

pub(super) fn names(names: &[String]) -> String {
    let more = names.len().saturating_sub(MAX_NAMES);
    let shown = names[..names.len() - more].join(" ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}

/// Describes a key of the agent: the origin of its cookie, its use, and when it last opened a datagram.
pub(crate) fn describe(key: &KeyRow) -> String {
    let KeyRow { key: id, cookie, .. } = key;
    let what = match (key.seals, key.encrypts) {
        (true, true) => "encrypts and opens datagrams".to_owned(),
        (true, false) => "seals datagrams without encryption, and opens them".to_owned(),
        (false, _) => format!("opens datagrams until `chisme keys revoke {id}`"),
    };
    let used = match &key.last_used {
        Some(at) => format!("it last opened one at {at}"),
        None => "it has opened none yet".to_owned(),
    };
    format!("{id} ({cookie}) {what}; {used}")
}

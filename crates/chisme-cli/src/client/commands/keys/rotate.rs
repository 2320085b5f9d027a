//! `chisme keys rotate`: zero-downtime key rotation across the cluster.
//!
//! All members first accept the new key, then send with it, then reject all other keys. Each step
//! waits for the previous step so that members can authenticate each other throughout.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use chisme::internal::KeyRole;
use chisme_terminal::{UsageError, complain, out};
use tokio::time::{Instant, sleep, timeout_at};

use super::roster::{MISSING_ADVICE, Roster};
use super::steps::{
    OnUnresponsive, RETRY_INTERVAL, expect_no_refusal, pending_members, seal_until_saved, take_step,
};
use super::warnings::{NEED_COOKIE, report_absent_members, warn_of_unresponsive, warn_of_unsaved};
use crate::api::cookie_text::CookieText;
use crate::api::keys::{KeyStep, MemberKeysRow};
use crate::api::member_names::names;
use crate::api::status::KeyRow;
use crate::client::connection::{Client, MAX_WAIT_TIMEOUT, usage_error};
use crate::config::cookie::read::new_from;

/// The advice shown when members are missing after the cluster has switched to the new key.
const LOCKED_OUT_ADVICE: &str = "the other members use the new cookie now, so a member that starts with the old one is locked out. Give each missing member the new cookie, from --cookie-file or from the cookie file of this agent, and restart it. Then run `chisme keys revoke --others --cookie-file FILE` with the new cookie";

/// The advice shown when members cannot save a generated cookie.
const OWN_COOKIE_ADVICE: &str = "run `chisme cookie --output new-cookie` and `chisme keys rotate --cookie-file new-cookie`, and give these members that cookie before they restart";

/// A key rotation in progress.
struct Rotation {
    client: Client,
    /// The ID of the new key.
    key: String,
    /// How long each step may take.
    timeout: Duration,
    /// Whether to continue with the next step if some members do not confirm in time.
    without_missing: bool,
    /// The members that must confirm each step.
    roster: Roster,
}

/// Runs `chisme keys rotate`.
pub(crate) async fn rotate(
    client: Client,
    file: Option<&Path>,
    timeout: Duration,
    without_missing: bool,
) -> anyhow::Result<ExitCode> {
    let cookie = match file {
        Some(file) => Some(read_cookie(file)?),
        None => None,
    };
    let roster = Roster::read(&client, without_missing).await?;
    let before = client.keys().await?;
    let status = client.status().await?;
    if file.is_none() {
        expect_all_can_save(&before).context("nothing was changed")?;
    }
    warn_of_unresponsive(&before);
    if let Some(key) = interrupted_switch(&status.keys, &before) {
        complain(&format!("{key}: completing the switch of an interrupted rotation first"));
        take_step(&client, key, KeyStep::Seal).await?;
    }

    let added = client.add_key(cookie).await.map_err(usage_error)?;
    let timeout = timeout.min(MAX_WAIT_TIMEOUT);
    let key = added.key;
    let mut rotation = Rotation { client, key, timeout, without_missing, roster };
    expect_no_refusal(&added.members, &rotation.key, KeyStep::Accept)?;
    let members =
        rotation.until_taken(KeyStep::Accept).await.context("the old key stays in use")?;
    if file.is_none() {
        // A member may have joined or come back since the first check.
        expect_all_can_save(&members).context("the old key stays in use")?;
    }
    rotation.until_taken(KeyStep::Seal).await?;
    let mut unsaved = seal_until_saved(&rotation.client, &members, &rotation.key).await?;
    unsaved.retain(|name| !rotation.roster.is_skipped(name));
    if file.is_none() && !unsaved.is_empty() {
        let unsaved = names(&unsaved);
        complain(&format!("these members have failed to save the new cookie: {unsaved}"));
        let back = rotation.go_back(&members, &status.name).await;
        back.with_context(|| format!("cannot go back to the old key ({OWN_COOKIE_ADVICE})"))?;
        bail!(
            "all members use the old cookie again: remove the cause that the log of {unsaved} names, and retry"
        );
    }
    rotation.until_taken(KeyStep::Only).await?;
    warn_of_unsaved(&unsaved);
    report_absent_members(&rotation.client, NEED_COOKIE).await?;
    Ok(ExitCode::SUCCESS)
}

/// Fails if a member that has answered could not save a generated cookie, which the operator does
/// not have either.
fn expect_all_can_save(members: &[MemberKeysRow]) -> anyhow::Result<()> {
    let mut unable = Vec::new();
    for member in members {
        if member.keys.is_some() && !member.saved {
            unable.push(member.name.clone());
        }
    }
    if unable.is_empty() {
        return Ok(());
    }
    bail!(
        "these members cannot save a new cookie, and would be locked out after a restart: {} ({OWN_COOKIE_ADVICE})",
        names(&unable)
    );
}

/// Returns the new key of an interrupted rotation, if other members switched to that key but this
/// agent did not. Those members have retired this agent's current key, so they would refuse any key
/// change sent with it.
fn interrupted_switch<'a>(own_keys: &'a [KeyRow], members: &[MemberKeysRow]) -> Option<&'a str> {
    for own in own_keys.iter().filter(|own| own.role == KeyRole::Next.as_str()) {
        let mut reports = members.iter().filter_map(|member| member.keys.as_ref());
        if reports.any(|keys| KeyStep::Seal.is_taken(keys, &own.key)) {
            return Some(&own.key);
        }
    }
    None
}

/// Reads the new cookie and warns if it is weak. Members only receive a derived key, so they
/// cannot check the cookie's strength themselves.
fn read_cookie(file: &Path) -> Result<CookieText, UsageError> {
    let found = new_from(file)?;
    for warning in found.warnings() {
        complain(&format!("warning: {warning}"));
    }
    Ok(CookieText(String::from_utf8_lossy(found.cookie.expose_secret()).into_owned()))
}

impl Rotation {
    /// Retries a step until all members have confirmed it or the timeout expires. Returns the
    /// members' last reports.
    async fn until_taken(&mut self, step: KeyStep) -> anyhow::Result<Vec<MemberKeysRow>> {
        let what = match step {
            KeyStep::Accept => "accept the new key",
            KeyStep::Seal => "send with the new key",
            KeyStep::Only => "reject all other keys",
        };
        let end = Instant::now() + self.timeout;
        let mut members = self.send_step(step).await?;
        let mut printed = String::new();
        loop {
            let missing = pending_members(&members, step, &self.key, OnUnresponsive::Counted);
            let all = members.len();
            if missing.is_empty() {
                out(&format!("{}: all {all} members {what}\n", self.key))?;
                return Ok(members);
            }
            let done = all - missing.len();
            let listed = names(&missing);
            let state = format!("{}: {done} of {all} members {what}; missing: {listed}", self.key);
            if Instant::now() >= end {
                if self.without_missing {
                    complain(&format!("{state} (continuing without them)"));
                    self.roster.skip(missing);
                    return Ok(members);
                }
                let advice =
                    if step == KeyStep::Accept { MISSING_ADVICE } else { LOCKED_OUT_ADVICE };
                bail!("{state} ({advice})");
            }
            if printed != state {
                complain(&state);
                printed = state;
            }
            sleep(RETRY_INTERVAL).await;
            // Enforce the deadline here because the agent may wait longer for unresponsive members.
            if let Ok(answer) = timeout_at(end, self.send_step(step)).await {
                members = answer?;
            }
        }
    }

    /// Undoes the switch, so that no member depends on a cookie that it has only in memory.
    /// `before` has the members' reports from before the switch.
    async fn go_back(&self, before: &[MemberKeysRow], own: &str) -> anyhow::Result<()> {
        let own = before.iter().find(|member| member.name == own);
        let old = own.and_then(|own| own.keys.as_ref()?.first()).context("it is unknown")?;
        take_step(&self.client, old, KeyStep::Seal).await?;
        seal_until_saved(&self.client, before, old).await?;
        self.client.revoke_key(&self.key).await?;
        Ok(())
    }

    /// Sends a step to all members and returns the keys of every expected member.
    async fn send_step(&mut self, step: KeyStep) -> anyhow::Result<Vec<MemberKeysRow>> {
        let members = take_step(&self.client, &self.key, step).await?;
        Ok(self.roster.complete(&self.client, members).await?)
    }
}

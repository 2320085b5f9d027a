//! `chisme keys revoke`: makes all members reject a key, or all keys but one.

use std::process::ExitCode;

use anyhow::{Context, bail};
use chisme::keys::KeyId;
use chisme_terminal::complain;

use super::roster::Roster;
use super::steps::{OnUnresponsive, seal_until_saved, take_step, without};
use super::warnings::{NEED_COOKIE, names, report_away};
use crate::api::keys::KeyStep;
use crate::client::connection::Client;
use crate::client::exit_status::usage_error;

/// `chisme keys revoke`
pub(crate) async fn revoke(
    client: &Client,
    key: KeyId,
    without_missing: bool,
) -> anyhow::Result<ExitCode> {
    let key = key.to_string();
    let mut roster = Roster::read(client, without_missing).await?;
    roster.expect_all_up(client).await?;
    let members = client.revoke_key(&key).await.map_err(usage_error)?;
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
    let others = without(&before, KeyStep::Seal, &key, OnUnresponsive::Skipped);
    if !others.is_empty() {
        // To send them the key would tell it to everybody who has theirs.
        bail!(
            "{key} is this agent's key, but these members still send with a different key: {}",
            names(&others)
        );
    }
    let members = take_step(client, &key, KeyStep::Only).await?;
    let unsaved = seal_until_saved(client, &before, &key).await?;
    warn_of_next_start(&unsaved);
    let members = roster.complete(client, members).await?;
    report_away(client, NEED_COOKIE).await?;
    Ok(confirmed(&without(&members, KeyStep::Only, &key, OnUnresponsive::Counted), members.len()))
}

fn warn_of_next_start(unsaved: &[String]) {
    if !unsaved.is_empty() {
        let unsaved = names(unsaved);
        complain(&format!(
            "these members have not saved the cookie themselves; provide it before they restart: {unsaved}"
        ));
    }
}

/// Returns the exit status: 1 if some members have not changed. Names them.
fn confirmed(missing: &[String], members: usize) -> ExitCode {
    if missing.is_empty() {
        return ExitCode::SUCCESS;
    }
    complain(&format!(
        "{} of {members} members have not confirmed the revocation: {} (a member that restarted with a revoked cookie is locked out: give it the current cookie and restart it. `chisme keys` shows the keys of the members that are up)",
        missing.len(),
        names(missing)
    ));
    ExitCode::FAILURE
}

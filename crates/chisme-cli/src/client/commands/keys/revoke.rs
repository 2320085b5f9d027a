//! `chisme keys revoke`: makes all members reject a key, or all keys but one.

use std::path::Path;
use std::process::ExitCode;

use anyhow::bail;
use chisme::internal::{ClusterName, key_id};
use chisme::keyring::KeyId;
use chisme_terminal::{complain, out};

use super::roster::Roster;
use super::steps::{OnUnresponsive, pending_members, seal_until_saved, take_step};
use super::warnings::{NEED_COOKIE, report_absent_members};
use crate::api::keys::KeyStep;
use crate::api::member_names::names;
use crate::client::connection::{Client, usage_error};
use crate::config::cookie::read::new_from;

/// Runs `chisme keys revoke`.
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
    report_absent_members(client, "still use the keys that they had").await?;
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

/// Runs `chisme keys revoke --others`.
///
/// The operator must supply the cookie to keep, because an attacker may have installed the cookie
/// that is currently in use.
pub(crate) async fn revoke_others(
    client: &Client,
    keep: &Path,
    without_missing: bool,
) -> anyhow::Result<ExitCode> {
    let kept = new_from(keep)?;
    let cluster = ClusterName::parse(&client.status().await?.cluster)?;
    let key = key_id(&kept.cookie, &cluster).to_string();
    let mut roster = Roster::read(client, without_missing).await?;
    roster.expect_all_up(client).await?;
    let before = client.keys().await?;
    let others = pending_members(&before, KeyStep::Seal, &key, OnUnresponsive::Skipped);
    if !others.is_empty() {
        // Don't send the key to these members. Their current key may have leaked, and anyone who
        // has it could read the new key.
        bail!(
            "the {} has key {key}, but these members still send with a different key: {} (nothing was revoked. If all their cookie files have that cookie, retry in a few seconds. Otherwise, or if that does not help, give them the cookie and restart them)",
            kept.origin,
            names(&others)
        );
    }
    let members = take_step(client, &key, KeyStep::Only).await?;
    let unsaved = seal_until_saved(client, &before, &key).await?;
    warn_of_next_start(&unsaved);
    let members = roster.complete(client, members).await?;
    report_absent_members(client, NEED_COOKIE).await?;
    let missing = pending_members(&members, KeyStep::Only, &key, OnUnresponsive::Counted);
    if missing.is_empty() {
        // Print the member count for the operator to verify, because an attacker can hide a
        // compromised member.
        out(&format!("{key}: all {} members reject all other keys\n", members.len()))?;
    }
    Ok(confirmed(&missing, members.len()))
}

fn warn_of_next_start(unsaved: &[String]) {
    if !unsaved.is_empty() {
        let unsaved = names(unsaved);
        complain(&format!(
            "these members have not saved the cookie themselves; provide it before they restart: {unsaved}"
        ));
    }
}

/// Reports any members that did not confirm the revocation. Returns the exit status.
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

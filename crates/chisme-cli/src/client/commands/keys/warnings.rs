//! Warns the operator about members that missed a key change.

use chisme_terminal::{complain, out};

use crate::api::keys::MemberKeysRow;
use crate::api::member_names::names;
use crate::client::connection::Client;

/// The `consequence` to pass to [`report_absent_members`] once all old keys have been revoked.
pub(super) const NEED_COOKIE: &str = "need the new cookie to rejoin";

/// Warns about members that hold the new cookie only in memory and would be locked out after a
/// restart.
pub(super) fn warn_of_unsaved(unsaved: &[String]) {
    if !unsaved.is_empty() {
        complain(&format!(
            "these members cannot save the new cookie, and need it before they restart: {}",
            names(unsaved)
        ));
    }
}

/// Lists the members that are down or have left. `consequence` says what this means for those
/// members.
pub(super) async fn report_absent_members(
    client: &Client,
    consequence: &str,
) -> anyhow::Result<()> {
    let mut away = Vec::new();
    for member in client.members().await? {
        if !member.state.is_up() {
            away.push(member.name);
        }
    }
    if !away.is_empty() {
        out(&format!(
            "these members are down or have left, and {consequence}: {}\n",
            names(&away)
        ))?;
    }
    Ok(())
}

pub(super) fn warn_of_unresponsive(members: &[MemberKeysRow]) {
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

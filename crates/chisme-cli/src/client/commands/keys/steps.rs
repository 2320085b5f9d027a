//! Sends one step of a key change to all members, and finds the members that have not applied it.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use tokio::time::{Instant, sleep};

use super::warnings::names;
use crate::api::keys::{KeyStep, MemberKeysRow};
use crate::client::connection::Client;
use crate::client::exit_status::usage_error;

/// The pause before members are asked again.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// How long members may take to save a new cookie.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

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

/// Asks all members to take a step, and returns the keys that they have then.
///
/// # Errors
/// If a member refuses it.
pub(super) async fn take_step(
    client: &Client,
    key: &str,
    step: KeyStep,
) -> anyhow::Result<Vec<MemberKeysRow>> {
    let members = client.use_key(key, step).await.map_err(usage_error)?;
    expect_no_refusal(&members, key, step)?;
    Ok(members)
}

/// Fails if a member has answered and not taken the step: it refuses the key.
pub(super) fn expect_no_refusal(
    members: &[MemberKeysRow],
    key: &str,
    step: KeyStep,
) -> anyhow::Result<()> {
    let refuse = without(members, step, key, OnUnresponsive::Skipped);
    if refuse.is_empty() {
        return Ok(());
    }
    bail!(
        "{key}: refused by {}: another key change is in progress, the key was revoked there, or they have retired this agent's key (retry in 10 seconds. If `chisme keys` shows that members send with different keys, first give them all the same cookie file)",
        names(&refuse)
    );
}

/// How members count that have not answered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnUnresponsive {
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
    silent: OnUnresponsive,
) -> Vec<String> {
    let mut found = Vec::new();
    for row in members {
        let lacks_it = match &row.keys {
            Some(keys) => !step.is_taken(keys, key),
            None => silent == OnUnresponsive::Counted,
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
    let end = Instant::now() + SAVE_TIMEOUT;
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
        sleep(RETRY_INTERVAL).await;
    }
}

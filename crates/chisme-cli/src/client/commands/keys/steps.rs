//! Sends one step of a key change to all members and finds the members that have not applied it.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use tokio::time::{Instant, sleep};

use crate::api::keys::{KeyStep, MemberKeysRow};
use crate::api::member_names::names;
use crate::client::connection::{Client, usage_error};

/// The delay before a step is retried.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// How long members may take to save a new cookie.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

impl KeyStep {
    /// Returns whether a member that reports `keys` has applied this step for `key`.
    pub(super) fn is_taken(self, keys: &[String], key: &str) -> bool {
        match self {
            Self::Accept => keys.iter().any(|known| known == key),
            // Members list their primary key first.
            Self::Seal => matches!(keys, [first, ..] if first == key),
            Self::Only => keys == [key],
        }
    }
}

/// Sends a step to all members and returns their resulting keys.
///
/// # Errors
/// Fails if the request fails or any member refuses the step.
pub(super) async fn take_step(
    client: &Client,
    key: &str,
    step: KeyStep,
) -> anyhow::Result<Vec<MemberKeysRow>> {
    let members = client.use_key(key, step).await.map_err(usage_error)?;
    expect_no_refusal(&members, key, step)?;
    Ok(members)
}

/// Fails if any member responded without applying the step, which means that it refused the key.
pub(super) fn expect_no_refusal(
    members: &[MemberKeysRow],
    key: &str,
    step: KeyStep,
) -> anyhow::Result<()> {
    let refuse = pending_members(members, step, key, OnUnresponsive::Skipped);
    if refuse.is_empty() {
        return Ok(());
    }
    bail!(
        "{key}: refused by {}: another key change is in progress, the key was revoked there, or they have retired this agent's key (retry in 10 seconds. If `chisme keys` shows that members send with different keys, first give them all the same cookie file)",
        names(&refuse)
    );
}

/// How to treat members that did not respond.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnUnresponsive {
    /// Count unresponsive members as not having applied the step.
    Counted,
    /// Ignore unresponsive members because they may have applied the step.
    Skipped,
}

/// Returns the names of the members that have not applied `step`.
pub(super) fn pending_members(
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

/// Repeats the `Seal` step until the members have saved the new cookie or [`SAVE_TIMEOUT`] expires.
/// Waits only for members that had saved the old cookie, since they would revert to it after a
/// crash.
///
/// Returns the members that have not saved the new cookie.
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

//! The members that must confirm a key change before a command reports success.
//!
//! The agent sends a key change only to live members. A member that is restarting or partitioned
//! would be locked out if the change went ahead without it.

use std::collections::BTreeSet;
use std::time::SystemTime;

use anyhow::bail;
use chisme::MemberState;

use crate::api::json::Member;
use crate::api::keys::{MemberKeysRow, RESTART_TIME};
use crate::api::member_names::names;
use crate::client::commands::members::agent_time;
use crate::client::connection::{Client, ClientError};

/// The advice shown when members are missing and no key has been replaced yet.
pub(super) const MISSING_ADVICE: &str = "bring them back and retry. If down members are gone for good, run `chisme forget NAME`, or `chisme forget --down-for 10m` for all that have been down that long. If a member has left, wait a minute. Or add --without-missing; the missing members then need the new cookie to rejoin";

/// Tracks the expected members during one command.
pub(super) struct Roster {
    /// When the command started, by the agent's clock.
    started: SystemTime,
    /// The expected members, accumulated over the whole command because the agent loses its member
    /// list if it restarts.
    expected: BTreeSet<String>,
    /// The members that `--without-missing` skips.
    skipped: BTreeSet<String>,
}

impl Roster {
    /// Builds the initial roster. With `without_missing`, members that are not up are skipped.
    ///
    /// # Errors
    /// Fails if the agent has not joined its cluster, because the command would then change only
    /// this agent's keys. `without_missing` disables this check.
    pub(super) async fn read(client: &Client, without_missing: bool) -> anyhow::Result<Self> {
        let status = client.status().await?;
        let mut roster = Self {
            started: agent_time(client, status.uptime_s).await?,
            expected: BTreeSet::new(),
            skipped: BTreeSet::new(),
        };
        let absent = roster.refresh(client).await?;
        if without_missing {
            roster.skip(absent);
            return Ok(roster);
        }
        let has_silent_seed =
            status.findings().any(|one| one.is_unanswered() || one.result == "pending");
        if has_silent_seed && roster.expected.len() == 1 {
            bail!(
                "{} is alone and no seed answers, so only its own keys would change (wait until it has joined, or add --without-missing)",
                status.name
            );
        }
        Ok(roster)
    }

    /// Allows the command to proceed without the given members.
    pub(super) fn skip(&mut self, names: Vec<String>) {
        self.skipped.extend(names);
    }

    pub(super) fn is_skipped(&self, name: &str) -> bool {
        self.skipped.contains(name)
    }

    /// Fails if an expected member is not up, because that member may still be using a key that is
    /// about to be revoked.
    pub(super) async fn expect_all_up(&mut self, client: &Client) -> anyhow::Result<()> {
        let absent = self.refresh(client).await?;
        if absent.is_empty() {
            return Ok(());
        }
        bail!(
            "these members are down or have just left, and may only be partitioned or restarting: {} ({MISSING_ADVICE})",
            names(&absent)
        );
    }

    /// Adds a placeholder row for each expected member that is missing from `rows`.
    pub(super) async fn complete(
        &mut self,
        client: &Client,
        mut rows: Vec<MemberKeysRow>,
    ) -> Result<Vec<MemberKeysRow>, ClientError> {
        self.refresh(client).await?;
        let mut unasked = &self.expected - &self.skipped;
        for row in &rows {
            unasked.remove(&row.name);
            self.expected.insert(row.name.clone());
        }
        for name in unasked {
            rows.push(MemberKeysRow { name, keys: None, saved: false });
        }
        Ok(rows)
    }

    /// Updates the roster from the agent's member list. Returns the expected members that are
    /// neither up nor skipped.
    async fn refresh(&mut self, client: &Client) -> Result<Vec<String>, ClientError> {
        let mut absent = Vec::new();
        for member in client.members().await? {
            let name = member.name.clone();
            if !self.is_expected(&member) {
                self.expected.remove(&name);
                continue;
            }
            if !member.state.is_up() && !self.skipped.contains(&name) {
                absent.push(name.clone());
            }
            self.expected.insert(name);
        }
        Ok(absent)
    }

    fn is_expected(&self, member: &Member) -> bool {
        if member.state != MemberState::Left {
            return true;
        }
        !member.forgotten && member.since >= self.started - RESTART_TIME
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chisme::test_util::MemberFixture;

    use super::*;

    #[test]
    fn member_that_left_long_ago_is_not_expected() {
        let started = SystemTime::UNIX_EPOCH + Duration::from_secs(65);
        let roster = Roster { started, expected: BTreeSet::new(), skipped: BTreeSet::new() };
        for (state, since_millis, is_expected) in [
            (MemberState::Left, 4_000, false),
            (MemberState::Left, 6_000, true),
            (MemberState::Down, 4_000, true),
        ] {
            let mut member = Member::from(chisme::Member::started("n2@host", since_millis));
            member.state = state;
            assert_eq!(roster.is_expected(&member), is_expected, "{state} at {since_millis} ms");
        }
    }
}

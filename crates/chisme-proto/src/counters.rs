//! Per-node counters, exported as metrics.

use crate::types::numbered;

numbered! {
    /// Why a datagram was dropped.
    #[non_exhaustive]
    pub enum Rejection {
        /// Sealed with a key that this node does not have, because the sender uses a different
        /// cookie or cluster name.
        UnknownKey = 0 "unknown_key",
        /// The authentication tag does not match, so the datagram is corrupt or forged.
        BadTag = 1 "bad_tag",
        /// A duplicate, too old, or from an outdated session.
        Replayed = 2 "replayed",
        /// Uses a protocol version that this node does not support.
        WrongVersion = 3 "wrong_version",
        /// Too short, or not valid for its kind.
        Malformed = 4 "malformed",
        /// Addressed to another process, or sent by this node itself.
        NotForUs = 5 "not_for_us",
        /// Longer than the maximum datagram size.
        TooLarge = 6 "too_large",
        /// Authentic, but exceeds one of this node's limits.
        OverLimit = 7 "over_limit",
        /// Comes from an address outside the allowed networks, or advertises such an address.
        NotAllowed = 8 "not_allowed",
        /// A key change sealed with a retired or configured key. Such keys are accepted for gossip
        /// but cannot authorize key changes.
        KeyChangeRefused = 9 "key_change_refused",
    }
}

macro_rules! counters {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// Monotonic counters since the start of the node.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Counters {
            $($(#[doc = $doc])+ pub $name: u64,)+
            rejected: [u64; Rejection::ALL.len()],
        }

        impl Counters {
            /// Returns every counter with its stable name. Rejections are `rejected_<reason>`.
            pub fn iter(&self) -> impl Iterator<Item = (String, u64)> + '_ {
                let mut all = vec![$((stringify!($name).to_owned(), self.$name)),+];
                for (reason, count) in self.rejections() {
                    all.push((format!("rejected_{reason}"), count));
                }
                all.into_iter()
            }
        }
    };
}

counters! {
    /// Datagrams passed to the driver for sending.
    datagrams_sent,
    /// Bytes of UDP payload passed to the driver for sending.
    bytes_sent,
    /// Datagrams received, including rejected ones.
    datagrams_received,
    /// Bytes of UDP payload received, including rejected datagrams.
    bytes_received,
    /// Datagrams that were authenticated and understood.
    datagrams_accepted,
    /// Datagrams of a kind that this version does not know.
    unknown_kinds,
    /// Sections of a kind that this version does not know.
    unknown_sections,
    /// Periodic probes that this node has started.
    probes_sent,
    /// Probes other than the periodic ones. Most are retransmissions to members that had not
    /// answered.
    probes_repeated,
    /// TCP probes of a silent member's host, including those sent for other members.
    host_probes_sent,
    /// Probes that a member did not answer, either directly or through a relay.
    probes_failed,
    /// Attempts to open a lifeline, including those that failed.
    lifelines_opened,
    /// Lifelines that closed, or could not be opened.
    lifelines_ended,
    /// Probes that a member's host refused because no process was listening on the port.
    pings_refused,
    /// Members that this node declared down because their processes had exited.
    crashes_found,
    /// Times that a member became suspect.
    suspicions,
    /// Times that this node refuted a report that it was suspect or down.
    refutations,
    /// Attempts to reach a member that is down.
    heal_attempts,
    /// Replies to a Hello that were not sent because of a rate limit.
    answers_limited,
    /// Times that this node refused a peer or was refused by one.
    refusals,
    /// Updates from peers that did not change the member table.
    updates_withheld,
    /// Newcomers that were refused because of `max_members`, and reported members that were ignored
    /// because the member table was full.
    members_turned_away,
    /// Members that came up after `max_members` was reached, because another member admitted them.
    members_over_limit,
    /// Reports of unknown members that were ignored because the member table already held too many
    /// members that this node had only heard about from peers.
    reports_limited,
    /// Tombstones that were discarded because they had expired or there were too many of them.
    tombstones_forgotten,
    /// Times that the node detected that its process had been paused for more than half a second.
    freezes,
    /// Errors reported by foca, the SWIM library. Each one indicates a bug.
    swim_errors,
    /// Anti-entropy rounds that this node started with a random member.
    sync_rounds,
    /// Times that this node sent its bucket digests to another member.
    sync_comparisons,
    /// Pages of the member list that this node sent during anti-entropy.
    sync_pages_sent,
    /// Bucket digests and anti-entropy pages that were not sent because of a rate limit.
    sync_limited,
    /// Times that this node published a new version of its record.
    records_published,
    /// Times that a member's record was refused or dropped, because the records of all members took
    /// too much memory.
    records_over_limit,
    /// Members that were reported without their record because it did not arrive in time.
    records_timed_out,
    /// Records and messages that were dropped because they were malformed or did not come from a
    /// member.
    transfers_refused,
    /// Datagrams suppressed by the rate limits on requesting and serving records and messages.
    transfers_limited,
    /// Fetches of records and messages that were abandoned, or were never started because too many
    /// fetches were pending.
    fetches_dropped,
    /// Fragments and checkpoints that were not broadcast because the queue was full. Members
    /// request them later.
    broadcasts_dropped,
    /// Messages that this node has published.
    messages_published,
    /// Messages received from other members, each counted once.
    messages_received,
    /// Times that subscribers were notified that messages may be missing.
    messages_missed,
    /// Outputs dropped because the driver did not drain them.
    outputs_dropped,
}

impl Counters {
    /// Returns how many datagrams were rejected for `reason`.
    pub const fn rejected(&self, reason: Rejection) -> u64 {
        self.rejected[reason as usize]
    }

    /// Returns all reasons with their counts.
    pub fn rejections(&self) -> impl Iterator<Item = (Rejection, u64)> + '_ {
        Rejection::ALL.iter().map(|&reason| (reason, self.rejected(reason)))
    }

    pub(crate) const fn reject(&mut self, reason: Rejection) {
        self.rejected[reason as usize] += 1;
    }
}

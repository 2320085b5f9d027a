//! Per-node counters, exported as metrics.

use crate::types::numbered;

numbered! {
    /// Why a datagram was dropped.
    #[non_exhaustive]
    pub enum Rejection {
        /// Sealed with a key that this node does not have: another cookie or another cluster.
        UnknownKey = 0 "unknown_key",
        /// The tag does not match: damaged or forged.
        BadTag = 1 "bad_tag",
        /// A duplicate, too old, or from an outdated session.
        Replayed = 2 "replayed",
        /// A protocol version that this node does not speak.
        WrongVersion = 3 "wrong_version",
        /// Too short, or not valid for its kind.
        Malformed = 4 "malformed",
        /// Addressed to another process, or sent by this node itself.
        NotForUs = 5 "not_for_us",
        /// Longer than the maximum datagram size.
        TooLarge = 6 "too_large",
        /// Authentic, but above a limit of this node.
        OverLimit = 7 "over_limit",
        /// Sent from, or advertising, an address outside the allowed networks.
        NotAllowed = 8 "not_allowed",
        /// Authentic, but not encrypted, and this node requires encryption.
        Unencrypted = 9 "unencrypted",
        /// A key change that was sealed with a retired or configured key, which can only gossip.
        KeyChangeRefused = 10 "key_change_refused",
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
    /// Datagrams that were accepted without encryption.
    unencrypted,
    /// Datagrams of a kind that this version does not know.
    unknown_kinds,
    /// Sections of a kind that this version does not know.
    unknown_sections,
    /// Periodic probes that this node has started.
    probes_sent,
    /// All other probes, most of them retransmissions to members that had not answered.
    probes_repeated,
    /// Probes that a member did not answer, either directly or through a relay.
    probes_failed,
    /// Lifelines that this node has opened.
    lifelines_opened,
    /// Lifelines that closed, or could not be opened.
    lifelines_ended,
    /// Probes that the host of a member refused because no process listens there.
    pings_refused,
    /// Members that this node declared down because their processes had exited.
    crashes_found,
    /// Times that a member became suspect.
    suspicions,
    /// Times that this node refuted a report that it was suspect or down.
    refutations,
    /// Attempts to reach a member that is down.
    heal_attempts,
    /// Answers to a Hello that a rate limit suppressed.
    answers_limited,
    /// Nodes that were refused.
    refusals,
    /// Updates from peers that did not change the member table.
    updates_withheld,
    /// Newcomers that were refused because of `max_members`, and reported members that were ignored
    /// because the member table was full.
    members_turned_away,
    /// Members that came up after `max_members` was reached, because another member admitted them.
    members_over_limit,
    /// Reports of unknown members that were ignored because too many members were known only from
    /// reports.
    reports_limited,
    /// Tombstones forgotten after a long time, or because there were too many.
    tombstones_forgotten,
    /// Times that the node detected that its process had been paused for more than half a second.
    freezes,
    /// Errors that foca reported; each is a bug.
    swim_errors,
    /// Anti-entropy rounds that this node started with a random member.
    sync_rounds,
    /// Times that this node sent its bucket digests to another member.
    sync_comparisons,
    /// Pages of members sent.
    sync_pages_sent,
    /// Bucket digests and pages that a rate limit suppressed.
    sync_limited,
    /// Versions of its record that this node published.
    records_published,
    /// Times that a member's record was refused or dropped, because the records of all members took
    /// too much memory.
    records_over_limit,
    /// Members that were reported without their record because it did not arrive in time.
    records_timed_out,
    /// Records and messages that were dropped: malformed, or not from a member.
    transfers_refused,
    /// Datagrams with requests for records and messages, or with answers, that a rate limit
    /// suppressed.
    transfers_limited,
    /// Requests for records and messages that were abandoned, or not sent because too many were
    /// pending.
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

//! Warns when a node cannot join: no seed answers, or the seeds resolve only to the node itself.
//!
//! A wrong cookie, a wrong cluster name and a closed port all result in silence. Without these
//! warnings, an operator would see no sign of the mistake.

use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::NotReady;
use tokio::time::Instant;

use crate::seed::SeedAddresses;

/// The time until the first warning.
const FIRST_WARNING_DELAY: Duration = Duration::from_secs(10);
/// The time until the first warning if the seeds resolve only to this node. This is longer than the
/// usual delay because the node may simply be the first to start.
const FIRST_WARNING_DELAY_ALONE: Duration = Duration::from_secs(30);
/// The time between later warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// How long a seed counts as responsive after its last answer. By default, a node without peers
/// dials its seeds at least every 15 s.
const ANSWER_TTL: Duration = Duration::from_secs(40);

/// Schedules the warnings about unresponsive seeds.
#[derive(Debug, Default)]
pub(crate) struct SeedWarnings {
    /// When to warn that no seed answers. `None` while the node has peers, or has no seeds to dial.
    due: Option<Instant>,
    /// When to warn that the seeds resolve only to this node.
    own_due: Option<Instant>,
    /// When a seed last answered.
    answered: Option<Instant>,
}

impl SeedWarnings {
    /// Returns the deadline for the next call to [`check`](Self::check).
    pub(crate) fn due(&self) -> Option<Instant> {
        self.due.or(self.own_due)
    }

    /// Records that a seed has answered. The seed may still reject this node, which is reported
    /// separately.
    pub(crate) fn seed_answered(&mut self) {
        let now = Instant::now();
        self.answered = Some(now);
        self.due = self.due.map(|due| due.max(now + ANSWER_TTL));
    }

    /// Returns whether a seed has answered recently.
    pub(crate) fn seed_answers(&self) -> bool {
        self.answered.is_some_and(|at| at.elapsed() < ANSWER_TTL)
    }

    /// Logs a warning if one is due. `addresses` lazily supplies the resolved seed addresses.
    pub(crate) fn check(
        &mut self,
        is_alone: bool,
        not_ready: Option<NotReady>,
        addresses: impl Fn() -> SeedAddresses,
    ) {
        if !is_alone {
            self.due = None;
            self.own_due = None;
            return;
        }
        let now = Instant::now();
        if self.due.is_some_and(|due| now < due) {
            return;
        }
        let SeedAddresses { others, own, full_names } = addresses();
        if others.is_empty() {
            self.due = None;
            self.check_own(&own, &full_names);
            return;
        }
        if self.due.is_none() {
            self.due = Some(now + FIRST_WARNING_DELAY);
            return;
        }
        report(others.len(), &full_names, not_ready);
        self.due = Some(now + WARNING_INTERVAL);
    }

    /// Warns that the seeds resolve only to this node's `own` addresses, if that warning is due.
    fn check_own(&mut self, own: &[SocketAddr], full_names: &[String]) {
        if own.is_empty() {
            self.own_due = None;
            return;
        }
        let now = Instant::now();
        let due = *self.own_due.get_or_insert(now + FIRST_WARNING_DELAY_ALONE);
        if now < due {
            return;
        }
        tracing::warn!(
            target: "chisme::seed", addresses = ?own, ?full_names,
            "the seeds resolve only to this node: no other node is running yet, or the other nodes \
             are missing from DNS and /etc/hosts"
        );
        self.own_due = Some(now + WARNING_INTERVAL);
    }
}

/// Warns that no seed answers. `addresses` is the number of seed addresses.
fn report(addresses: usize, full_names: &[String], not_ready: Option<NotReady>) {
    if let Some(NotReady::SeedIgnoresNode(seed)) = not_ready {
        return tracing::warn!(
            target: "chisme::seed", addresses, %seed, ?full_names,
            "no seed answers as a ready node, but this seed accepts TCP: different cookie or cluster name, the \
             seed requires encryption, or its port is open for TCP only. Compare these settings \
             and allow UDP; for a container, publish both: -p 4747:4747/udp -p 4747:4747"
        );
    }
    tracing::warn!(
        target: "chisme::seed", addresses, ?full_names,
        "no seed answers: different cookie or cluster name, blocked UDP port, or no node is \
         running there yet. Check the seed addresses, both nodes' settings and the firewall"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn others() -> SeedAddresses {
        SeedAddresses { others: vec![([127, 0, 0, 1], 1).into()], ..SeedAddresses::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn lone_node_warns_after_ten_seconds() {
        let mut warnings = SeedWarnings::default();
        warnings.check(true, None, SeedAddresses::default);
        assert_eq!(warnings.due(), None, "there are no seed addresses");
        warnings.check(true, None, others);
        assert_eq!(warnings.due(), Some(Instant::now() + FIRST_WARNING_DELAY));
        tokio::time::advance(FIRST_WARNING_DELAY).await;
        warnings.check(true, None, others);
        assert_eq!(warnings.due(), Some(Instant::now() + WARNING_INTERVAL));
        warnings.check(false, None, others);
        assert_eq!(warnings.due(), None, "the node has a member");
    }

    #[tokio::test(start_paused = true)]
    async fn seed_response_postpones_the_warning() {
        let mut warnings = SeedWarnings::default();
        warnings.check(true, None, others);
        warnings.seed_answered();
        assert!(warnings.seed_answers());
        assert_eq!(warnings.due(), Some(Instant::now() + ANSWER_TTL));
        tokio::time::advance(ANSWER_TTL).await;
        assert!(!warnings.seed_answers());
    }

    #[tokio::test(start_paused = true)]
    async fn seeds_with_only_own_addresses_are_reported() {
        let own =
            || SeedAddresses { own: vec![([10, 0, 0, 1], 4747).into()], ..Default::default() };
        let mut warnings = SeedWarnings::default();
        warnings.check(true, None, own);
        assert_eq!(warnings.due(), Some(Instant::now() + FIRST_WARNING_DELAY_ALONE));
        tokio::time::advance(FIRST_WARNING_DELAY_ALONE).await;
        warnings.check(true, None, own);
        assert_eq!(warnings.due(), Some(Instant::now() + WARNING_INTERVAL));
        warnings.check(true, None, others);
        assert_eq!(
            warnings.due(),
            Some(Instant::now() + FIRST_WARNING_DELAY),
            "another node appeared"
        );
    }

    // If the warning's deadline were not cleared, it would stay expired and make the driver spin.
    #[tokio::test(start_paused = true)]
    async fn removing_the_seeds_cancels_the_warning() {
        let own = vec![([10, 0, 0, 1], 4747).into()];
        let mut warnings = SeedWarnings::default();
        warnings.check(true, None, || SeedAddresses { own: own.clone(), ..Default::default() });
        warnings.check(true, None, SeedAddresses::default);
        assert_eq!(warnings.due(), None);
    }
}

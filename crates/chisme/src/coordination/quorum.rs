//! Settings shared by leader election and sharding.

use std::time::Duration;

use chisme_proto::{ALLOW_SPLIT_BRAIN, LeaseTime};

use crate::Error;

/// The size of an election and its lease time. Give all participants the same values.
///
/// A plain number converts to a `Quorum` with the default lease:
///
/// ```no_run
/// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::Error> {
/// use std::time::Duration;
///
/// let invoices = cluster.lead("invoices", 3).await?;
/// let patient = chisme::Quorum::new(3).lease(Duration::from_secs(30));
/// let reindex = cluster.lead("reindex", patient).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    pub(super) bound: usize,
    pub(super) lease: Duration,
}

impl Quorum {
    /// Creates the settings for at most `bound` participants that run at once, including extra
    /// ones during a rollout.
    ///
    /// A holder needs votes from a majority of that number: 2 of 3, or 3 of 4 or 5. The bound is
    /// from 1 to [`MAX_CANDIDATES`](crate::MAX_CANDIDATES) for a job, and to
    /// [`MAX_OWNERS`](crate::MAX_OWNERS) for keys. A bound of 1 is the same as
    /// [`allow_split_brain`](Self::allow_split_brain).
    pub const fn new(bound: usize) -> Self {
        Self { bound, lease: LeaseTime::DEFAULT.length() }
    }

    /// Creates the settings for any number of participants, including a single one, at the price
    /// that **each side of a network partition has its own leader** and its own key owners.
    ///
    /// A holder needs votes from a majority of the participants that are up, instead of a fixed
    /// number. So a lone replica leads, and an autoscaler can add and remove replicas freely. Use
    /// this if running the work twice for a while is harmless, or if your store fences it.
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::Error> {
    /// let leader = cluster.lead("warm-cache", chisme::Quorum::allow_split_brain()).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// - A node leads or owns keys only once it has been [ready](crate::Cluster::readiness) for a
    ///   lease, because until then it does not know the other participants.
    /// - After the sides of a partition have found each other again, two leaders may remain for
    ///   three leases, about 7 s by default.
    /// - If the leader of a pair freezes, the other replica takes over only when the leader is
    ///   reported down.
    pub const fn allow_split_brain() -> Self {
        Self::new(ALLOW_SPLIT_BRAIN)
    }

    /// Sets the lease time, from 1 s to 60 s. Default: 2.5 s.
    ///
    /// The first election and the failover after a crash each take one lease. A holder survives a
    /// network outage of 40 % of a lease, and has a fifth of a lease to stop its work.
    ///
    /// While leases differ, participants log a warning, and a vote lasts for the shorter lease of
    /// holder and voter. To shorten a lease, wait for the old lease between stopping each
    /// participant and starting it again.
    #[must_use]
    pub const fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    pub(super) fn lease_time(self) -> Result<LeaseTime, Error> {
        LeaseTime::new(self.lease).ok_or_else(|| {
            Error::invalid(format!("invalid lease {:?}: expected 1s to 60s", self.lease))
        })
    }
}

impl From<usize> for Quorum {
    fn from(bound: usize) -> Self {
        Self::new(bound)
    }
}

//! Settings shared by leader election and sharding.

use std::time::Duration;

use chisme_proto::{LeaseTime, QuorumMode};

use crate::Error;

/// How many votes a leader or key owner needs, and how long they last. Give all participants the
/// same values.
///
/// ```no_run
/// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::Error> {
/// use std::time::Duration;
///
/// use chisme::Quorum;
///
/// let invoices = cluster.lead("invoices", Quorum::majority_of(3)).await?;
/// let patient = Quorum::majority_of(3).lease(Duration::from_secs(30));
/// let reindex = cluster.lead("reindex", patient).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    pub(super) mode: QuorumMode,
    pub(super) lease: Duration,
}

impl Quorum {
    /// Creates the settings for at most `bound` participants that run at once, including extra
    /// ones during a rollout.
    ///
    /// A holder needs votes from a majority of that number: 2 of 3, or 3 of 4 or 5. So only one
    /// side of a network partition can have a holder.
    ///
    /// The bound is from 2 to [`MAX_CANDIDATES`](crate::MAX_CANDIDATES) for a job, and to
    /// [`MAX_OWNERS`](crate::MAX_OWNERS) for keys. The call that takes the quorum refuses other
    /// values. That includes 1, because each participant would be a majority by itself. For a
    /// service with a single replica, see [`allow_split_brain`](Self::allow_split_brain).
    pub const fn majority_of(bound: usize) -> Self {
        Self { mode: QuorumMode::MajorityOf(bound), lease: LeaseTime::DEFAULT.length() }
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
    /// - If one replica of a pair freezes, the other neither leads nor owns keys until the frozen
    ///   replica is reported down, about 12 s after the freeze. That includes its own keys.
    pub const fn allow_split_brain() -> Self {
        Self { mode: QuorumMode::AllowSplitBrain, lease: LeaseTime::DEFAULT.length() }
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

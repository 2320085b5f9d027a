//! Settings shared by leader election and sharding.

use std::time::Duration;

use chisme_proto::LeaseTime;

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
    /// [`MAX_OWNERS`](crate::MAX_OWNERS) for keys.
    pub const fn new(bound: usize) -> Self {
        Self { bound, lease: LeaseTime::DEFAULT.length() }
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
}

impl From<usize> for Quorum {
    fn from(bound: usize) -> Self {
        Self::new(bound)
    }
}

//! Tracks whether a majority of the cluster responds to this node: a hint for leader election.

use chisme_proto::QuorumCount;

use crate::driver::Request;
use crate::view::clock::Clock;
use crate::view::latest;
use crate::view::snapshot::Published;
use crate::{Cluster, Stopped};

/// Whether a majority of the nodes answers this one: see [`Cluster::majority_of`].
#[derive(Clone, Debug)]
pub struct Majority {
    of: usize,
    contacts: latest::Receiver<QuorumCount>,
    snapshots: latest::Receiver<Published>,
    clock: Clock,
}

impl Cluster {
    /// Follows whether this node and the members that answer it are more than half of `n` nodes. `n` is the most nodes
    /// that can be up at once, with those of other services in the cluster and those that a rolling update adds.
    ///
    /// It turns false early and true late: after the first call it is false for some seconds. If the packets of a node
    /// are lost, it knows before the others can find it down. So a leader that stops when this is false has stopped
    /// before its successor begins:
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// use chisme::{Service, select};
    ///
    /// let _registered = cluster.register(Service::new("job", 0)).await?; // each node that can do the job
    /// let majority = cluster.majority_of(5).await?; // once, at the start
    /// let is_leader = || {
    ///     let instances = cluster.snapshot().instances("job");
    ///     majority.holds() && select::oldest(&instances).is_some_and(|oldest| oldest.member.is_local)
    /// };
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// When the former leader returns, it is the oldest again and takes the job back. Do not try to keep the present leader
    /// by a tag: the tag may reach the former one too late. In 600 simulated returns at 30 % packet loss, two nodes led at
    /// once 7 times, for up to 3.7 s, but never with the rule above.
    ///
    /// **It is a hint and not a lock.** A process can be stopped between this question and what it does next, and a
    /// firewall that rejects packets instead of dropping them makes others find a node down sooner. If two leaders would
    /// do harm, the store that they write to must refuse the older one: let it issue a number that grows with each leader
    /// (a fencing token), and check that number with every write.
    ///
    /// From the first call on, the node asks each member twice a second whether it answers. At most 256 members count.
    /// Cancel safe, apart from that.
    ///
    /// # Errors
    /// [`Stopped`] if the node has stopped.
    pub async fn majority_of(&self, n: usize) -> Result<Majority, Stopped> {
        self.request(Request::TrackQuorum).await?;
        let channels = self.channels();
        Ok(Majority {
            of: n,
            contacts: channels.contacts.clone(),
            snapshots: channels.snapshots.clone(),
            clock: channels.clock.clone(),
        })
    }
}

impl Majority {
    /// Returns whether a majority answers. False once the node has begun to leave or has stopped. It never waits.
    pub fn holds(&self) -> bool {
        let is_member = self.snapshots.get().is_member();
        is_member && self.contacts.get().are_majority_of(self.of, self.clock.now())
    }

    /// Waits until [`holds`](Self::holds) returns another value than `known`, and returns it. Cancel safe.
    ///
    /// # Errors
    /// [`Stopped`] if the node stops meanwhile. Then no majority ever answers again.
    pub async fn changed_from(&mut self, known: bool) -> Result<bool, Stopped> {
        loop {
            let until = self.contacts.get_and_mark().until;
            let has_stopped = self.snapshots.get_and_mark().stopped.is_some();
            if self.holds() != known {
                return Ok(!known);
            }
            if has_stopped {
                return Err(Stopped);
            }
            let remaining = until.saturating_since(self.clock.now());
            tokio::select! {
                biased;
                _ = self.contacts.changed() => {}
                _ = self.snapshots.changed() => {}
                // A majority also ends without a change, when its answers get too old.
                () = tokio::time::sleep(remaining), if known => {}
            }
        }
    }
}

//! A stream of the member list.

use std::pin::Pin;
use std::task::{self, Poll};

use futures_core::Stream;

use super::handle::Cluster;
use super::list_watch::{ListChange, ListWatch, Update};
use crate::view::member::Member;

/// # Watching members
impl Cluster {
    /// Watches the members that are up, including this node. [`MemberWatch::next`] returns whole
    /// lists, and [`MemberWatch::next_changes`] only what has changed.
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) {
    /// let mut watch = cluster.watch_members();
    /// while let Some(members) = watch.next().await {
    ///     for member in members {
    ///         println!("{} is in {:?}", member.name, member.tag("zone"));
    ///     }
    /// }
    /// # }
    /// ```
    pub fn watch_members(&self) -> MemberWatch {
        let snapshots = self.channels().snapshots.clone();
        MemberWatch(ListWatch::new(snapshots, Box::new(|snapshot| snapshot.members().to_vec())))
    }
}

/// Reports the members that are up whenever they change. It does not keep the node running.
///
/// It also implements `Stream`, and yields the full member list.
#[derive(Debug)]
pub struct MemberWatch(ListWatch<Member>);

impl MemberWatch {
    /// Returns the members that are up, sorted by name: as soon as the node is
    /// [ready](Cluster::ready) on the first call, and after the next change on later calls. A
    /// suspicion also counts as a change. No list is returned while the node is not ready.
    ///
    /// Changes between two calls are coalesced. Returns `None` if the node is leaving or has
    /// stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<Vec<Member>> {
        Some(self.0.next().await?.now)
    }

    /// Returns the changes since the last call to this method or to [`next`](Self::next), with the
    /// removals first.
    ///
    /// The first call reports each member as added. Returns `None` if the node has stopped. Cancel
    /// safe.
    pub async fn next_changes(&mut self) -> Option<Vec<ListChange<Member>>> {
        let Update { before, now } = self.0.next().await?;
        let mut changes = Vec::new();
        for old in &before {
            if same_process(&now, old).is_none() {
                changes.push(ListChange::Removed(old.clone()));
            }
        }
        for new in now {
            match same_process(&before, &new) {
                None => changes.push(ListChange::Added(new)),
                Some(old) if *old != new => changes.push(ListChange::Changed(new)),
                Some(_) => {}
            }
        }
        Some(changes)
    }
}

impl Stream for MemberWatch {
    type Item = Vec<Member>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_list(cx)
    }
}

/// Finds the entry with the same name and session as `member`. `members` must be sorted by name.
fn same_process<'a>(members: &'a [Member], member: &Member) -> Option<&'a Member> {
    let index = members.binary_search_by(|other| other.name.cmp(&member.name)).ok()?;
    Some(&members[index]).filter(|found| found.session == member.session)
}

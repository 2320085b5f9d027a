//! Watches a list that is computed from the snapshot, such as the members or a service's instances.

use std::task::{self, Poll};

use super::stream_adapter::StreamAdapter;
use crate::view::latest;
use crate::view::published::Published;
use crate::view::snapshot::Snapshot;

/// A change to a watched list of members or instances. A process restart removes the old entry and
/// adds a new one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListChange<T> {
    /// An entry was added.
    Added(T),
    /// An entry changed. This covers tags, services and addresses, and whether the member is
    /// suspect, busy or reachable.
    Changed(T),
    /// An entry is no longer in the list. Contains the entry as it was last reported.
    Removed(T),
}

/// Computes the list from a snapshot.
type Select<T> = Box<dyn Fn(&Snapshot) -> Vec<T> + Send + Sync>;

/// The list before and after a change.
pub(super) struct Update<T> {
    pub(super) before: Vec<T>,
    pub(super) now: Vec<T>,
}

/// A stream of changes to a list. Silent while the node is not ready, and ends when it stops.
pub(super) struct ListWatch<T>(StreamAdapter<Watched<T>, Update<T>>);

struct Watched<T> {
    snapshots: latest::Receiver<Published>,
    select: Select<T>,
    shown: Option<Vec<T>>,
}

impl<T: Clone + PartialEq + Send + 'static> ListWatch<T> {
    pub(super) fn new(snapshots: latest::Receiver<Published>, select: Select<T>) -> Self {
        let watched = Watched { snapshots, select, shown: None };
        Self(StreamAdapter::new(watched, |watched| Box::pin(watched.next())))
    }

    pub(super) async fn next(&mut self) -> Option<Update<T>> {
        self.0.next().await
    }

    pub(super) fn poll_list(&mut self, cx: &mut task::Context<'_>) -> Poll<Option<Vec<T>>> {
        self.0.poll_next(cx).map(|update| Some(update?.now))
    }
}

impl<T> std::fmt::Debug for ListWatch<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ListWatch").finish_non_exhaustive()
    }
}

impl<T: Clone + PartialEq> Watched<T> {
    async fn next(mut self) -> (Self, Option<Update<T>>) {
        while let Some(now) = self.list().await {
            if self.shown.as_ref() != Some(&now) {
                let before = self.shown.replace(now.clone()).unwrap_or_default();
                return (self, Some(Update { before, now }));
            }
            if self.snapshots.changed().await.is_err() {
                break;
            }
        }
        (self, None)
    }

    async fn list(&mut self) -> Option<Vec<T>> {
        let snapshot = self.snapshots.wait_until_ready(|_| true).await?;
        Some((self.select)(&snapshot))
    }
}

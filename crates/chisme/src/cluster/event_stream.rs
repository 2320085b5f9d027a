//! The membership event stream. Each subscriber reads at its own pace.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};

use futures_core::Stream;

use super::handle::Cluster;
use super::stream_adapter::StreamAdapter;
use crate::view::event::{Event, EventQueue};
use crate::view::published::Published;
use crate::view::snapshot::Snapshot;
use crate::view::{fanout, latest};

/// # Events
impl Cluster {
    /// Subscribes to membership events. The stream starts with an [`Event::Snapshot`] of the
    /// current view, followed by the changes to it.
    ///
    /// Events do not wait until the node is [ready](Self::ready). Before that, the first snapshot
    /// may lack any other member, and each member follows as an `Up` event.
    pub fn events(&self) -> Events {
        // Subscribe first so that no change falls between the snapshot and the events.
        let receiver = self.channels().events.subscribe(EventQueue::default());
        let snapshots = self.channels().snapshots.clone();
        let Published { version, snapshot, .. } = snapshots.get();
        let reader = Reader { receiver, snapshots, seen: version, next: Next::First(snapshot) };
        Events(StreamAdapter::new(reader, |mut reader| {
            Box::pin(async {
                let event = reader.next().await;
                (reader, event)
            })
        }))
    }
}

/// A stream of events that starts with a snapshot and ends with [`Event::Stopped`]. A slow reader
/// does not delay the protocol.
#[derive(Debug)]
pub struct Events(StreamAdapter<Reader, Event>);

#[derive(Debug)]
struct Reader {
    receiver: Arc<fanout::Reader<EventQueue>>,
    snapshots: latest::Receiver<Published>,
    /// The version of the last snapshot returned. Events up to this version are skipped, because
    /// the snapshot already reflects them.
    seen: u64,
    next: Next,
}

/// What a reader returns next.
#[derive(Debug)]
enum Next {
    First(Arc<Snapshot>),
    Change,
    SnapshotAfterLag,
    Nothing,
}

impl Events {
    /// Returns the next event, or `None` after [`Event::Stopped`].
    ///
    /// Cancel safe.
    pub async fn next(&mut self) -> Option<Event> {
        self.0.next().await
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Option<Event>> {
        self.0.poll_next(cx)
    }
}

impl Reader {
    async fn next(&mut self) -> Option<Event> {
        match std::mem::replace(&mut self.next, Next::Change) {
            Next::First(snapshot) => Some(Event::Snapshot(snapshot)),
            Next::Change => self.next_change().await,
            Next::SnapshotAfterLag => {
                let Published { version, snapshot, .. } = self.snapshots.get();
                self.seen = version;
                Some(Event::Snapshot(snapshot))
            }
            Next::Nothing => {
                self.next = Next::Nothing;
                None
            }
        }
    }

    async fn next_change(&mut self) -> Option<Event> {
        while let Some(queued) = self.receiver.next().await {
            if let Event::Lagged(_) = queued.event {
                self.next = Next::SnapshotAfterLag;
            }
            if queued.version > self.seen {
                return Some(queued.event.clone());
            }
        }
        self.next = Next::Nothing;
        self.snapshots.get().stopped.map(Event::Stopped)
    }
}

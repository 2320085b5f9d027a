//! The stream of events. Each reader follows it at its own pace.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};

use futures_core::Stream;
use tokio::sync::{broadcast, watch};

use super::handle::Cluster;
use super::stream_adapter::StreamAdapter;
use crate::view::event::{Event, Versioned};
use crate::view::snapshot::Published;

impl Cluster {
    /// Returns a stream that starts with an [`Event::Snapshot`] and continues with all later changes.
    pub fn events(&self) -> Events {
        let channels = self.channels();
        Events::new(channels.events.resubscribe(), channels.snapshots.clone())
    }
}

/// A stream of events that starts with a snapshot. A slow reader does not delay the protocol.
#[derive(Debug)]
pub struct Events(StreamAdapter<Reader, Event>);

#[derive(Debug)]
struct Reader {
    receiver: broadcast::Receiver<Arc<Versioned>>,
    snapshots: watch::Receiver<Published>,
    /// The version of the last snapshot that was returned. None if a snapshot is due.
    seen: Option<u64>,
}

impl Events {
    fn new(
        receiver: broadcast::Receiver<Arc<Versioned>>,
        snapshots: watch::Receiver<Published>,
    ) -> Self {
        let reader = Reader { receiver, snapshots, seen: None };
        Self(StreamAdapter::new(reader, |mut reader| {
            Box::pin(async {
                let event = reader.next().await;
                (reader, event)
            })
        }))
    }

    /// Returns the next event. None after the node has stopped or its last handle was dropped.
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
    /// Adds the present tags and services of an updated member.
    fn with_record(&self, event: &Event) -> Event {
        let Event::Updated(member) = event else { return event.clone() };
        let published = self.snapshots.borrow();
        let present = published.snapshot.member(&member.name);
        // If it is gone, the next event says so.
        let present = present.filter(|present| present.session == member.session);
        Event::Updated(present.unwrap_or(member).clone())
    }

    async fn next(&mut self) -> Option<Event> {
        let Some(seen) = self.seen else {
            let Published { version, snapshot, .. } = self.snapshots.borrow().clone();
            self.seen = Some(version);
            return Some(Event::Snapshot(snapshot));
        };
        loop {
            match self.receiver.recv().await {
                Ok(next) if next.version > seen => return Some(self.with_record(&next.event)),
                Ok(_) => {}
                Err(broadcast::error::RecvError::Lagged(lost)) => {
                    self.seen = None;
                    return Some(Event::Lagged(lost));
                }
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    }
}

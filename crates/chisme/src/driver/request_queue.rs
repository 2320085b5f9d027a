//! The bounded queue that carries requests from the handles to the driver.
//!
//! tokio's channel sets each free slot aside for the task that has waited longest. Tasks of a
//! stalled runtime never use their slots, so enough of them would block all other threads. Callers
//! therefore wait in a line of their own, which they may skip while the node is frozen.

use std::sync::Arc;

use tokio::sync::mpsc::{self, Permit};
use tokio::sync::{Mutex, Notify};

use super::requests::Request;
use crate::error::Stopped;

/// The capacity of the queue. Callers wait while it is full.
const CAPACITY: usize = 64;

#[derive(Clone, Debug)]
pub(crate) struct RequestSender {
    queue: mpsc::Sender<Request>,
    line: Arc<Line>,
}

pub(crate) struct RequestReceiver {
    queue: mpsc::Receiver<Request>,
    line: Arc<Line>,
}

/// The callers that wait for room in the queue.
#[derive(Debug, Default)]
struct Line {
    /// Held by the one caller that waits in the channel itself.
    front: Mutex<()>,
    skip: Notify,
}

pub(crate) fn channel() -> (RequestSender, RequestReceiver) {
    let (sender, receiver) = mpsc::channel(CAPACITY);
    let line = Arc::<Line>::default();
    let sender = RequestSender { queue: sender, line: Arc::clone(&line) };
    (sender, RequestReceiver { queue: receiver, line })
}

impl RequestSender {
    /// Waits for room in the queue. Cancel safe.
    pub(crate) async fn reserve(&self) -> Result<Permit<'_, Request>, Stopped> {
        // A loop of calls that never find the queue full must still yield to other tasks.
        tokio::task::coop::consume_budget().await;
        if let Ok(room) = self.queue.try_reserve() {
            return Ok(room);
        }
        let _front = tokio::select! {
            biased;
            front = self.line.front.lock() => Some(front),
            () = self.line.skip.notified() => None,
            () = self.queue.closed() => None,
        };
        self.queue.reserve().await.map_err(|_| Stopped)
    }

    /// Waits for room in the queue, and sends the request. Cancel safe.
    pub(crate) async fn send(&self, request: Request) -> Result<(), Stopped> {
        let room = self.reserve().await?;
        room.send(request);
        Ok(())
    }

    /// Sends the request, or drops it if the queue is full.
    pub(crate) fn try_send(&self, request: Request) {
        _ = self.queue.try_send(request);
    }

    /// Waits until the node has stopped.
    pub(crate) async fn closed(&self) {
        self.queue.closed().await;
    }
}

impl RequestReceiver {
    pub(super) async fn recv(&mut self) -> Option<Request> {
        self.queue.recv().await
    }

    pub(super) fn try_recv(&mut self) -> Option<Request> {
        self.queue.try_recv().ok()
    }

    /// Lets the waiting callers pass those ahead of them, which may have stalled.
    pub(super) fn skip_line(&self) {
        self.line.skip.notify_waiters();
    }
}

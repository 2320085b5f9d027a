//! The bounded queue that carries requests from the handles to the driver.
//!
//! tokio's channel sets each free slot aside for the task that has waited longest. Tasks of a
//! stalled runtime never use their slots, so enough of them would block all other threads. Callers
//! therefore wait in a line of their own, which they may skip whenever the queue has run empty.

use std::pin::pin;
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
    emptied: Notify,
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
        let mut in_line = pin!(async {
            let _front = self.line.front.lock().await;
            self.queue.reserve().await
        });
        loop {
            let emptied = self.line.emptied.notified();
            if let Ok(room) = self.queue.try_reserve() {
                return Ok(room);
            }
            tokio::select! {
                biased;
                room = &mut in_line => return room.map_err(|_| Stopped),
                () = self.queue.closed() => return Err(Stopped),
                () = emptied => {}
            }
        }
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
        if self.queue.is_empty() {
            self.line.emptied.notify_waiters();
        }
        self.queue.recv().await
    }

    pub(super) fn try_recv(&mut self) -> Option<Request> {
        self.queue.try_recv().ok()
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    use tokio::task::unconstrained;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stalled_callers_do_not_block_the_one_behind_them() {
        let (sender, mut receiver) = channel();
        let mut stalled = Vec::new();
        for _ in 0..4 * CAPACITY {
            let mut call = Box::pin(unconstrained(sender.send(Request::RefreshSeeds)));
            if call.as_mut().poll(&mut Context::from_waker(Waker::noop())) == Poll::Pending {
                stalled.push(call);
            }
        }
        let sender = sender.clone();
        let caller = tokio::spawn(async move { sender.send(Request::Leave).await });
        tokio::task::yield_now().await;
        tokio::spawn(async move { while receiver.recv().await.is_some() {} });
        let sent = timeout(Duration::from_secs(1), caller).await.expect("the call returns");
        assert_eq!(sent.expect("no panic"), Ok(()));
    }
}

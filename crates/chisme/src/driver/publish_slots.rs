//! Limits the number of messages in flight.
//!
//! The node frees a slot when it answers, so a caller whose runtime stalls holds none. As in
//! `request_queue`, callers wait in a line that they may skip once the slots have run empty.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::{Mutex, Notify, Semaphore};

/// The maximum number of messages in flight.
const MAX_IN_FLIGHT: usize = 64;

#[derive(Debug)]
pub(crate) struct PublishSlots {
    free: Semaphore,
    /// Held by the one caller that waits in the semaphore itself.
    front: Mutex<()>,
    emptied: Notify,
}

/// The right to have one message in flight. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct PublishSlot(Arc<PublishSlots>);

impl PublishSlots {
    pub(crate) fn new() -> Arc<Self> {
        let free = Semaphore::new(MAX_IN_FLIGHT);
        Arc::new(Self { free, front: Mutex::default(), emptied: Notify::new() })
    }

    /// Waits for a free slot. Cancel safe.
    pub(crate) async fn acquire(self: &Arc<Self>) -> PublishSlot {
        let mut in_line = pin!(async {
            let _front = self.front.lock().await;
            self.free.acquire().await.expect("the semaphore is not closed")
        });
        let permit = loop {
            let emptied = self.emptied.notified();
            if let Ok(permit) = self.free.try_acquire() {
                break permit;
            }
            tokio::select! {
                biased;
                permit = &mut in_line => break permit,
                () = emptied => {}
            }
        };
        permit.forget();
        PublishSlot(Arc::clone(self))
    }
}

impl Drop for PublishSlot {
    fn drop(&mut self) {
        self.0.free.add_permits(1);
        // One slot may be set aside for a stalled caller at the front of the line.
        if self.0.free.available_permits() >= MAX_IN_FLIGHT - 1 {
            self.0.emptied.notify_waiters();
        }
    }
}

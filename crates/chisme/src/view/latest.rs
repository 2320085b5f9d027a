//! A channel that holds the latest value, like `tokio::sync::watch`.
//!
//! tokio's channel wakes its receivers in random order, which would make simulations
//! nondeterministic. This channel wakes them in a fixed order.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use tokio::sync::Notify;

pub(crate) fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let slot = RwLock::new(Slot { value, version: 0, is_closed: false });
    let shared = Arc::new(Shared { slot, changed: Notify::new(), closed: Notify::new() });
    (Sender(Arc::clone(&shared)), Receiver { shared, seen: 0 })
}

/// The sending half. Dropping it closes the channel, but the last value remains readable.
#[derive(Debug)]
pub(crate) struct Sender<T>(Arc<Shared<T>>);

#[derive(Clone, Debug)]
pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// The error returned once the sender has been dropped and the receiver has seen the last value.
#[derive(Debug)]
pub(crate) struct Closed;

#[derive(Debug)]
struct Shared<T> {
    slot: RwLock<Slot<T>>,
    changed: Notify,
    closed: Notify,
}

#[derive(Debug)]
struct Slot<T> {
    value: T,
    version: u64,
    is_closed: bool,
}

impl<T> Shared<T> {
    fn read(&self) -> RwLockReadGuard<'_, Slot<T>> {
        self.slot.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, change: impl FnOnce(&mut Slot<T>)) {
        change(&mut self.slot.write().unwrap_or_else(PoisonError::into_inner));
        self.changed.notify_waiters();
    }
}

impl<T: Clone> Sender<T> {
    pub(crate) fn get(&self) -> T {
        self.0.read().value.clone()
    }

    pub(crate) fn modify(&self, change: impl FnOnce(&mut T)) {
        self.0.write(|slot| {
            change(&mut slot.value);
            slot.version += 1;
        });
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.write(|slot| slot.is_closed = true);
        self.0.closed.notify_waiters();
    }
}

impl<T: Clone> Receiver<T> {
    pub(crate) fn get(&self) -> T {
        self.shared.read().value.clone()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.shared.read().is_closed
    }

    /// Waits until the sender is dropped, without being woken by new values. Cancel safe.
    pub(crate) async fn closed(&self) {
        let notified = self.shared.closed.notified();
        if !self.is_closed() {
            notified.await;
        }
    }

    /// Returns the current value and marks it as seen.
    pub(crate) fn get_and_mark(&mut self) -> T {
        let slot = self.shared.read();
        self.seen = slot.version;
        slot.value.clone()
    }

    /// Waits until there is a value that this receiver has not seen. This does not mark the value
    /// as seen; use [`get_and_mark`](Self::get_and_mark) for that. Cancel safe.
    pub(crate) async fn changed(&self) -> Result<(), Closed> {
        loop {
            let notified = self.shared.changed.notified();
            {
                let slot = self.shared.read();
                if slot.version != self.seen {
                    return Ok(());
                }
                if slot.is_closed {
                    return Err(Closed);
                }
            }
            notified.await;
        }
    }
}

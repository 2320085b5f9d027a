//! A broadcast channel with one queue per reader, so that a slow reader does not delay other
//! readers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::Notify;

/// A reader's queue. The implementation decides what to drop on overflow.
pub(crate) trait Queue {
    type Item;

    /// Offers an item to the queue and returns whether to wake the reader.
    fn push(&mut self, item: &Self::Item) -> bool;

    fn pop(&mut self) -> Option<Self::Item>;
}

/// All readers of a stream.
#[derive(Debug)]
pub(crate) struct Fanout<Q>(Mutex<State<Q>>);

#[derive(Debug)]
struct State<Q> {
    readers: Vec<Weak<Reader<Q>>>,
    has_ended: bool,
}

#[derive(Debug)]
pub(crate) struct Reader<Q> {
    inbox: Mutex<Inbox<Q>>,
    changed: Notify,
}

#[derive(Debug)]
struct Inbox<Q> {
    queue: Q,
    has_ended: bool,
}

/// The sending half. Dropping it ends the stream once readers have drained their queues.
#[derive(Debug)]
pub(crate) struct Sender<Q>(Arc<Fanout<Q>>);

pub(crate) fn channel<Q>() -> (Sender<Q>, Arc<Fanout<Q>>) {
    let fanout = Arc::new(Fanout(Mutex::new(State { readers: Vec::new(), has_ended: false })));
    (Sender(Arc::clone(&fanout)), fanout)
}

impl<Q> Fanout<Q> {
    pub(crate) fn subscribe(&self, queue: Q) -> Arc<Reader<Q>> {
        let mut state = lock(&self.0);
        let inbox = Mutex::new(Inbox { queue, has_ended: state.has_ended });
        let reader = Arc::new(Reader { inbox, changed: Notify::new() });
        state.readers.retain(|reader| reader.strong_count() > 0);
        state.readers.push(Arc::downgrade(&reader));
        reader
    }
}

impl<Q: Queue> Sender<Q> {
    pub(crate) fn send(&self, item: &Q::Item) {
        let state = lock(&self.0.0);
        for reader in state.readers.iter().filter_map(Weak::upgrade) {
            if lock(&reader.inbox).queue.push(item) {
                reader.changed.notify_one();
            }
        }
    }
}

impl<Q> Drop for Sender<Q> {
    fn drop(&mut self) {
        let mut state = lock(&self.0.0);
        state.has_ended = true;
        for reader in state.readers.iter().filter_map(Weak::upgrade) {
            lock(&reader.inbox).has_ended = true;
            reader.changed.notify_one();
        }
    }
}

impl<Q: Queue> Reader<Q> {
    /// Returns the next item, or `None` at the end of the stream. Cancel safe.
    pub(crate) async fn next(&self) -> Option<Q::Item> {
        loop {
            {
                let mut inbox = lock(&self.inbox);
                if let Some(item) = inbox.queue.pop() {
                    return Some(item);
                }
                if inbox.has_ended {
                    return None;
                }
            }
            self.changed.notified().await;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

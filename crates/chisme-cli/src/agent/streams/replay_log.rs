//! A bounded log that clients can resume reading after a reconnect. It backs both the event stream
//! and the message stream.
//!
//! An entry's ID consists of the node's session and a sequence number. A client that reconnects
//! sends the last ID it received, and the log replays the entries it missed.

use std::collections::VecDeque;

use tokio::sync::watch;

/// The maximum number of retained entries.
pub(super) const MAX_ENTRIES: usize = 1024;

/// The maximum total size of the retained payloads.
const MAX_PAYLOAD_BYTES: usize = 1024 * 1024;

/// An item in a [`ReplayLog`].
pub(super) trait Entry: Clone {
    /// Returns the size of the user data that this entry carries.
    fn payload_bytes(&self) -> usize;
}

/// The most recent entries of a stream, numbered from 1.
pub(super) struct ReplayLog<T> {
    state: watch::Sender<State<T>>,
}

/// A reader's position in a [`ReplayLog`].
pub(super) struct Cursor<T> {
    state: watch::Receiver<State<T>>,
    /// The sequence number of the last entry that was read or skipped.
    position: u64,
}

/// The error returned when entries were evicted before the cursor could read them. The cursor
/// continues with the oldest retained entry.
pub(super) struct Lagged;

struct State<T> {
    session: String,
    entries: VecDeque<T>,
    payload_bytes: usize,
    /// The number of entries that have been evicted.
    evicted: u64,
    is_closed: bool,
}

impl<T: Entry> ReplayLog<T> {
    pub(super) fn new(session: String) -> Self {
        let entries = VecDeque::new();
        let state = State { session, entries, payload_bytes: 0, evicted: 0, is_closed: false };
        Self { state: watch::Sender::new(state) }
    }

    /// Appends an entry, evicting the oldest entries if the log is full.
    pub(super) fn push(&self, entry: T) {
        self.state.send_modify(|state| {
            state.payload_bytes += entry.payload_bytes();
            while state.entries.len() == MAX_ENTRIES || state.payload_bytes > MAX_PAYLOAD_BYTES {
                let Some(oldest) = state.entries.pop_front() else { break };
                state.payload_bytes -= oldest.payload_bytes();
                state.evicted += 1;
            }
            state.entries.push_back(entry);
        });
    }

    /// Ends the stream. Cursors can still read the retained entries.
    pub(super) fn close(&self) {
        self.state.send_modify(|state| state.is_closed = true);
    }

    /// Returns a cursor that starts with up to `count` past entries.
    pub(super) fn tail(&self, count: usize) -> Cursor<T> {
        let state = self.state.borrow();
        let position = state.last() - state.entries.len().min(count) as u64;
        Cursor { state: self.state.subscribe(), position }
    }

    /// Returns a cursor that starts after the entry `id`, or `None` if this log did not issue `id`.
    pub(super) fn resume(&self, id: &str) -> Option<Cursor<T>> {
        let (session, number) = id.split_once('-')?;
        let position: u64 = number.parse().ok()?;
        let state = self.state.borrow();
        if session != state.session || position > state.last() {
            return None;
        }
        Some(Cursor { state: self.state.subscribe(), position })
    }
}

impl<T: Entry> Cursor<T> {
    /// Waits for the next entry that passes `filter`. Returns `None` at the end of a closed log.
    /// Cancel safe.
    pub(super) async fn next(&mut self, filter: impl Fn(&T) -> bool) -> Option<Result<T, Lagged>> {
        loop {
            {
                let state = self.state.borrow_and_update();
                let Some(start) = self.position.checked_sub(state.evicted) else {
                    self.position = state.evicted;
                    return Some(Err(Lagged));
                };
                let start = usize::try_from(start).expect("at most MAX_ENTRIES");
                for entry in state.entries.range(start..) {
                    self.position += 1;
                    if filter(entry) {
                        return Some(Ok(entry.clone()));
                    }
                }
                if state.is_closed {
                    return None;
                }
            }
            self.state.changed().await.ok()?;
        }
    }

    /// Returns the cursor's position as an ID that a client can resume from.
    pub(super) fn id(&self) -> String {
        format!("{}-{}", self.state.borrow().session, self.position)
    }
}

impl<T> State<T> {
    /// Returns the sequence number of the latest entry.
    fn last(&self) -> u64 {
        self.evicted + self.entries.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An entry that consists of its size.
    impl Entry for usize {
        fn payload_bytes(&self) -> usize {
            *self
        }
    }

    #[test]
    fn evicted_entries_free_their_room() {
        let log = ReplayLog::new("1".to_owned());
        for (bytes, retained) in [(MAX_PAYLOAD_BYTES / 4, 4), (1, MAX_ENTRIES)] {
            for _ in 0..2 * MAX_ENTRIES {
                log.push(bytes);
            }
            assert_eq!(log.state.borrow().entries.len(), retained);
        }
    }
}

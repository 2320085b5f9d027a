//! A numbered log of the agent's recent events, which clients stream.
//!
//! An event ID consists of the node's session and a sequence number. A client that reconnects sends
//! the last ID it received, and the log replays the events it missed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::SystemTime;

use chisme::json::DownCause;
use chisme::{Cluster, Event};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::member_diff::MemberDiff;
use super::notices;
use crate::api::events::{EventKind, EventLine};
use crate::api::time::unix_nanos;

/// The maximum number of retained events. A client that falls further behind gets a fresh snapshot.
const MAX_EVENTS: usize = 1024;

/// Recent events, and the membership view that results from them.
pub(crate) struct EventLog {
    node: String,
    session: String,
    state: Mutex<State>,
    /// Wakes the readers after each event.
    added: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    view: MemberDiff,
    events: VecDeque<EventLine>,
    /// The sequence number of the latest event.
    last: u64,
    has_ended: bool,
}

impl EventLog {
    /// Returns an empty event log for the node.
    pub(crate) fn new(cluster: &Cluster) -> Arc<Self> {
        Arc::new(Self {
            node: cluster.name().to_string(),
            session: cluster.snapshot().local().session.to_string(),
            state: Mutex::default(),
            added: watch::Sender::new(()),
        })
    }

    /// Appends and returns a `ready` event.
    pub(crate) fn add_ready(&self, at: SystemTime) -> EventLine {
        let mut state = self.lock();
        let node = Some(self.node.clone());
        let line = self.line(at, EventKind::Ready, node, state.view.n(), String::new());
        state.push(line.clone());
        self.added.send_replace(());
        line
    }

    /// Records a node event, and returns the lines appended. A redundant event appends nothing.
    pub(crate) fn add(&self, event: &Event, at: SystemTime) -> Vec<EventLine> {
        let mut lines = Vec::new();
        let mut state = self.lock();
        let changes = state.view.apply(event);
        let n = state.view.n();
        match event {
            Event::Lagged(lost) => {
                let detail = format!("{lost} events were lost");
                lines.push(self.line(at, EventKind::Lagged, None, n, detail));
            }
            Event::Stopped(reason) => {
                state.has_ended = true;
                lines.push(self.line(at, EventKind::Stopped, None, n, reason.to_string()));
            }
            event => {
                if let Some(described) = notices::describe(event) {
                    lines.push(self.line(at, described.kind, None, n, described.text));
                }
            }
        }
        for change in changes {
            let addrs: Vec<String> = change.endpoints.iter().map(|addr| addr.to_string()).collect();
            let peer = Some(change.peer.to_string());
            let mut line = self.line(at, change.event, peer, change.n, addrs.join(" "));
            line.down_cause = change.down_cause.as_ref().map(DownCause::from);
            line.changes = change.changes;
            lines.push(line);
        }
        for line in &lines {
            state.push(line.clone());
        }
        self.added.send_replace(());
        lines
    }

    /// Returns a reader that resumes after the event ID `after`. The reader starts with a snapshot
    /// if the ID is absent, unknown or too old.
    pub(crate) fn follow(self: &Arc<Self>, after: Option<&str>) -> EventReader {
        self.read_after(after.and_then(|id| self.number(id)))
    }

    /// Returns a reader that starts with up to `count` past events.
    pub(crate) fn replay(self: &Arc<Self>, count: usize) -> EventReader {
        let state = self.lock();
        let known = state.last - state.events.len().min(count) as u64;
        drop(state);
        self.read_after(Some(known))
    }

    fn read_after(self: &Arc<Self>, known: Option<u64>) -> EventReader {
        EventReader { event_log: Arc::clone(self), known, added: self.added.subscribe() }
    }

    fn line(
        &self,
        at: SystemTime,
        event: EventKind,
        peer: Option<String>,
        n: usize,
        detail: String,
    ) -> EventLine {
        let detail = if detail.is_empty() { None } else { Some(detail) };
        EventLine {
            t: unix_nanos(at),
            node: self.node.clone(),
            event,
            peer,
            n,
            detail,
            down_cause: None,
            changes: Vec::new(),
        }
    }

    /// Formats a sequence number as an event ID.
    fn id(&self, number: u64) -> String {
        format!("{}-{number}", self.session)
    }

    /// Extracts the sequence number from an event ID. Returns `None` if the ID is malformed or from
    /// another session.
    fn number(&self, id: &str) -> Option<u64> {
        let (session, number) = id.split_once('-')?;
        if session != self.session {
            return None;
        }
        number.parse().ok()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn push(&mut self, line: EventLine) {
        if self.events.len() == MAX_EVENTS {
            self.events.pop_front();
        }
        self.events.push_back(line);
        self.last += 1;
    }
}

/// A client's cursor into the event log.
pub(crate) struct EventReader {
    event_log: Arc<EventLog>,
    /// The sequence number of the last event that the client received.
    known: Option<u64>,
    added: watch::Receiver<()>,
}

impl EventReader {
    /// Waits for the next event and its ID. Returns `None` once the node has stopped. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<(String, EventLine)> {
        loop {
            self.added.borrow_and_update();
            // Read `has_ended` before checking for events. Otherwise we could miss a final event
            // that another thread appends between the two reads.
            let has_ended = self.event_log.lock().has_ended;
            if let Some((number, line)) = self.next_known() {
                self.known = Some(number);
                return Some((self.event_log.id(number), line));
            }
            if has_ended {
                return None;
            }
            self.added.changed().await.ok()?;
        }
    }

    /// Returns the next event and its sequence number, or `None` if the client has caught up.
    fn next_known(&self) -> Option<(u64, EventLine)> {
        let state = self.event_log.lock();
        if self.known == Some(state.last) {
            return None;
        }
        let oldest = state.last + 1 - state.events.len() as u64;
        if let Some(known) = self.known
            && let Some(next) = known.checked_add(1)
            // Check both bounds, because the number comes from the client.
            && (oldest..=state.last).contains(&next)
        {
            let place = usize::try_from(next - oldest).expect("below MAX_EVENTS");
            return Some((next, state.events[place].clone()));
        }
        let mut names = self.event_log.node.clone();
        for name in state.view.names() {
            names += &format!(" {name}");
        }
        let now = SystemTime::now();
        let line = self.event_log.line(now, EventKind::Snapshot, None, state.view.n(), names);
        Some((state.last, line))
    }
}

#[cfg(test)]
mod tests {
    use chisme::{Member, MemberState};

    use super::*;

    fn event_log() -> Arc<EventLog> {
        Arc::new(EventLog {
            node: "n1@a".to_owned(),
            session: "5e55".to_owned(),
            state: Mutex::default(),
            added: watch::Sender::new(()),
        })
    }

    fn flap(event_log: &EventLog, times: u64) {
        let mut member = Member::started("n2@a", 1);
        for _ in 0..times {
            event_log.add(&Event::Up(member.clone()), SystemTime::now());
            member.state = MemberState::Down;
            event_log.add(&Event::Down(member.clone()), SystemTime::now());
            member.state = MemberState::Alive;
        }
    }

    #[tokio::test]
    async fn reader_continues_after_its_last_event() {
        let event_log = event_log();
        let mut reader = event_log.follow(None);
        let (first, line) = reader.next().await.expect("it runs");
        assert_eq!((first.as_str(), line.event), ("5e55-0", EventKind::Snapshot));
        flap(&event_log, 1);
        let (id, line) = reader.next().await.expect("it runs");
        assert_eq!((id.as_str(), line.event), ("5e55-1", EventKind::Up));
        let (id, line) = event_log.follow(Some(&id)).next().await.expect("it runs");
        assert_eq!((id.as_str(), line.event), ("5e55-2", EventKind::Down));
        let (id, line) = event_log.replay(60).next().await.expect("it runs");
        assert_eq!((id.as_str(), line.event), ("5e55-1", EventKind::Up));
    }

    #[tokio::test]
    async fn unknown_event_id_starts_with_a_snapshot() {
        let event_log = event_log();
        flap(&event_log, MAX_EVENTS as u64);
        let last = 2 * MAX_EVENTS as u64;
        for known in ["5e55-1", "5e55-999999", "5e55-18446744073709551615", "0123-5", "nonsense"] {
            let (id, line) = event_log.follow(Some(known)).next().await.expect("it runs");
            assert_eq!((id, line.event), (format!("5e55-{last}"), EventKind::Snapshot), "{known}");
        }
        let oldest = format!("5e55-{}", last - MAX_EVENTS as u64);
        let (_, line) = event_log.follow(Some(&oldest)).next().await.expect("it runs");
        assert_eq!(line.event, EventKind::Up);
    }
}

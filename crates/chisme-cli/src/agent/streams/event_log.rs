//! The agent's recent events, which clients stream.
//!
//! A client that cannot resume where it left off gets a snapshot of the membership instead.

use std::sync::Arc;
use std::time::SystemTime;

use crate::api::json::DownCause;
use chisme::{Cluster, Event};
use parking_lot::Mutex;

use super::member_diff::MemberDiff;
use super::replay_log::{Cursor, Entry, ReplayLog};
use crate::agent::status::notices;
use crate::api::events::{EventKind, EventLine};
use crate::api::formats::unix_nanos;

/// Recent events, and the membership view that results from them.
pub(crate) struct EventLog {
    node: String,
    /// The current membership. This lock is held while events are appended, so that the view always
    /// matches the end of the log.
    view: Mutex<MemberDiff>,
    log: ReplayLog<EventLine>,
}

impl EventLog {
    /// Returns an empty event log for the node.
    pub(crate) fn new(cluster: &Cluster) -> Arc<Self> {
        Arc::new(Self {
            node: cluster.name().to_string(),
            view: Mutex::default(),
            log: ReplayLog::new(cluster.snapshot().local().session.to_string()),
        })
    }

    /// Appends and returns a `ready` event.
    pub(crate) fn add_ready(&self, at: SystemTime) -> EventLine {
        let view = self.view.lock();
        let node = Some(self.node.clone());
        let line = self.line(at, EventKind::Ready, node, view.n(), String::new());
        self.log.push(line.clone());
        line
    }

    /// Records a node event and returns the lines appended. A redundant event appends nothing.
    pub(crate) fn add(&self, event: &Event, at: SystemTime) -> Vec<EventLine> {
        let mut lines = Vec::new();
        let mut view = self.view.lock();
        let changes = view.apply(event);
        let n = view.n();
        match event {
            Event::Lagged(lost) => {
                let detail = format!("{lost} events were lost");
                lines.push(self.line(at, EventKind::Lagged, None, n, detail));
            }
            Event::Stopped(reason) => {
                lines.push(self.line(at, EventKind::Stopped, None, n, reason.to_string()));
            }
            event => {
                if let Some(described) = notices::describe(event) {
                    lines.push(self.line(at, described.kind, None, n, described.text));
                }
            }
        }
        for change in changes {
            let addrs: Vec<String> = change.addrs.iter().map(|addr| addr.to_string()).collect();
            let peer = Some(change.peer.to_string());
            let mut line = self.line(at, change.event, peer, change.n, addrs.join(" "));
            line.down_cause = change.down_cause.as_ref().map(DownCause::from);
            line.loss_percent = change.loss_percent;
            line.changes = change.changes;
            lines.push(line);
        }
        for line in &lines {
            self.log.push(line.clone());
        }
        if matches!(event, Event::Stopped(_)) {
            self.log.close();
        }
        lines
    }

    /// Returns a reader that resumes after the event ID `after`. The reader starts with a snapshot
    /// if the ID is absent, unknown or too old.
    pub(crate) fn follow(self: &Arc<Self>, after: Option<&str>) -> EventReader {
        let cursor = after.and_then(|id| self.log.resume(id));
        EventReader { event_log: Arc::clone(self), cursor }
    }

    /// Returns a reader that starts with up to `count` past events.
    pub(crate) fn replay(self: &Arc<Self>, count: usize) -> EventReader {
        EventReader { event_log: Arc::clone(self), cursor: Some(self.log.tail(count)) }
    }

    /// Returns a `snapshot` event, and a cursor for the events that follow it.
    fn snapshot(&self) -> (EventLine, Cursor<EventLine>) {
        let view = self.view.lock();
        let mut names = self.node.clone();
        for name in view.names() {
            names += &format!(" {name}");
        }
        let line = self.line(SystemTime::now(), EventKind::Snapshot, None, view.n(), names);
        (line, self.log.tail(0))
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
            loss_percent: None,
            changes: Vec::new(),
        }
    }
}

impl Entry for EventLine {
    /// Returns zero, because the event log is limited only by the number of events, not by their
    /// size.
    fn payload_bytes(&self) -> usize {
        0
    }
}

/// One client's stream of events.
pub(crate) struct EventReader {
    event_log: Arc<EventLog>,
    /// The client's position in the log, or `None` if the client needs a snapshot first.
    cursor: Option<Cursor<EventLine>>,
}

impl EventReader {
    /// Waits for the next event and its ID. Returns `None` once the node has stopped. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<(String, EventLine)> {
        if let Some(cursor) = &mut self.cursor
            && let Ok(line) = cursor.next(|_| true).await?
        {
            return Some((cursor.id(), line));
        }
        // Send a snapshot, since the client is either new or too far behind to catch up.
        let (line, cursor) = self.event_log.snapshot();
        let id = cursor.id();
        self.cursor = Some(cursor);
        Some((id, line))
    }
}

#[cfg(test)]
mod tests {
    use chisme::test_util::MemberFixture;
    use chisme::{Member, MemberState};

    use super::*;
    use crate::agent::streams::replay_log::MAX_ENTRIES;

    fn event_log() -> Arc<EventLog> {
        Arc::new(EventLog {
            node: "n1@a".to_owned(),
            view: Mutex::default(),
            log: ReplayLog::new("5e55".to_owned()),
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
        let (first, line) = reader.next().await.expect("the log is open");
        assert_eq!((first.as_str(), line.event), ("5e55-0", EventKind::Snapshot));
        flap(&event_log, 1);
        let (id, line) = reader.next().await.expect("the log is open");
        assert_eq!((id.as_str(), line.event), ("5e55-1", EventKind::Up));
        let (id, line) = event_log.follow(Some(&id)).next().await.expect("the log is open");
        assert_eq!((id.as_str(), line.event), ("5e55-2", EventKind::Down));
        let (id, line) = event_log.replay(60).next().await.expect("the log is open");
        assert_eq!((id.as_str(), line.event), ("5e55-1", EventKind::Up));
    }

    #[tokio::test]
    async fn unknown_event_id_starts_with_a_snapshot() {
        let event_log = event_log();
        flap(&event_log, MAX_ENTRIES as u64);
        let last = 2 * MAX_ENTRIES as u64;
        for known in ["5e55-1", "5e55-999999", "5e55-18446744073709551615", "0123-5", "nonsense"] {
            let (id, line) = event_log.follow(Some(known)).next().await.expect("the log is open");
            assert_eq!((id, line.event), (format!("5e55-{last}"), EventKind::Snapshot), "{known}");
        }
        let oldest = format!("5e55-{}", last - MAX_ENTRIES as u64);
        let (_, line) = event_log.follow(Some(&oldest)).next().await.expect("the log is open");
        assert_eq!(line.event, EventKind::Up);
    }
}

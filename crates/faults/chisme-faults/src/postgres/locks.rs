//! Finds out which sessions hold locks, and which statements wait for them.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use chisme_test::internal::HostId;

use super::control::Control;
use super::session::{Session, State};
use super::sql::Usage;
use crate::process::Process;
use crate::world::lock;
use crate::world::locks::{HeldLock, LockKind};
use crate::world::tcp::SocketId;
use crate::world::timeline::{Source, shorten};

/// The timeline shows a wait for a lock that lasts this long. Shorter ones are routine.
const LONG_WAIT: Duration = Duration::from_millis(100);

/// The maximum number of characters of a statement in a report.
const MAX_STATEMENT: usize = 200;

/// What the run knows about the client of a session.
pub(super) struct Client {
    host: HostId,
    /// The server's end of the connection.
    socket: SocketId,
    /// When the latest wait began that the timeline has shown.
    logged_wait: Option<Duration>,
    /// The latest statement that has waited long for this session's present locks.
    blocked_statement: Option<String>,
}

impl Client {
    pub(super) const fn new(host: HostId, socket: SocketId) -> Self {
        Self { host, socket, logged_wait: None, blocked_statement: None }
    }

    /// Returns when the session's wait is to be logged.
    pub(super) fn log_due(&self, session: &Session) -> Option<Duration> {
        let is_new_wait = session.state == State::Busy && self.logged_wait != Some(session.since);
        is_new_wait.then_some(session.since + LONG_WAIT)
    }
}

/// The waits that were last found to have no cycle: the process and the start of each.
#[derive(Default)]
pub(super) struct Waits(Vec<String>);

impl Waits {
    /// Returns whether each of these server processes waits for a lock, and none in a cycle.
    pub(super) fn are_blocked(&mut self, pids: &[i32], control: &mut Control) -> io::Result<bool> {
        // A restart loop can queue hundreds of sessions behind one lock. Asking for the blockers of
        // each is slow then, and only a new wait can close a cycle.
        let waits = control.query(&format!(
            "select pid || ' ' || waitstart from pg_locks
             where not granted and waitstart is not null and pid = any(array{pids:?}) order by pid"
        ))?;
        if waits.len() == pids.len() && waits == self.0 {
            return Ok(true);
        }
        // Ask twice, because a process may free another one just before it blocks itself.
        let are_blocked = all_have_blockers(pids, control)? && all_have_blockers(pids, control)?;
        if are_blocked {
            self.0 = waits;
        }
        Ok(are_blocked)
    }
}

/// Returns false if a process has no blocker, or if some block each other.
fn all_have_blockers(pids: &[i32], control: &mut Control) -> io::Result<bool> {
    let rows = control.query(&format!(
        "select array_to_string(pid || pg_blocking_pids(pid) || pg_safe_snapshot_blocking_pids(pid), ' ')
         from unnest(array{pids:?}) as pid"
    ))?;
    let mut waits = BTreeMap::new();
    for row in &rows {
        let Some((waiter, blockers)) = row.split_once(' ') else { return Ok(false) };
        waits.insert(waiter, blockers);
    }
    Ok(!has_cycle(waits))
}

/// Removes the waiters whose blockers do not wait themselves, until only cycles are left (Kahn's
/// algorithm). A recursive query does the same, but took minutes for a queue of 70 waiters.
fn has_cycle(mut waits: BTreeMap<&str, &str>) -> bool {
    loop {
        let before = waits.clone();
        for (waiter, blockers) in &before {
            if !blockers.split(' ').any(|blocker| waits.contains_key(blocker)) {
                waits.remove(waiter);
            }
        }
        if waits.len() == before.len() {
            return !waits.is_empty();
        }
    }
}

/// Logs each statement that has waited long, with the hosts that it waits for.
pub(super) fn log_waits(
    sessions: &mut [(&Session, &mut Client)],
    control: &mut Control,
    process: &Process,
) -> io::Result<()> {
    for index in 0..sessions.len() {
        let (session, client) = &mut sessions[index];
        if client.log_due(session).is_none_or(|due| due > process.elapsed()) {
            continue;
        }
        client.logged_wait = Some(session.since);
        let (pid, waiter) = (session.pid, client.host);
        let query = format!("select query from pg_stat_activity where pid = {pid}");
        let statement = control.query(&query)?.concat();
        let statement = statement.split_whitespace().collect::<Vec<_>>().join(" ");
        let statement = shorten(&statement, MAX_STATEMENT);
        let blockers = control.query(&format!("select unnest(pg_blocking_pids({pid}))"))?;
        let mut holders = Vec::new();
        for (other, client) in sessions.iter_mut() {
            if blockers.contains(&other.pid.to_string()) {
                client.blocked_statement = Some(statement.clone());
                holders.push(process.world.name(client.host));
            }
        }
        holders.sort_unstable();
        holders.dedup();
        if !holders.is_empty() {
            let text = format!("waits for a lock of {}: {statement}", holders.join(", "));
            process.world.log(waiter, Source::LockWait, text);
        }
    }
    Ok(())
}

pub(super) fn publish_holders(
    sessions: &mut [(&Session, &mut Client)],
    control: &mut Control,
    usage: Usage,
    process: &Process,
) -> io::Result<()> {
    let mut advisory = Vec::new();
    if usage.has_advisory_locks {
        advisory =
            control.query("select pid from pg_locks where locktype = 'advisory' and granted")?;
    }
    let mut held = Vec::new();
    for (session, client) in sessions {
        let kind = if advisory.contains(&session.pid.to_string()) {
            LockKind::Advisory
        } else if session.state == State::Idle && session.transaction_start.is_some() {
            LockKind::Transaction
        } else {
            client.blocked_statement = None;
            continue;
        };
        let blocked_statement = client.blocked_statement.clone();
        held.push(HeldLock { kind, holder: client.host, socket: client.socket, blocked_statement });
    }
    lock(&process.world.locks).held.insert(process.id, held);
    Ok(())
}

//! Tracks which hosts hold locks in a database, so that faults can aim at them, and so that a
//! report can name the host that has left a lock behind.

#![cfg_attr(
    not(all(unix, feature = "postgres")),
    allow(dead_code, reason = "only the Postgres bridge reports locks")
)]

use std::collections::BTreeMap;

use chisme_test::internal::HostId;

use super::tcp::{SocketId, Tcp};

#[derive(Debug, Default)]
pub(crate) struct Locks {
    /// The sessions that hold locks, by the host of their database.
    pub(crate) held: BTreeMap<HostId, Vec<HeldLock>>,
}

#[derive(Clone, Debug)]
pub(crate) struct HeldLock {
    pub(crate) kind: LockKind,
    pub(crate) holder: HostId,
    /// The database's end of the holder's connection.
    pub(crate) socket: SocketId,
    /// The latest statement that has waited long for this session.
    pub(crate) blocked_statement: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LockKind {
    /// An advisory lock, which can outlast a transaction. Migration tools take one.
    Advisory,
    /// Whatever an open transaction has locked.
    Transaction,
}

impl Locks {
    pub(crate) fn all(&self) -> impl Iterator<Item = &HeldLock> {
        self.held.values().flatten()
    }

    /// Returns a lock that nobody can release, and that a statement has waited for. An advisory
    /// lock counts without a waiter too, because others may only try to take it.
    pub(crate) fn abandoned(&self, tcp: &Tcp) -> Option<&HeldLock> {
        let mut abandoned: Vec<_> =
            self.all().filter(|held| tcp.is_abandoned(held.socket)).collect();
        abandoned
            .retain(|held| held.blocked_statement.is_some() || held.kind == LockKind::Advisory);
        abandoned.into_iter().max_by_key(|held| held.blocked_statement.is_some())
    }
}

impl HeldLock {
    /// Says that the host called `holder` has left this lock behind, and which setting helps.
    pub(crate) fn explain(&self, holder: &str) -> String {
        let situation = match &self.blocked_statement {
            Some(statement) => format!("`{statement}` waits for a lock that {holder} holds."),
            None => format!("A session of {holder} still holds an advisory lock."),
        };
        let remedy = match self.kind {
            LockKind::Advisory => {
                "Set `tcp_keepalives_idle`, `tcp_keepalives_interval`, `tcp_keepalives_count` and `tcp_user_timeout` for the service's role, so that Postgres notices and ends the session."
            }
            LockKind::Transaction => {
                "Set `idle_in_transaction_session_timeout` for the service's role, so that Postgres rolls the transaction back. The `tcp_keepalives` settings together with `tcp_user_timeout` end such a session too."
            }
        };
        format!(
            "{situation} That connection is dead, but Postgres has not been told, and by default keeps the session for over two hours. {remedy} If you have done that, and the time is longer than this run, raise `Simulation::time_scale`."
        )
    }
}

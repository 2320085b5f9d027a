//! Connections whose packets no longer arrive, although neither end has been told.

use std::collections::BTreeSet;
use std::time::Duration;

use chisme_test::internal::HostId;

use super::socket::State;
use super::{Connection, Path, SocketId, Tcp};

impl Tcp {
    /// Kills the open connections of the links that a blackhole has just hit. A connection that is
    /// still being set up counts as a new one.
    pub(super) fn apply_blackholes(&mut self) {
        let links = std::mem::take(&mut self.blackholes);
        if links.is_empty() {
            return;
        }
        for Connection { client, server, path } in self.connections.values_mut() {
            let is_hit = client.host.zip(server.host).is_some_and(|link| links.contains(&link));
            if is_hit && client.state != State::Connecting {
                *path = Path::Dead;
            }
        }
    }

    /// Returns the hosts whose process still believes in a dead connection.
    pub(crate) fn hosts_with_dead_connections(&self) -> BTreeSet<HostId> {
        let sockets = self.dead().flat_map(|both| [&both.client, &both.server]);
        sockets.filter(|socket| socket.is_open()).filter_map(|socket| socket.host).collect()
    }

    /// Returns whether keepalive will end a dead connection within `time`, or retransmissions will,
    /// which take 15 minutes.
    ///
    /// Retransmissions alone do not count for a dependency. A database that has nothing to send
    /// would keep the same session for hours, so waiting for them would only slow the search down.
    pub(crate) fn will_time_out_within(
        &self,
        time: Duration,
        is_dependency: impl Fn(HostId) -> bool,
    ) -> bool {
        for socket in self.dead().flat_map(|both| [&both.client, &both.server]) {
            let Some(host) = socket.host.filter(|_| socket.is_open()) else { continue };
            let retransmits = !socket.outbox.is_empty() && !is_dependency(host);
            if retransmits || socket.has_keepalive_within(time) {
                return true;
            }
        }
        false
    }

    /// Returns whether a server still keeps a connection open whose client cannot use it again.
    pub(crate) fn is_abandoned(&self, server: SocketId) -> bool {
        let (SocketId::Client(id) | SocketId::Server(id)) = server;
        let Some(Connection { client, server, path }) = self.connections.get(&id) else {
            return false;
        };
        server.is_open() && (*path == Path::Dead || client.has_reset())
    }

    fn dead(&self) -> impl Iterator<Item = &Connection> {
        self.connections.values().filter(|connection| connection.path == Path::Dead)
    }
}

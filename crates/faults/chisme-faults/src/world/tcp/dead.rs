//! Connections whose packets no longer arrive, although neither end has been told.

use std::collections::BTreeSet;
use std::net::SocketAddr;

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

    /// Returns each host that may be waiting on a dead connection which it has opened, with the
    /// address that it has called. An idle server keeps its end too, but that is rarely what fails.
    pub(crate) fn stuck_callers(&self) -> Vec<(HostId, SocketAddr)> {
        let mut stuck = Vec::new();
        for connection in self.connections.values() {
            let Connection { client, server, .. } = connection;
            let Some(host) = client.host else { continue };
            if !connection.is_dead_for_client() {
                continue;
            }
            // This is a spare connection in a pool, whose owner has moved on.
            if client.outbox.is_empty() && self.has_working_connection(host, server.addr) {
                continue;
            }
            stuck.push((host, server.addr));
        }
        stuck
    }

    fn has_working_connection(&self, host: HostId, to: SocketAddr) -> bool {
        self.connections.values().any(|connection| {
            let Connection { client, server, .. } = connection;
            (client.host, server.addr) == (Some(host), to)
                && client.is_open()
                && !connection.is_dead_for_client()
        })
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

impl Connection {
    /// Returns whether the client still believes in the connection, although a blackhole has hit it
    /// or the server's host has forgotten it.
    fn is_dead_for_client(&self) -> bool {
        let Self { client, server, path } = self;
        let is_forgotten = server.has_reset() && server.outbox.is_empty();
        client.is_open() && !client.readiness().has_eof && (*path == Path::Dead || is_forgotten)
    }
}

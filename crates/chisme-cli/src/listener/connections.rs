//! Tracks the open connections of a listener and evicts connections to enforce its limits.
//!
//! A full listener does not refuse new clients, because early clients could then lock everyone else
//! out. Instead, it evicts a connection from the address that uses the most of the exhausted
//! resource. At the connection limit, it evicts that address's oldest connection. At the memory
//! limit, it evicts the connection that holds the most memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use metrics::{Counter, counter, describe_counter};
use tokio::sync::oneshot;

use super::source::Source;
use super::worker::Turn;

/// The memory limit for a listener's unsent responses. A single response counts for at most half of
/// this limit, so a response that exceeds the limit can still be sent.
const MAX_MEMORY_BYTES: usize = 16 * 1024 * 1024;

const EVICTED_METRIC: &str = "chisme_client_connections_evicted_total";

/// Identifies a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Id {
    source: Source,
    number: u64,
}

pub(super) struct Connections {
    by_source: BTreeMap<Source, Group>,
    max_connections: usize,
    count: usize,
    memory: usize,
    last_number: u64,
    evicted: Counter,
}

/// The connections from one source.
#[derive(Default)]
struct Group {
    turn: Turn,
    memory: usize,
    /// Keyed by sequence number, so the oldest connection comes first.
    connections: BTreeMap<u64, Connection>,
}

struct Connection {
    memory: usize,
    /// Dropping this sender closes the connection.
    _evict: oneshot::Sender<()>,
}

/// The resource that a listener has run out of.
#[derive(Clone, Copy)]
enum Resource {
    Connections,
    Memory,
}

impl Connections {
    pub(super) fn new(listener: &'static str, max_connections: usize) -> Self {
        describe_counter!(
            EVICTED_METRIC,
            "Client connections closed or refused because of a listener limit"
        );
        Self {
            by_source: BTreeMap::new(),
            max_connections,
            count: 0,
            memory: 0,
            last_number: 0,
            evicted: counter!(EVICTED_METRIC, "listener" => listener),
        }
    }

    /// Adds a connection. Returns its ID and the [`Turn`] lock shared by all connections from
    /// `source`.
    pub(super) fn add(&mut self, source: Source, evict: oneshot::Sender<()>) -> (Id, Turn) {
        self.last_number += 1;
        let id = Id { source, number: self.last_number };
        let group = self.by_source.entry(source).or_default();
        group.connections.insert(id.number, Connection { memory: 0, _evict: evict });
        let turn = group.turn.clone();
        self.count += 1;
        if self.count > self.max_connections {
            self.evict(Resource::Connections);
        }
        (id, turn)
    }

    /// Returns how many connections to accept in one batch. This is below the connection limit so
    /// that connections in the same batch do not evict each other.
    pub(super) fn max_burst(&self) -> usize {
        self.max_connections * 4 / 5
    }

    /// Returns whether `source` already has its fair share of connections and should be refused
    /// under overload. Also records the refusal in the metrics.
    pub(super) fn refuses(&self, source: Source) -> bool {
        let Some(group) = self.by_source.get(&source) else { return false };
        let share = self.max_burst() / self.by_source.len();
        if group.connections.len() < share {
            return false;
        }
        self.evicted.increment(1);
        true
    }

    pub(super) fn set_memory(&mut self, id: Id, bytes: usize) {
        let Some(group) = self.by_source.get_mut(&id.source) else { return };
        let Some(connection) = group.connections.get_mut(&id.number) else { return };
        // Cap the recorded size. Otherwise a response larger than the limit would always cause its
        // own connection to be evicted.
        let bytes = bytes.min(MAX_MEMORY_BYTES / 2);
        self.memory = self.memory - connection.memory + bytes;
        group.memory = group.memory - connection.memory + bytes;
        connection.memory = bytes;
        while self.memory > MAX_MEMORY_BYTES {
            self.evict(Resource::Memory);
        }
    }

    /// Removes a connection. Does nothing if it was already evicted.
    pub(super) fn remove(&mut self, id: Id) {
        let Some(group) = self.by_source.get_mut(&id.source) else { return };
        let Some(connection) = group.connections.remove(&id.number) else { return };
        self.count -= 1;
        self.memory -= connection.memory;
        group.memory -= connection.memory;
        if group.connections.is_empty() {
            self.by_source.remove(&id.source);
        }
    }

    /// Closes one connection from the source that uses the most of `resource`.
    fn evict(&mut self, resource: Resource) {
        let heaviest = self.by_source.iter().max_by_key(|(_, group)| group.rank(resource));
        let (&source, group) = heaviest.expect("a limit is exceeded, so there is a connection");
        let number = match resource {
            Resource::Connections => group.oldest(),
            Resource::Memory => group.largest(),
        };
        tracing::debug!(?source, "evicted a client connection at a listener limit");
        self.evicted.increment(1);
        self.remove(Id { source, number });
    }
}

impl Group {
    /// Returns the eviction priority. The group with the highest rank loses a connection first.
    fn rank(&self, resource: Resource) -> (usize, Reverse<u64>) {
        let usage = match resource {
            Resource::Connections => self.connections.len(),
            Resource::Memory => self.memory,
        };
        (usage, Reverse(self.oldest()))
    }

    fn oldest(&self) -> u64 {
        *self.connections.keys().next().expect("empty groups are removed")
    }

    fn largest(&self) -> u64 {
        let connections = self.connections.iter();
        let largest = connections.min_by_key(|(_, connection)| Reverse(connection.memory));
        *largest.expect("empty groups are removed").0
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    struct Opened(Id, oneshot::Receiver<()>);

    fn open(connections: &mut Connections, host: u8) -> Opened {
        let (evict, evicted) = oneshot::channel();
        let (id, _) = connections.add(Source::Ip([10, 0, 0, host].into()), evict);
        Opened(id, evicted)
    }

    /// Renders each connection as `o` (open) or `x` (evicted).
    fn picture(opened: &mut [Opened]) -> String {
        let mut picture = String::new();
        for Opened(_, evicted) in opened {
            picture.push(if evicted.try_recv() == Err(TryRecvError::Empty) { 'o' } else { 'x' });
        }
        picture
    }

    #[test]
    fn address_with_most_connections_loses_its_oldest() {
        let mut connections = Connections::new("test", 4);
        let mut opened = [1, 2, 2, 2, 2, 3].map(|host| open(&mut connections, host));
        assert_eq!(picture(&mut opened), "oxxooo");
    }

    #[test]
    fn oldest_connection_is_evicted_when_addresses_tie() {
        let mut connections = Connections::new("test", 3);
        let mut opened = [2, 3, 1, 9, 0].map(|host| open(&mut connections, host));
        assert_eq!(picture(&mut opened), "xxooo");
    }

    #[test]
    fn overload_refuses_only_addresses_that_have_their_share() {
        let mut connections = Connections::new("test", 10);
        let _opened = [1, 2, 2, 2, 2, 2, 2].map(|host| open(&mut connections, host));
        let refused =
            [1, 2, 3].map(|host| connections.refuses(Source::Ip([10, 0, 0, host].into())));
        assert_eq!(refused, [false, true, false]);
    }

    #[test]
    fn address_with_most_memory_loses_its_largest_response() {
        let mut connections = Connections::new("test", 10);
        let mut opened = [1, 2, 2, 2, 2].map(|host| open(&mut connections, host));
        for (Opened(id, _), sixteenths) in opened.iter().zip([7, 0, 3, 4, 3]) {
            connections.set_memory(*id, sixteenths * MAX_MEMORY_BYTES / 16);
        }
        assert_eq!(picture(&mut opened), "oooxo");
        for Opened(id, _) in opened {
            connections.remove(id);
        }
        assert_eq!((connections.count, connections.memory, connections.by_source.len()), (0, 0, 0));
    }

    #[test]
    fn response_above_the_memory_limit_is_sent() {
        let mut connections = Connections::new("test", 10);
        let mut opened = [open(&mut connections, 1)];
        connections.set_memory(opened[0].0, 2 * MAX_MEMORY_BYTES);
        assert_eq!(picture(&mut opened), "o");
    }
}

//! Tracks the open connections of a listener and evicts connections to enforce its limits.
//!
//! A full listener does not refuse new clients, because early clients could then lock everyone else
//! out. Instead, it evicts a connection from the address that uses the most of the exhausted
//! resource. At the memory limit, it evicts the connection that holds the most memory.
//!
//! At the connection limit, it refuses that address's newest blocking query, or else evicts its
//! oldest connection. Clients repeat a blocking query at once, so evicting the oldest would cut all
//! of them in turn.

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
    /// How many of the connections are blocking queries.
    blocking: usize,
    /// Keyed by sequence number, so the oldest connection comes first.
    connections: BTreeMap<u64, Connection>,
}

struct Connection {
    memory: usize,
    /// Dropping this sender closes the connection. Sending lets it finish outside of the table.
    evict: oneshot::Sender<()>,
    /// Set during a blocking query. Dropping this sender refuses the query.
    refuse: Option<oneshot::Sender<()>>,
}

/// The number of the connection that a group would lose. Among equally heavy groups, the greatest
/// value loses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Victim {
    Oldest(Reverse<u64>),
    NewestBlocking(u64),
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
        group.connections.insert(id.number, Connection { memory: 0, evict, refuse: None });
        let turn = group.turn.clone();
        self.count += 1;
        if self.count > self.max_connections {
            self.free_a_connection();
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
            self.free_memory();
        }
    }

    /// Marks a connection as a blocking query, which is refused by dropping `refuse`.
    pub(super) fn begin_blocking(&mut self, id: Id, refuse: oneshot::Sender<()>) {
        let Some(group) = self.by_source.get_mut(&id.source) else { return };
        let Some(connection) = group.connections.get_mut(&id.number) else { return };
        if connection.refuse.replace(refuse).is_none() {
            group.blocking += 1;
        }
    }

    pub(super) fn end_blocking(&mut self, id: Id) {
        let Some(group) = self.by_source.get_mut(&id.source) else { return };
        let Some(connection) = group.connections.get_mut(&id.number) else { return };
        if connection.refuse.take().is_some() {
            group.blocking -= 1;
        }
    }

    /// Removes a connection. Does nothing if it was already evicted.
    pub(super) fn remove(&mut self, id: Id) {
        self.take(id);
    }

    fn take(&mut self, id: Id) -> Option<Connection> {
        let group = self.by_source.get_mut(&id.source)?;
        let connection = group.connections.remove(&id.number)?;
        self.count -= 1;
        self.memory -= connection.memory;
        group.memory -= connection.memory;
        group.blocking -= usize::from(connection.refuse.is_some());
        if group.connections.is_empty() {
            self.by_source.remove(&id.source);
        }
        Some(connection)
    }

    /// Takes one connection from the source that has the most.
    fn free_a_connection(&mut self) {
        let max_burst = self.max_burst();
        let groups = self.by_source.iter();
        let ranks =
            groups.map(|(source, one)| (one.connections.len(), one.victim(max_burst), *source));
        let (_, victim, source) = ranks.max().expect("the limit is exceeded");
        match victim {
            Victim::Oldest(Reverse(number)) => self.evict(Id { source, number }),
            Victim::NewestBlocking(number) => {
                let connection = self.take(Id { source, number }).expect("it is in the table");
                self.evicted.increment(1);
                // Leave the connection open for the response that explains the refusal.
                _ = connection.evict.send(());
            }
        }
    }

    /// Closes the largest response of the source that holds the most memory.
    fn free_memory(&mut self) {
        let groups = self.by_source.iter();
        let heaviest = groups.max_by_key(|(_, group)| (group.memory, Reverse(group.oldest())));
        let (&source, group) = heaviest.expect("the limit is exceeded");
        self.evict(Id { source, number: group.largest() });
    }

    fn evict(&mut self, id: Id) {
        tracing::debug!(source = ?id.source, "evicted a client connection at a listener limit");
        self.evicted.increment(1);
        self.remove(id);
    }
}

impl Group {
    /// Chooses a blocking query unless the other connections exceed one batch of accepts. Below
    /// that, the oldest of them may be a health probe that has not been read yet.
    fn victim(&self, max_burst: usize) -> Victim {
        let mut connections = self.connections.iter();
        if self.blocking > 0 && self.connections.len() - self.blocking <= max_burst {
            let newest = connections.rfind(|(_, one)| one.refuse.is_some());
            return Victim::NewestBlocking(*newest.expect("one is counted").0);
        }
        let oldest = connections.find(|(_, one)| one.refuse.is_none());
        Victim::Oldest(Reverse(*oldest.expect("empty groups are removed").0))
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

    /// Opens a connection whose request is a blocking query.
    fn block(connections: &mut Connections, host: u8) -> Opened {
        let opened = open(connections, host);
        connections.begin_blocking(opened.0, oneshot::channel().0);
        opened
    }

    /// Renders each connection as `o` (open), `r` (refused) or `x` (evicted).
    fn picture(opened: &mut [Opened]) -> String {
        let mut picture = String::new();
        for Opened(_, evicted) in opened {
            picture.push(match evicted.try_recv() {
                Err(TryRecvError::Empty) => 'o',
                Ok(()) => 'r',
                Err(TryRecvError::Closed) => 'x',
            });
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
    fn address_with_most_connections_loses_its_newest_blocking_query() {
        let mut connections = Connections::new("test", 5);
        let mut opened = [2, 2, 2, 2, 1, 2, 2].map(|host| block(&mut connections, host));
        assert_eq!(picture(&mut opened), "ooororo");
    }

    #[test]
    fn newest_blocking_query_is_refused_when_addresses_tie() {
        let mut connections = Connections::new("test", 3);
        let mut opened = [3, 1, 2, 9, 0].map(|host| block(&mut connections, host));
        assert_eq!(picture(&mut opened), "oorro");
    }

    #[test]
    fn other_connections_take_at_most_a_batch_from_blocking_queries() {
        let mut connections = Connections::new("test", 10);
        let mut queries = [1; 10].map(|host| block(&mut connections, host));
        connections.end_blocking(queries[0].0);
        let mut others = [1; 10].map(|host| open(&mut connections, host));
        assert_eq!(picture(&mut queries), "xoorrrrrrr");
        assert_eq!(picture(&mut others), "xxoooooooo");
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

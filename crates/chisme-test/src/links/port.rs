//! A node's port on the in-memory network: datagrams, ICMP errors and lifelines.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use chisme::test_util::{
    Addresses, Bound, BoxFuture, Connecting, Connection, Listener, Received, Transport,
    wanted_endpoints,
};
use chisme_proto::MAX_DATAGRAM;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::clock::HostClock;
use super::hosts::HostId;
use super::lifeline::{Lifeline, Side};
use super::state::{Datagram, Destination, Inbox, SharedState};

/// Each port queues at most `MAX_DATAGRAMS` datagrams and [`MAX_CONNECTIONS`] incoming connections.
/// Any excess is dropped.
const MAX_DATAGRAMS: usize = 1_024;
const MAX_CONNECTIONS: usize = 128;

/// Opens a node's port on `host`, at one or two addresses.
pub(crate) fn bind(
    state: &SharedState,
    host: HostId,
    clock: HostClock,
    addrs: &[SocketAddr],
) -> Bound {
    let (datagram_sender, datagrams) = mpsc::channel(MAX_DATAGRAMS);
    let (connection_sender, connections) = mpsc::channel(MAX_CONNECTIONS);
    let inbox = Inbox { datagrams: datagram_sender, connections: connection_sender };
    let mut locked = state.lock();
    let mut bound = Vec::new();
    for &wanted in addrs {
        let port = if wanted.port() == 0 { locked.hosts.dynamic_port() } else { wanted.port() };
        let mut addr = SocketAddr::new(wanted.ip(), port);
        locked.bind(host, addr, &inbox).map_err(|error| (wanted, error))?;
        if addr.ip().is_unspecified() {
            addr.set_ip(locked.hosts.ip(host));
        }
        bound.push(addr);
    }
    Ok(Box::new(Port {
        state: state.clone(),
        host,
        clock,
        sources: bound.clone(),
        bound,
        inbox,
        datagrams,
        in_flight: VecDeque::new(),
        connections: Some(Backlog(connections)),
    }))
}

struct Port {
    state: SharedState,
    host: HostId,
    clock: HostClock,
    bound: Vec<SocketAddr>,
    /// The addresses that packets come from: the advertised ones, as if a NAT forwarded them.
    sources: Vec<SocketAddr>,
    inbox: Inbox,
    datagrams: mpsc::Receiver<Datagram>,
    /// In-flight datagrams taken from `datagrams`, sorted by arrival time.
    in_flight: VecDeque<Datagram>,
    /// The queue of incoming connections. `None` once `listen` has taken it.
    connections: Option<Backlog>,
}

struct Backlog(mpsc::Receiver<(Connection, SocketAddr)>);

impl Port {
    /// Sends a datagram. Returns whether an ICMP "port unreachable" comes back.
    fn transmit(&self, bytes: &[u8], to: SocketAddr) -> bool {
        let mut state = self.state.lock();
        match state.route(self.host, to) {
            Destination::Port(peer, inbox) => {
                let arrives = self.clock.elapsed() + state.latency(self.host, peer);
                let datagram = Datagram { from: self.source(to), bytes: bytes.to_vec(), arrives };
                _ = inbox.datagrams.try_send(datagram);
                false
            }
            Destination::ClosedPort(peer) => state.delivers(peer, self.host),
            Destination::Lost => false,
        }
    }

    fn enqueue(&mut self, datagram: Datagram) {
        if self.in_flight.len() < MAX_DATAGRAMS {
            let index = self.in_flight.partition_point(|other| other.arrives <= datagram.arrives);
            self.in_flight.insert(index, datagram);
        }
    }

    fn round_trip(&self, to: SocketAddr) -> Duration {
        let state = self.state.lock();
        let peer = state.hosts.locate(self.host, to).unwrap_or(self.host);
        2 * state.latency(self.host, peer)
    }

    fn source(&self, to: SocketAddr) -> SocketAddr {
        let same_family = self.sources.iter().find(|addr| addr.is_ipv4() == to.is_ipv4());
        *same_family.unwrap_or(&self.sources[0])
    }
}

impl Transport for Port {
    fn local_addrs(&self) -> Vec<SocketAddr> {
        self.bound.clone()
    }

    fn advertise(&mut self, wanted: &[SocketAddr]) -> Addresses {
        let endpoints =
            wanted_endpoints(&self.bound, if wanted.is_empty() { &self.bound } else { wanted });
        if !wanted.is_empty() {
            for addr in endpoints.iter() {
                // If another node has this port, the address leads to that node, as on a real host.
                if self.state.lock().bind(self.host, addr, &self.inbox).is_ok() {
                    self.sources.insert(0, addr);
                }
            }
        }
        Addresses {
            endpoints,
            is_guess: false,
            all: self.sources.iter().map(SocketAddr::ip).collect(),
        }
    }

    fn readable(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            loop {
                let first =
                    self.in_flight.front().map(|first| self.clock.instant_at(first.arrives));
                tokio::select! {
                    biased;
                    () = sleep_until(first.unwrap_or_else(Instant::now)), if first.is_some() => return,
                    Some(datagram) = self.datagrams.recv() => self.enqueue(datagram),
                }
            }
        })
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<Received> {
        while let Ok(datagram) = self.datagrams.try_recv() {
            self.enqueue(datagram);
        }
        let now = self.clock.elapsed();
        let arrived = self.in_flight.pop_front_if(|first| first.arrives <= now);
        let Datagram { from, bytes, arrives } = arrived.ok_or(io::ErrorKind::WouldBlock)?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(Received { age: Some(now - arrives), ..Received::one(from, bytes.len()) })
    }

    fn send(&mut self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        self.transmit(bytes, to);
        Ok(())
    }

    fn send_probe(&mut self, bytes: &[u8], to: SocketAddr) -> Option<BoxFuture<'static, bool>> {
        Some(after(self.round_trip(to), self.transmit(bytes, to)))
    }

    fn probe_host(&self, member: SocketAddr) -> BoxFuture<'static, io::Result<()>> {
        let round_trip = self.round_trip(member);
        let mut state = self.state.lock();
        let answer = match state.route(self.host, member) {
            Destination::Port(peer, _) if state.delivers(peer, self.host) => Ok(()),
            Destination::ClosedPort(peer) if state.delivers(peer, self.host) => {
                Err(io::ErrorKind::ConnectionRefused.into())
            }
            _ => Err(io::ErrorKind::TimedOut.into()),
        };
        after(round_trip, answer)
    }

    fn connect(&self, to: SocketAddr) -> Connecting {
        let shared = self.state.clone();
        let host = self.host;
        let from = self.source(to);
        let round_trip = self.round_trip(to);
        Box::pin(async move {
            sleep(round_trip).await;
            let mut state = shared.lock();
            let (peer, inbox) = match state.route(host, to) {
                Destination::Port(peer, inbox) if state.delivers(peer, host) => (peer, inbox),
                Destination::ClosedPort(peer) if state.delivers(peer, host) => {
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                _ => return Err(io::ErrorKind::TimedOut.into()),
            };
            drop(state);
            // Size the buffer for what a lifeline carries: one length-prefixed datagram.
            let (ours, theirs) = tokio::io::duplex(2 * MAX_DATAGRAM);
            let theirs = Box::new(Lifeline::new(theirs, &shared, peer, Side::Accepting));
            inbox.connections.try_send((theirs, from)).map_err(|_| io::ErrorKind::TimedOut)?;
            Ok(Box::new(Lifeline::new(ours, &shared, host, Side::Connecting(peer))) as Connection)
        })
    }

    fn listen(&mut self) -> Vec<(SocketAddr, io::Result<Box<dyn Listener>>)> {
        match self.connections.take() {
            Some(backlog) => vec![(self.bound[0], Ok(Box::new(backlog)))],
            None => Vec::new(),
        }
    }
}

fn after<T: Send + 'static>(round_trip: Duration, answer: T) -> BoxFuture<'static, T> {
    Box::pin(async move {
        sleep(round_trip).await;
        answer
    })
}

impl Listener for Backlog {
    fn next(&mut self) -> BoxFuture<'_, io::Result<(Connection, SocketAddr)>> {
        Box::pin(async { self.0.recv().await.ok_or(io::ErrorKind::NotConnected.into()) })
    }
}

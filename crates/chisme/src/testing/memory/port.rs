//! A node's port on the in-memory network: datagrams, ICMP errors and lifelines.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use chisme_proto::MAX_DATAGRAM;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::lifeline::Lifeline;
use super::state::{Datagram, Destination, Inbox, SharedState};
use crate::net::transport::{Connecting, Connection, Listener, Received, Transport};
use crate::system::BoxFuture;
use crate::testing::host::Link;

/// Each port queues at most `MAX_DATAGRAMS` datagrams and [`MAX_CONNECTIONS`] incoming connections.
/// Any excess is dropped.
const MAX_DATAGRAMS: usize = 1_024;
const MAX_CONNECTIONS: usize = 128;

#[derive(Debug)]
pub(super) struct MemoryLink {
    pub(super) state: SharedState,
    pub(super) ip: IpAddr,
    pub(super) clock_rate: f64,
}

impl Link for MemoryLink {
    fn ip(&self) -> IpAddr {
        self.ip
    }

    fn bind(&self, port: u16) -> BoxFuture<'_, io::Result<Box<dyn Transport>>> {
        Box::pin(async move {
            let (datagram_sender, datagrams) = mpsc::channel(MAX_DATAGRAMS);
            let (connection_sender, connections) = mpsc::channel(MAX_CONNECTIONS);
            let inbox = Inbox { datagrams: datagram_sender, connections: connection_sender };
            let addr = self.state.lock().bind(self.ip, port, inbox)?;
            let state = self.state.clone();
            let port = Port {
                state,
                addr,
                datagrams,
                in_flight: VecDeque::new(),
                connections: Some(connections),
            };
            Ok(Box::new(port) as Box<dyn Transport>)
        })
    }

    fn look_up<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Option<IpAddr>> {
        Box::pin(async { self.state.lock().look_up(host) })
    }

    fn clock_rate(&self) -> f64 {
        self.clock_rate
    }

    fn adopt(&self, node: AbortHandle) {
        self.state.lock().add_node(self.ip, node);
    }
}

struct Port {
    state: SharedState,
    addr: SocketAddr,
    datagrams: mpsc::Receiver<Datagram>,
    /// In-flight datagrams taken from `datagrams`, sorted by arrival time.
    in_flight: VecDeque<Datagram>,
    /// The queue of incoming connections. `None` once `listen` has taken it.
    connections: Option<Backlog>,
}

type Backlog = mpsc::Receiver<(DuplexStream, SocketAddr)>;

impl Port {
    /// Sends a datagram. Returns whether an ICMP "port unreachable" comes back.
    fn transmit(&self, bytes: &[u8], to: SocketAddr) -> bool {
        let mut state = self.state.lock();
        match state.route(self.addr.ip(), to) {
            Destination::Port(inbox) => {
                let arrives = Instant::now() + state.latency(self.addr.ip(), to.ip());
                let datagram = Datagram { from: self.addr, bytes: bytes.to_vec(), arrives };
                _ = inbox.datagrams.try_send(datagram);
                false
            }
            Destination::ClosedPort => state.delivers(to.ip(), self.addr.ip()),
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
        2 * self.state.lock().latency(self.addr.ip(), to.ip())
    }
}

impl Transport for Port {
    fn local_addrs(&self) -> Vec<SocketAddr> {
        vec![self.addr]
    }

    fn readable(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            loop {
                let first = self.in_flight.front().map(|first| first.arrives);
                tokio::select! {
                    biased;
                    () = sleep_until(first.unwrap_or_else(Instant::now)), if first.is_some() => return,
                    Some(datagram) = self.datagrams.recv() => self.enqueue(datagram),
                    // The channel is closed because the node was killed, so nothing more can
                    // arrive.
                    else => std::future::pending().await,
                }
            }
        })
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<Received> {
        while let Ok(datagram) = self.datagrams.try_recv() {
            self.enqueue(datagram);
        }
        let has_arrived =
            self.in_flight.front().is_some_and(|first| first.arrives <= Instant::now());
        let arrived = if has_arrived { self.in_flight.pop_front() } else { None };
        let Datagram { from, bytes, arrives } = arrived.ok_or(io::ErrorKind::WouldBlock)?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(Received { age: Some(arrives.elapsed()), ..Received::one(from, bytes.len()) })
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
        let returns = state.delivers(member.ip(), self.addr.ip());
        let answer = match state.route(self.addr.ip(), member) {
            Destination::Port(_) if returns => Ok(()),
            Destination::ClosedPort if returns => Err(io::ErrorKind::ConnectionRefused.into()),
            _ => Err(io::ErrorKind::TimedOut.into()),
        };
        after(round_trip, answer)
    }

    fn connect(&self, to: SocketAddr) -> Connecting {
        let (shared, from) = (self.state.clone(), self.addr);
        let round_trip = self.round_trip(to);
        Box::pin(async move {
            sleep(round_trip).await;
            let mut state = shared.lock();
            let inbox = match state.route(from.ip(), to) {
                Destination::Port(inbox) => inbox,
                Destination::ClosedPort if state.delivers(to.ip(), from.ip()) => {
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                Destination::ClosedPort | Destination::Lost => {
                    return Err(io::ErrorKind::TimedOut.into());
                }
            };
            // Size the buffer for what a lifeline carries: one length-prefixed datagram.
            let (ours, theirs) = tokio::io::duplex(2 * MAX_DATAGRAM);
            let is_answered = state.delivers(to.ip(), from.ip());
            if !is_answered || inbox.connections.try_send((theirs, from)).is_err() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            let lifeline =
                Lifeline { stream: ours, state: shared.clone(), local: from.ip(), peer: to.ip() };
            Ok(Box::new(lifeline) as Connection)
        })
    }

    fn listen(&mut self) -> Vec<(SocketAddr, io::Result<Box<dyn Listener>>)> {
        match self.connections.take() {
            Some(backlog) => vec![(self.addr, Ok(Box::new(backlog)))],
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
        Box::pin(async {
            let (stream, from) = self.recv().await.ok_or(io::ErrorKind::NotConnected)?;
            Ok((Box::new(stream) as Connection, from))
        })
    }
}

//! Reads and sends the node's datagrams.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::mem::take;
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{Input, ProbeId};

use super::Driver;
use super::stale::StaleFilter;
use crate::net::transport::{MAX_RECEIVE_BYTES, Received, Transport};

/// The maximum number of datagrams to read before handling an expired timer. This is enough to
/// drain a default-sized socket buffer on Linux.
const MAX_DATAGRAMS: usize = 1_024;

/// How long the driver reads datagrams before it yields to other tasks.
const MAX_READ_TIME: Duration = Duration::from_millis(5);

/// The backoff after a socket receive error.
const RECEIVE_ERROR_PAUSE: Duration = Duration::from_millis(10);

/// The node's main socket, and its filters.
pub(super) struct Socket {
    pub(super) transport: Box<dyn Transport>,
    buffer: Vec<u8>,
    /// The addresses that fault injection blocks.
    pub(super) blocked: BTreeSet<SocketAddr>,
    pub(super) stale_filter: StaleFilter,
    pub(super) lost: Losses,
}

/// The number of lost datagrams, by cause. `Status` describes each counter.
#[derive(Default)]
pub(super) struct Losses {
    pub(super) blocked: u64,
    pub(super) stale: u64,
    pub(super) not_sent: u64,
    pub(super) not_received: u64,
}

impl Socket {
    pub(super) fn new(transport: Box<dyn Transport>) -> Self {
        Self {
            transport,
            buffer: vec![0; MAX_RECEIVE_BYTES],
            blocked: BTreeSet::new(),
            stale_filter: StaleFilter::default(),
            lost: Losses::default(),
        }
    }

    /// Returns whether a datagram from or to `peer` is blocked, and if so counts it.
    fn drop_if_blocked(&mut self, peer: SocketAddr) -> bool {
        let is_blocked = self.blocked.contains(&peer);
        self.lost.blocked += u64::from(is_blocked);
        is_blocked
    }
}

impl Driver {
    /// Passes pending datagrams to the node.
    pub(super) async fn read_arrived(&mut self) {
        let mut buffer = take(&mut self.socket.buffer);
        let result = self.read_batch(&mut buffer).await;
        self.socket.buffer = buffer;
        if result.is_err_and(|error| error.kind() != ErrorKind::WouldBlock) {
            self.socket.lost.not_received += 1;
            // Back off, because a failing socket that stays readable would cause a busy loop.
            tokio::time::sleep(RECEIVE_ERROR_PAUSE).await;
        }
    }

    /// Stops after [`MAX_DATAGRAMS`] so that a flood cannot starve the timers. The limit is a count
    /// rather than a duration: otherwise, an overloaded node would stop early and suspect members
    /// whose acks are still in the socket buffer.
    async fn read_batch(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let mut begun = self.platform.now();
        self.socket.stale_filter.begin_batch(begun);
        for n in 0..MAX_DATAGRAMS {
            let result = self.socket.transport.try_receive(buffer);
            self.socket.stale_filter.note_read(self.platform.now());
            let received = result?;
            if self.socket.drop_if_blocked(received.from) {
                continue;
            }
            self.input_segments(&received, buffer);
            self.socket.transport.end_of_datagram();
            if n % 16 == 15 && self.platform.now() - begun >= MAX_READ_TIME {
                tokio::task::yield_now().await;
                begun = self.platform.now();
            }
        }
        Ok(())
    }

    /// Splits one read into datagrams, because the kernel may have joined several.
    fn input_segments(&mut self, received: &Received, buffer: &[u8]) {
        let &Received { from, len, segment_len, age } = received;
        let is_stale = self.socket.stale_filter.is_stale(age);
        let mut rest = &buffer[..len];
        loop {
            let (bytes, later) = rest.split_at(segment_len.min(rest.len()));
            if is_stale {
                self.socket.lost.stale += 1;
                self.input(Input::StaleDatagram { from, bytes });
            } else {
                #[cfg(feature = "metrics")]
                self.metrics.received.count(bytes);
                self.input(Input::Datagram { from, bytes });
            }
            if later.is_empty() {
                return;
            }
            rest = later;
        }
    }

    pub(super) fn transmit(&mut self, to: SocketAddr, bytes: &[u8], probe: Option<ProbeId>) {
        if self.socket.drop_if_blocked(to) {
            return;
        }
        #[cfg(feature = "metrics")]
        self.metrics.sent.count(bytes);
        if let Some(probe) = probe
            && self.probes.processes.has_room()
            && let Some(refused) = self.socket.transport.send_probe(bytes, to)
        {
            let answer = async move { refused.await.then_some(Input::Refused(probe)) };
            self.probes.processes.spawn(to, answer);
            return;
        }
        if let Err(error) = self.socket.transport.send(bytes, to) {
            self.socket.lost.not_sent += 1;
            if self.node.depends_on(to) {
                self.warnings.send_failed(to, &error, self.platform.now());
            }
        }
    }

    /// Sends a datagram from a temporary socket and spawns a task that waits for the reply.
    pub(super) fn transmit_from_new_socket(&mut self, to: SocketAddr, bytes: &[u8]) {
        if self.socket.drop_if_blocked(to) || !self.probes.has_room_for_reply() {
            return;
        }
        match self.socket.transport.send_from_new_socket(bytes, to) {
            Some(reply) => _ = self.probes.replies.spawn(async move { Some((to, reply.await?)) }),
            // Simulated transports have no temporary sockets, so fall back to the main socket.
            None => self.transmit(to, bytes, None),
        }
    }
}

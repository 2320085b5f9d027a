//! UDP as the kernels of all hosts see it. `chisme-libc`'s tests compare the behaviour with Linux.
//!
//! A datagram leaves its host at the end of the tick in which it was sent, and the faults of that
//! moment decide its fate. A lossy link also duplicates datagrams, and a slow link reorders them.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::task::Waker;
use std::time::Duration;

use chisme_test::internal::{HostId, Hosts, State as Network};

use super::TICK;
use super::tcp::Readiness;

/// Linux's default for `net.core.rmem_default` and `net.core.rmem_max`.
pub const BUFFER_BYTES: usize = 212_992;

/// About what Linux charges a receive buffer for each datagram, besides its payload.
const OVERHEAD_BYTES: usize = 768;

/// How much can be under way from one host to another. Further datagrams on that link are lost.
const MAX_LINK_BYTES: usize = 32 * 1024 * 1024;

/// A lossy link delivers one in this many datagrams twice.
const DUPLICATE_IN: u64 = 10;

#[derive(Debug, Default)]
pub(crate) struct Udp {
    sockets: BTreeMap<UdpId, Socket>,
    next_id: UdpId,
    /// The datagrams that have not left their hosts yet.
    outgoing: Vec<Packet>,
    /// By the time of arrival, and then in the order of departure.
    in_flight: BTreeMap<(Duration, u64), Packet>,
    departures: u64,
    /// What is under way on each link, by sender and receiver.
    link_bytes: BTreeMap<(HostId, HostId), usize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UdpId(u64);

/// A datagram that a socket has received.
#[derive(Clone, Debug)]
pub struct Datagram {
    /// The sender.
    pub from: SocketAddr,
    /// The payload.
    pub bytes: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Socket {
    host: HostId,
    /// The port is 0 until the socket is bound.
    pub(crate) addr: SocketAddr,
    /// The only sender that a connected socket accepts.
    pub(crate) peer: Option<SocketAddr>,
    /// `IPV6_V6ONLY`. Otherwise a socket at `[::]` gets IPv4 datagrams too.
    pub(crate) is_v6_only: bool,
    received: VecDeque<Datagram>,
    used_bytes: usize,
    buffer_bytes: usize,
    /// Whether the peer's host has reported a closed port. The next call returns that error.
    is_refused: bool,
    /// Is woken by each datagram and error.
    pub(crate) watcher: Option<Waker>,
}

#[derive(Clone, Debug)]
struct Packet {
    sender: HostId,
    receiver: HostId,
    from: SocketAddr,
    to: SocketAddr,
    sent: Duration,
    content: Content,
}

#[derive(Clone, Debug)]
enum Content {
    Data(Vec<u8>),
    /// ICMP's "port unreachable".
    ClosedPort,
}

impl Udp {
    /// Opens a socket. `unspecified` is the address of its family, with port 0.
    pub(crate) fn open(&mut self, host: HostId, unspecified: SocketAddr) -> UdpId {
        let socket = Socket {
            host,
            addr: unspecified,
            peer: None,
            is_v6_only: false,
            received: VecDeque::new(),
            used_bytes: 0,
            buffer_bytes: BUFFER_BYTES,
            is_refused: false,
            watcher: None,
        };
        let id = self.next_id;
        self.next_id.0 += 1;
        self.sockets.insert(id, socket);
        id
    }

    pub(crate) fn socket(&mut self, id: UdpId) -> io::Result<&mut Socket> {
        self.sockets.get_mut(&id).ok_or(ErrorKind::NotConnected.into())
    }

    /// Gives a socket its address. Port 0 selects a free port.
    pub(crate) fn bind(
        &mut self,
        hosts: &mut Hosts,
        id: UdpId,
        mut addr: SocketAddr,
    ) -> io::Result<()> {
        let &mut Socket { host, addr: before, .. } = self.socket(id)?;
        if before.port() != 0 {
            return Err(ErrorKind::InvalidInput.into());
        }
        let is_automatic = addr.port() == 0;
        // Of this many ports, one is free.
        for _ in 0..self.sockets.len() {
            if is_automatic {
                addr.set_port(hosts.dynamic_port());
            }
            if self.is_free(id, addr) {
                self.socket(id)?.addr = addr;
                hosts.take(host, canonical(addr));
                return Ok(());
            }
        }
        Err(ErrorKind::AddrInUse.into())
    }

    /// Returns whether no other socket of the host gets any datagram that `id` would at `addr`.
    fn is_free(&self, id: UdpId, addr: SocketAddr) -> bool {
        let Socket { host, is_v6_only, .. } = self.sockets[&id];
        !self.sockets.values().any(|other| {
            other.host == host
                && (covers(other.addr, other.is_v6_only, addr)
                    || covers(addr, is_v6_only, other.addr))
        })
    }

    /// Sets the peer. As in Linux, the socket also takes the address from which it would send.
    pub(crate) fn connect(
        &mut self,
        hosts: &mut Hosts,
        id: UdpId,
        peer: SocketAddr,
    ) -> io::Result<()> {
        let peer = destination(peer);
        let source = self.source(hosts, id, peer)?;
        let socket = self.socket(id)?;
        socket.addr = socket.in_own_family(source);
        socket.peer = Some(socket.in_own_family(peer));
        Ok(())
    }

    pub(crate) fn send(
        &mut self,
        hosts: &mut Hosts,
        id: UdpId,
        (to, bytes): (SocketAddr, Vec<u8>),
        now: Duration,
    ) -> io::Result<()> {
        let to = destination(to);
        let from = self.source(hosts, id, to)?;
        let socket = self.socket(id)?;
        socket.check_refusal()?;
        let sender = socket.host;
        let Some(receiver) = hosts.locate(sender, to) else { return Ok(()) };
        let packet =
            Packet { sender, receiver, from, to, sent: now, content: Content::Data(bytes) };
        let link_bytes = self.link_bytes.entry((sender, receiver)).or_default();
        if *link_bytes < MAX_LINK_BYTES {
            *link_bytes += packet.size();
            self.outgoing.push(packet);
        }
        Ok(())
    }

    pub(crate) fn close(&mut self, id: UdpId) {
        self.sockets.remove(&id);
    }

    /// Closes the sockets of a host's process, which has not sent anything from `unsent` on.
    pub(crate) fn close_all(&mut self, host: HostId, unsent: Duration) {
        self.sockets.retain(|_, socket| socket.host != host);
        self.outgoing.retain(|packet| packet.sender != host || packet.sent < unsent);
    }

    /// Returns the links on which a process has sent since the last delivery.
    pub(crate) fn sends(&self, now: Duration) -> impl Iterator<Item = (HostId, HostId)> {
        let latest = self.outgoing.iter().filter(move |packet| packet.sent + TICK >= now);
        latest.map(|packet| (packet.sender, packet.receiver))
    }

    /// Sends off the new datagrams, and delivers those that are due. `frozen` says since when each
    /// frozen process has been frozen.
    pub(crate) fn deliver(
        &mut self,
        network: &mut Network,
        frozen: &BTreeMap<HostId, Duration>,
        now: Duration,
    ) {
        for mut packet in std::mem::take(&mut self.outgoing) {
            // A process freezes just before its last writes. See `Fault::freeze`.
            let is_held = frozen.get(&packet.sender).is_some_and(|at| packet.sent + TICK >= *at);
            if is_held || packet.sent > now {
                self.outgoing.push(packet);
            } else {
                packet.sent = packet.sent.max(now.saturating_sub(TICK));
                self.depart(network, packet);
            }
        }
        while let Some(first) = self.in_flight.first_entry().filter(|first| first.key().0 <= now) {
            let packet = first.remove();
            self.arrive(network, packet, now);
        }
        self.link_bytes.clear();
        for packet in self.outgoing.iter().chain(self.in_flight.values()) {
            *self.link_bytes.entry((packet.sender, packet.receiver)).or_default() += packet.size();
        }
    }

    /// Returns the address from which a socket sends to `to`, and binds the socket if necessary.
    fn source(&mut self, hosts: &mut Hosts, id: UdpId, to: SocketAddr) -> io::Result<SocketAddr> {
        let &mut Socket { host, addr, is_v6_only, .. } = self.socket(id)?;
        if is_v6_only && to.is_ipv4() {
            return Err(ErrorKind::NetworkUnreachable.into());
        }
        // Linux does not let a loopback address leave its host.
        let is_remote = !to.ip().is_loopback() && hosts.locate(host, to) != Some(host);
        if is_remote && canonical(addr).ip().is_loopback() {
            return Err(ErrorKind::InvalidInput.into());
        }
        if addr.port() == 0 {
            self.bind(hosts, id, addr)?;
        }
        let mut source = canonical(self.socket(id)?.addr);
        if source.ip().is_unspecified() {
            source.set_ip(if to.ip().is_loopback() { to.ip() } else { hosts.ip(host) });
            // Several hosts can have a loopback address, and the answer must find this one.
            if source.ip().is_loopback() {
                hosts.take(host, source);
            }
        }
        Ok(source)
    }

    fn depart(&mut self, network: &mut Network, packet: Packet) {
        let link = (packet.sender, packet.receiver);
        if !network.delivers(packet.sender, packet.receiver) {
            return;
        }
        if network.faults.losses.contains_key(&link)
            && network.random().is_multiple_of(DUPLICATE_IN)
        {
            self.fly(network, packet.clone());
        }
        self.fly(network, packet);
    }

    /// On a slow link, a datagram takes between half of the latency and all of it.
    fn fly(&mut self, network: &mut Network, packet: Packet) {
        let mut latency = network.latency(packet.sender, packet.receiver);
        if latency > TICK {
            latency = latency * (50 + (network.random() % 51) as u32) / 100;
        }
        self.departures += 1;
        self.in_flight.insert((packet.sent + latency, self.departures), packet);
    }

    fn arrive(&mut self, network: &mut Network, packet: Packet, now: Duration) {
        let Packet { sender, receiver, from, to, content, .. } = packet;
        let mut sockets = self.sockets.values_mut();
        let socket = sockets.find(|socket| socket.host == receiver && socket.accepts(from, to));
        match (socket, content) {
            (Some(socket), Content::Data(bytes)) => socket.queue(from, bytes),
            (Some(socket), Content::ClosedPort) => socket.refuse(),
            (None, Content::Data(_)) => {
                let answer = Packet {
                    sender: receiver,
                    receiver: sender,
                    from: to,
                    to: from,
                    sent: now,
                    content: Content::ClosedPort,
                };
                self.depart(network, answer);
            }
            (None, Content::ClosedPort) => {}
        }
    }
}

impl Packet {
    const fn size(&self) -> usize {
        match &self.content {
            Content::Data(bytes) => bytes.len() + OVERHEAD_BYTES,
            Content::ClosedPort => OVERHEAD_BYTES,
        }
    }
}

impl Socket {
    /// Returns the next datagram, and leaves it in the socket.
    pub(crate) fn peek(&mut self) -> io::Result<Option<Datagram>> {
        self.check_refusal()?;
        Ok(self.received.front().cloned())
    }

    pub(crate) fn consume(&mut self) {
        if let Some(datagram) = self.received.pop_front() {
            self.used_bytes -= datagram.bytes.len() + OVERHEAD_BYTES;
        }
    }

    /// Follows `SO_RCVBUF`. Linux limits the value, and then doubles it.
    pub(crate) fn set_buffer(&mut self, requested: usize) {
        self.buffer_bytes = 2 * requested.min(BUFFER_BYTES);
    }

    /// Returns the error of a closed port, once.
    pub(crate) fn take_error(&mut self) -> Option<ErrorKind> {
        std::mem::take(&mut self.is_refused).then_some(ErrorKind::ConnectionRefused)
    }

    pub(crate) fn readiness(&self) -> Readiness {
        Readiness {
            is_readable: !self.received.is_empty(),
            is_writable: true,
            has_eof: false,
            error: self.is_refused.then_some(ErrorKind::ConnectionRefused),
        }
    }

    fn check_refusal(&mut self) -> io::Result<()> {
        self.take_error().map_or(Ok(()), |error| Err(error.into()))
    }

    fn accepts(&self, from: SocketAddr, to: SocketAddr) -> bool {
        covers(self.addr, self.is_v6_only, to)
            && self.peer.is_none_or(|peer| canonical(peer) == from)
    }

    /// Drops the datagram if the buffer is full. An empty buffer takes any datagram.
    fn queue(&mut self, from: SocketAddr, bytes: Vec<u8>) {
        let used_bytes = self.used_bytes + bytes.len() + OVERHEAD_BYTES;
        if used_bytes > self.buffer_bytes && !self.received.is_empty() {
            return;
        }
        self.used_bytes = used_bytes;
        self.received.push_back(Datagram { from: self.in_own_family(from), bytes });
        self.wake();
    }

    /// Only a connected socket learns of a closed port.
    fn refuse(&mut self) {
        if self.peer.is_some() {
            self.is_refused = true;
            self.wake();
        }
    }

    /// An IPv6 socket sees an IPv4 address in the form `::ffff:10.0.0.1`.
    fn in_own_family(&self, addr: SocketAddr) -> SocketAddr {
        match addr {
            SocketAddr::V4(v4) if self.addr.is_ipv6() => {
                (v4.ip().to_ipv6_mapped(), v4.port()).into()
            }
            _ => addr,
        }
    }

    fn wake(&self) {
        if let Some(watcher) = &self.watcher {
            watcher.wake_by_ref();
        }
    }
}

/// Turns `::ffff:10.0.0.1` into `10.0.0.1`.
fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// Returns where a datagram for `addr` goes. An unspecified address stands for loopback.
fn destination(addr: SocketAddr) -> SocketAddr {
    match addr.ip().to_canonical() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, addr.port()).into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, addr.port()).into(),
        _ => canonical(addr),
    }
}

/// Returns whether a socket at `bound` gets the datagrams for `addr`.
fn covers(bound: SocketAddr, is_v6_only: bool, addr: SocketAddr) -> bool {
    let addr = canonical(addr);
    if bound.port() != addr.port() {
        return false;
    }
    match bound.ip().to_canonical() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => addr.is_ipv4(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => addr.is_ipv6() || !is_v6_only,
        ip => ip == addr.ip(),
    }
}

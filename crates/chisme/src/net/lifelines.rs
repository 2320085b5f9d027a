//! Lifelines: idle TCP connections between nodes, which the kernel closes as soon as a process
//! exits.
//!
//! [`chisme_proto::Node`] decides which members get a lifeline, and whether to keep an incoming
//! one. An incoming connection gets the node's [`Greeting`]. It is closed if its first bytes do not
//! arrive within a second, or if the node rejects them.
//!
//! A host that vanishes closes no connection. Its lifelines are closed here once there are enough
//! of them to take the places of living members.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use chisme_proto::{Greeting, IpNet, LifelineId, MAX_DATAGRAM, SeedPort, Session, is_allowed};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::transport::{Connecting, Connection, Listener, Transport};
use crate::system::os;

/// The maximum number of incoming connections per listener. At most [`MAX_ACCEPTED_PER_IP`] of them
/// may come from one IP address. A node typically has three incoming lifelines.
const MAX_ACCEPTED: usize = 64;
const MAX_ACCEPTED_PER_IP: usize = 16;

/// How many incoming lifelines may stay open although their member is not up, or has opened a newer
/// one. Closing them all would make a partitioned member suspect a crash of this process.
const MAX_STALE: usize = MAX_ACCEPTED_PER_IP / 2;

/// The capacity of the queue that passes the listeners' events to the driver.
const MAX_PENDING_EVENTS: usize = 16;

/// How long to wait for the first message on an incoming connection.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(1);

/// The connect timeout for outgoing lifelines.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The backoff after an accept error, such as running out of file descriptors.
const ACCEPT_ERROR_PAUSE: Duration = Duration::from_millis(100);

/// The first and only message received on an incoming lifeline. The node inspects it to decide
/// whether to keep the connection open.
#[derive(Debug)]
pub(crate) struct FirstBytes {
    pub(crate) from: SocketAddr,
    pub(crate) bytes: Vec<u8>,
    pub(crate) connection: Incoming,
}

/// A handle to an incoming connection. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct Incoming(oneshot::Sender<()>);

/// A node's incoming and outgoing lifelines. Dropping this closes them all.
#[derive(Debug)]
pub(crate) struct Lifelines {
    opened: JoinSet<(LifelineId, io::Result<()>)>,
    handles: BTreeMap<LifelineId, AbortHandle>,
    accepted: mpsc::Receiver<LifelineEvent>,
    /// The incoming lifelines and the sessions that have opened them, oldest first.
    incoming: Vec<(Session, Incoming)>,
    _listeners: JoinSet<()>,
    is_listening: bool,
    /// `None` while the node is frozen.
    greeting: watch::Sender<Option<Greeting>>,
}

/// A lifeline event for the driver to handle.
#[derive(Debug)]
pub(crate) enum LifelineEvent {
    /// An outgoing lifeline has closed. `connected` has the error if it never connected.
    Ended {
        lifeline: LifelineId,
        connected: io::Result<()>,
    },
    /// A peer has opened a lifeline and sent its first message.
    Accepted(FirstBytes),
    /// A connection from this address was closed at a connection limit.
    Refused(IpAddr),
    AcceptFailed(io::Error),
}

impl Lifelines {
    /// Listens on the transport's addresses. An address that cannot be bound is skipped with a
    /// warning. Accepts connections from loopback and the `allowed` networks, or from anywhere if
    /// `allowed` is empty.
    ///
    /// # Errors
    /// Fails if the process has no file descriptor left.
    pub(crate) fn listen(transport: &mut dyn Transport, allowed: &[IpNet]) -> io::Result<Self> {
        let (sender, accepted) = mpsc::channel(MAX_PENDING_EVENTS);
        let mut listeners = JoinSet::new();
        let mut is_listening = true;
        let greeting = watch::Sender::new(Some(Greeting::Starting));
        for (addr, listener) in transport.listen() {
            match listener {
                Ok(listener) => {
                    let greeting = greeting.subscribe();
                    listeners.spawn(accept(listener, allowed.to_vec(), greeting, sender.clone()));
                }
                Err(error) if os::is_out_of_descriptors(&error) => return Err(error),
                Err(error) => {
                    is_listening = false;
                    tracing::warn!(%addr, %error, "cannot listen for TCP; peers will take a crash or a pause of this process for a dead host");
                }
            }
        }
        Ok(Self {
            opened: JoinSet::new(),
            handles: BTreeMap::new(),
            accepted,
            incoming: Vec::new(),
            _listeners: listeners,
            is_listening,
            greeting,
        })
    }

    /// Creates an instance without listeners, for a node that has lifelines disabled.
    pub(crate) fn none() -> Self {
        let (_, accepted) = mpsc::channel(MAX_PENDING_EVENTS);
        Self {
            opened: JoinSet::new(),
            handles: BTreeMap::new(),
            accepted,
            incoming: Vec::new(),
            _listeners: JoinSet::new(),
            is_listening: false,
            greeting: watch::Sender::new(Some(Greeting::Starting)),
        }
    }

    /// Returns whether this node is listening on all its addresses. If not, peers must not open
    /// lifelines to it, because another program may own the TCP port.
    pub(crate) const fn is_listening(&self) -> bool {
        self.is_listening
    }

    /// Sets the greeting that is sent to new incoming connections.
    pub(crate) fn set_greeting(&self, greeting: Greeting) {
        if *self.greeting.borrow() != Some(greeting) {
            self.greeting.send_replace(Some(greeting));
        }
    }

    /// Leaves new connections waiting until the next [`set_greeting`](Self::set_greeting).
    pub(crate) fn withhold_greeting(&self) {
        self.greeting.send_replace(None);
    }

    pub(crate) fn open(&mut self, id: LifelineId, connecting: Connecting, bytes: Vec<u8>) {
        let held = self.opened.spawn(async move { (id, hold(connecting, &bytes).await) });
        self.handles.insert(id, held);
    }

    pub(crate) fn close(&mut self, id: LifelineId) {
        if let Some(held) = self.handles.remove(&id) {
            held.abort();
        }
    }

    /// Keeps an incoming connection open as the lifeline of `session`.
    pub(crate) fn keep(&mut self, session: Session, connection: Incoming) {
        self.incoming.push((session, connection));
    }

    /// Closes the oldest of the stale incoming lifelines, until [`MAX_STALE`] are left.
    pub(crate) fn close_stale(&mut self, is_up: impl Fn(Session) -> bool) {
        self.incoming.retain(|(_, Incoming(connection))| !connection.is_closed());
        if self.incoming.len() <= MAX_STALE {
            return;
        }
        let mut seen = BTreeSet::new();
        let mut stale = 0;
        for index in (0..self.incoming.len()).rev() {
            let (session, _) = self.incoming[index];
            if seen.insert(session) && is_up(session) {
                continue;
            }
            stale += 1;
            if stale > MAX_STALE {
                self.incoming.remove(index);
            }
        }
    }

    pub(crate) async fn next_event(&mut self) -> LifelineEvent {
        loop {
            tokio::select! {
                biased;
                Some(ended) = self.opened.join_next() => {
                    // Ignore aborted tasks, because the node closed those lifelines itself.
                    if let Ok((lifeline, connected)) = ended {
                        self.handles.remove(&lifeline);
                        return LifelineEvent::Ended { lifeline, connected };
                    }
                }
                Some(event) = self.accepted.recv() => return event,
                else => std::future::pending().await,
            }
        }
    }
}

/// Opens a lifeline and waits until it closes. Fails if it never connected.
async fn hold(connecting: Connecting, bytes: &[u8]) -> io::Result<()> {
    let mut stream = timeout(CONNECT_TIMEOUT, connecting).await??;
    let len = u16::try_from(bytes.len()).expect("a datagram is far below 64 KiB");
    // Ignore a write error, because the read below also detects a broken connection.
    let _ = stream.write_all(&[&len.to_be_bytes(), bytes].concat()).await;
    if read_greeting(&mut stream).await.is_some() {
        wait_for_end(&mut stream).await;
    }
    Ok(())
}

/// Checks whether a chisme node is listening at the other end, by waiting for its greeting.
pub(crate) async fn probe(connecting: Connecting) -> SeedPort {
    let mut stream = match connecting.await {
        Ok(stream) => stream,
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => return SeedPort::Closed,
        Err(_) => return SeedPort::Silent,
    };
    // Send an empty message in case there is a protocol-sniffing proxy in between. Such a proxy
    // waits for the client to write first.
    _ = stream.write_all(&[0, 0]).await;
    read_greeting(&mut stream).await.map_or(SeedPort::Silent, SeedPort::Node)
}

async fn read_greeting(stream: &mut Connection) -> Option<Greeting> {
    let mut bytes = [0; Greeting::LEN];
    stream.read_exact(&mut bytes).await.ok()?;
    Greeting::from_bytes(&bytes)
}

/// Waits until the connection closes. Peers send no further data on a lifeline, so an unexpected
/// byte is treated as a close.
async fn wait_for_end(stream: &mut Connection) {
    let _ = stream.read(&mut [0]).await;
}

/// Accepts incoming lifelines. A connection is closed immediately if it would exceed a connection
/// limit or its source address is not allowed.
async fn accept(
    mut listener: Box<dyn Listener>,
    allowed: Vec<IpNet>,
    mut greetings: watch::Receiver<Option<Greeting>>,
    node: mpsc::Sender<LifelineEvent>,
) {
    let mut kept = JoinSet::new();
    let mut sources = BTreeMap::<IpAddr, usize>::new();
    loop {
        tokio::select! {
            biased;
            Some(Ok(source)) = kept.join_next() => {
                match sources.get_mut(&source) {
                    Some(count) if *count > 1 => *count -= 1,
                    _ => _ = sources.remove(&source),
                }
            }
            accepted = listener.next() => {
                let (stream, from) = match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        _ = node.try_send(LifelineEvent::AcceptFailed(error));
                        sleep(ACCEPT_ERROR_PAUSE).await;
                        continue;
                    }
                };
                let source = from.ip().to_canonical();
                // Always allow loopback, because a service mesh sidecar forwards connections from
                // there.
                if !source.is_loopback() && !is_allowed(source, &allowed) {
                    continue;
                }
                let from_one = sources.get(&source).copied().unwrap_or(0);
                if kept.len() >= MAX_ACCEPTED || from_one >= MAX_ACCEPTED_PER_IP {
                    _ = node.try_send(LifelineEvent::Refused(source));
                    continue;
                }
                sources.insert(source, from_one + 1);
                let Some(greeting) = wait_for_greeting(&mut greetings).await else { return };
                let node = node.clone();
                kept.spawn(async move {
                    keep(stream, SocketAddr::new(source, from.port()), greeting, node).await;
                    source
                });
            }
        }
    }
}

/// Waits until the node is not frozen, and returns its greeting. Returns `None` if it has stopped.
async fn wait_for_greeting(greetings: &mut watch::Receiver<Option<Greeting>>) -> Option<Greeting> {
    *greetings.wait_for(Option::is_some).await.ok()?
}

/// Sends the greeting, then holds the connection open for as long as the node keeps its handle.
async fn keep(
    mut stream: Connection,
    from: SocketAddr,
    greeting: Greeting,
    node: mpsc::Sender<LifelineEvent>,
) {
    let exchange = async {
        stream.write_all(greeting.to_bytes()).await.ok()?;
        read_first_bytes(&mut stream).await
    };
    let Ok(Some(bytes)) = timeout(FIRST_BYTES_TIMEOUT, exchange).await else { return };
    let (handle, dropped) = oneshot::channel();
    let first = FirstBytes { from, bytes, connection: Incoming(handle) };
    // If the node has stopped, this drops the handle.
    _ = node.send(LifelineEvent::Accepted(first)).await;
    // Drop the sender now rather than holding it for the lifetime of the connection.
    drop(node);
    tokio::select! {
        biased;
        _ = dropped => {}
        () = wait_for_end(&mut stream) => {}
    }
}

async fn read_first_bytes(stream: &mut Connection) -> Option<Vec<u8>> {
    let len = usize::from(stream.read_u16().await.ok()?);
    if len == 0 || len > MAX_DATAGRAM {
        return None;
    }
    let mut bytes = vec![0; len];
    stream.read_exact(&mut bytes).await.ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use chisme_proto::variants;
    use socket2::{Domain, Socket, Type};
    use tokio::net::TcpListener;
    use tokio::sync::oneshot::error::TryRecvError;
    use tokio::time::Instant;

    use super::*;

    /// Connects to `to` from the address 127.0.0.`host`.
    fn connect_from(host: u8, to: SocketAddr) -> std::net::TcpStream {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into()).expect("bind the socket");
        socket.connect(&to.into()).expect("connect");
        socket.set_read_timeout(Some(Duration::from_secs(120))).expect("not zero");
        socket.into()
    }

    /// Opens a connection from each of `hosts` and checks that the listener closes only the last
    /// one.
    async fn expect_only_last_refused(hosts: Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let addr = listener.local_addr().expect("a local address");
        let (node, _first_bytes) = mpsc::channel(MAX_PENDING_EVENTS);
        let (_sender, greeting) = watch::channel(Some(Greeting::Ready));
        tokio::spawn(accept(Box::new(listener), Vec::new(), greeting, node));
        // tokio does not auto-advance a paused clock while a blocking task runs, so no connection
        // can time out during these checks.
        let client = tokio::task::spawn_blocking(move || {
            let mut streams: Vec<_> = hosts.iter().map(|&host| connect_from(host, addr)).collect();
            let mut last = streams.pop().expect("there are hosts");
            assert_eq!(last.read(&mut [0]).expect("the connection closes cleanly"), 0);
            for mut stream in streams {
                stream.read_exact(&mut [0; Greeting::LEN]).expect("the greeting arrives");
                stream.set_nonblocking(true).expect("a socket");
                let error = stream.read(&mut [0]).expect_err("the connection is open");
                assert_eq!(error.kind(), ErrorKind::WouldBlock);
            }
        });
        client.await.expect("the checks hold");
    }

    #[tokio::test(start_paused = true)]
    async fn connections_per_ip_are_limited() {
        expect_only_last_refused(vec![1; 17]).await;
    }

    /// Linux only, because the test needs several loopback addresses.
    #[cfg(target_os = "linux")]
    mod linux {
        use super::expect_only_last_refused;

        #[tokio::test(start_paused = true)]
        async fn total_connections_are_limited() {
            expect_only_last_refused((10..).take(65).collect()).await;
        }
    }

    #[test]
    fn only_the_oldest_stale_lifelines_are_closed() {
        let [up, reconnecting] = [100, 200].map(|millis| variants::session(millis, 0));
        let down = (0..MAX_STALE as u64).map(|millis| variants::session(millis, 0));
        let mut lifelines = Lifelines::none();
        let mut connections = Vec::new();
        for session in [up, reconnecting].into_iter().chain(down).chain([reconnecting; 2]) {
            let (handle, dropped) = oneshot::channel();
            lifelines.keep(session, Incoming(handle));
            connections.push(dropped);
        }
        lifelines.close_stale(|session| session == up || session == reconnecting);
        let mut picture = String::new();
        for dropped in &mut connections {
            picture.push(if dropped.try_recv() == Err(TryRecvError::Empty) { 'o' } else { 'x' });
        }
        assert_eq!(picture, "oxxooooooooo");
    }

    #[tokio::test(start_paused = true)]
    async fn silent_client_is_disconnected_after_a_second() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let _stranger = connect_from(1, listener.local_addr().expect("a local address"));
        let (stream, from) = listener.accept().await.expect("a connection");
        let (node, _first_bytes) = mpsc::channel(MAX_PENDING_EVENTS);
        let accepted = Instant::now();
        keep(Box::new(stream), from, Greeting::Ready, node).await;
        assert_eq!(accepted.elapsed(), Duration::from_secs(1));
    }
}

//! The UDP and TCP listeners of the DNS server.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use chisme::Cluster;
use chisme::internal::{ClusterName, Resolver};
use metrics::{Counter, counter, describe_counter};
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::host_cache::HostCache;
use super::query::Transport;
use super::rate_limit::RateLimit;
use super::responder::{Reply, Responder};
use super::response;
use crate::agent::catalog::Listing;
use crate::agent::status::refusals::Refusals;
use crate::config::dns_domain::Domain;
use crate::config::host_address::bind_error;
use crate::config::settings::Settings;
use crate::listener::clients::{Client, Clients};
use crate::listener::socket;
use crate::listener::source::Source;
use crate::process::panics;

/// The maximum number of TCP connections.
pub(super) const MAX_CONNECTIONS: usize = 128;

/// The timeout for reading a query or writing a response over TCP.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);

const RATE_LIMITED_METRIC: &str = "chisme_dns_rate_limited_total";

/// The maximum size of a TCP query, or of a deferred UDP query. Typical queries are under 512
/// bytes.
const MAX_QUERY_BYTES: usize = 4096;

/// The size of the UDP receive buffer. With GRO, one read can return several datagrams.
const MAX_RECEIVED_BYTES: usize = 1 << 16;

/// The maximum number of UDP queries that can wait for host name lookups. Any further queries are
/// answered immediately from the cache.
const MAX_WAITING_QUERIES: usize = 256;

/// How many ephemeral ports to try in search of one that is free for both UDP and TCP.
const PORT_TRIES: usize = 50;

/// A DNS server that is bound but not yet started.
pub(crate) struct Server {
    sockets: Sockets,
    /// The runtime of the `dns` thread, which drives the sockets.
    runtime: Handle,
    domain: Domain,
    ttl: Duration,
    cluster: ClusterName,
}

/// A UDP socket and a TCP listener on the same port.
pub(super) struct Sockets {
    udp: UdpSocket,
    tcp: TcpListener,
}

/// A callback that builds the reply to a client's message.
type Respond = dyn Fn(&[u8], Transport, Source) -> Reply + Send + Sync;

impl Server {
    /// Binds the `--dns` address. Returns `None` if it is not set.
    pub(crate) async fn bind(settings: &Settings) -> anyhow::Result<Option<Self>> {
        let args = &settings.args;
        let Some(addr) = args.dns else { return Ok(None) };
        let runtime = socket::spawn_runtime("dns").context("cannot start a thread")?;
        let sockets = runtime.spawn(Sockets::bind(addr)).await?;
        let origin = settings.sources.origin("dns");
        let sockets = sockets.map_err(|error| bind_error(addr, &origin, &error))?;
        Ok(Some(Self {
            sockets,
            runtime,
            domain: args.dns_domain.clone(),
            ttl: args.dns_ttl,
            cluster: args.cluster.clone(),
        }))
    }

    /// Starts answering queries about the services of `cluster`, until the process exits.
    pub(crate) fn start(
        self,
        cluster: Cluster,
        refusals: Arc<Refusals>,
        resolver: Resolver,
    ) -> io::Result<()> {
        let domain = &self.domain;
        tracing::info!("serving DNS for {domain} on {}", self.sockets.local_addr()?);
        let view = move || Listing::of(&cluster).ok();
        let responder = Responder::new(domain, self.cluster.as_str(), self.ttl, refusals, view)
            .with_hosts(HostCache::new(resolver, self.runtime.clone()));
        let _runtime = self.runtime.enter();
        self.sockets
            .serve(move |message, transport, client| responder.answer(message, transport, client))
    }
}

impl Sockets {
    pub(super) async fn bind(addr: SocketAddr) -> io::Result<Self> {
        let mut tries = 0;
        loop {
            let udp = UdpSocket::bind(addr).await?;
            match socket::bind(udp.local_addr()?) {
                Ok(tcp) => return Ok(Self { udp, tcp }),
                // The ephemeral port chosen for UDP is already in use for TCP, so try another one.
                Err(_) if addr.port() == 0 && tries < PORT_TRIES => tries += 1,
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    /// Spawns tasks that answer every message with `respond`, until the process exits.
    pub(super) fn serve(
        self,
        respond: impl Fn(&[u8], Transport, Source) -> Reply + Send + Sync + 'static,
    ) -> io::Result<()> {
        let respond: Arc<Respond> = Arc::new(respond);
        let messages = UdpSocketState::new((&self.udp).into())?;
        let clients = Clients::new("dns", MAX_CONNECTIONS)?;
        let responder = UdpResponder::new(Arc::clone(&respond));
        tokio::spawn(answer_datagrams(self.udp, messages, responder));
        tokio::spawn(answer_connections(self.tcp, clients, respond));
        Ok(())
    }
}

/// Answers queries over UDP, within the rate limit.
struct UdpResponder {
    respond: Arc<Respond>,
    limit: RateLimit,
    rate_limited: Counter,
}

impl UdpResponder {
    fn new(respond: Arc<Respond>) -> Self {
        describe_counter!(RATE_LIMITED_METRIC, "UDP queries truncated by the DNS rate limit");
        let limit = RateLimit::new(Instant::now());
        Self { respond, limit, rate_limited: counter!(RATE_LIMITED_METRIC) }
    }

    fn answer(&mut self, query: &[u8], client: IpAddr) -> Reply {
        if !self.limit.allows(client, Instant::now()) {
            self.rate_limited.increment(1);
            return response::truncated(query).into();
        }
        let transport = if client.is_loopback() { Transport::LoopbackUdp } else { Transport::Udp };
        let reply = panics::isolate(|| (self.respond)(query, transport, Source::Ip(client)));
        let reply = reply.unwrap_or_default();
        self.limit.add(client, reply.message.as_ref().map_or(0, Vec::len));
        reply
    }
}

/// Serves UDP queries. A query that needs a host name lookup is deferred, so that it does not delay
/// other queries.
async fn answer_datagrams(udp: UdpSocket, messages: UdpSocketState, mut responder: UdpResponder) {
    let mut buffer = vec![0; MAX_RECEIVED_BYTES];
    let mut waiting: JoinSet<(Vec<u8>, RecvMeta)> = JoinSet::new();
    loop {
        let mut found = [RecvMeta::default()];
        let receive = udp.async_io(Interest::READABLE, || {
            let mut buffers = [IoSliceMut::new(&mut buffer)];
            messages.recv((&udp).into(), &mut buffers, &mut found)
        });
        let received = tokio::select! {
            received = receive => received,
            Some(Ok((query, meta))) = waiting.join_next() => {
                let reply = responder.answer(&query, meta.addr.ip().to_canonical());
                send_reply(&udp, &messages, &reply, &meta);
                continue;
            }
        };
        if let Err(error) = received {
            // UDP reports the failed delivery of an earlier response as a receive error, so log it
            // and keep serving.
            tracing::debug!(%error, "cannot send a DNS response");
            continue;
        }
        let [meta] = found;
        for query in buffer[..meta.len].chunks(meta.stride.max(1)) {
            let reply = responder.answer(query, meta.addr.ip().to_canonical());
            let may_wait = waiting.len() < MAX_WAITING_QUERIES && query.len() <= MAX_QUERY_BYTES;
            if reply.pending.is_empty() || !may_wait {
                send_reply(&udp, &messages, &reply, &meta);
                continue;
            }
            let query = query.to_vec();
            waiting.spawn(async move {
                reply.pending.wait().await;
                (query, meta)
            });
        }
    }
}

/// Sends a reply from the address that the query was sent to, since clients ignore replies from any
/// other address.
fn send_reply(udp: &UdpSocket, messages: &UdpSocketState, reply: &Reply, query: &RecvMeta) {
    let Some(message) = &reply.message else { return };
    let datagram = Transmit {
        destination: query.addr,
        ecn: None,
        contents: message,
        segment_size: None,
        src_ip: query.dst_ip.map(|ip| ip.to_canonical()),
    };
    // Ignore send errors, since the client will retry.
    _ = messages.try_send(udp.into(), &datagram);
}

async fn answer_connections(listener: TcpListener, clients: Clients, respond: Arc<Respond>) {
    let served = clients.accept(listener, std::future::pending(), |stream, client| {
        let respond = Arc::clone(&respond);
        async move {
            if let Err(error) = answer_connection(stream, client, respond).await {
                tracing::debug!(%error, "a DNS connection failed");
            }
        }
    });
    served.await;
}

/// Answers the queries on a TCP connection in order (RFC 7766), until the connection is closed or
/// times out.
async fn answer_connection(
    mut stream: TcpStream,
    client: Client,
    respond: Arc<Respond>,
) -> io::Result<()> {
    loop {
        let len = usize::from(timeout(TCP_TIMEOUT, stream.read_u16()).await??);
        if len > MAX_QUERY_BYTES {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut query = vec![0; len];
        timeout(TCP_TIMEOUT, stream.read_exact(&mut query)).await??;
        let mut reply = answer_on_worker(&client, &respond, query.clone()).await;
        if !reply.pending.is_empty() {
            reply.pending.wait().await;
            reply = answer_on_worker(&client, &respond, query).await;
        }
        let Some(answer) = reply.message else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let len = u16::try_from(answer.len()).expect("answers are not longer");
        let framed = [&len.to_be_bytes(), answer.as_slice()].concat();
        drop(answer);
        timeout(TCP_TIMEOUT, stream.write_all(&framed)).await??;
    }
}

async fn answer_on_worker(client: &Client, respond: &Arc<Respond>, query: Vec<u8>) -> Reply {
    let respond = Arc::clone(respond);
    let source = client.source();
    client.run(move || respond(&query, Transport::Tcp, source)).await.unwrap_or_default()
}

//! The UDP and TCP listeners of the DNS server.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use chisme_proto::ClusterName;
use metrics::{Counter, counter, describe_counter};
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::query::Transport;
use super::rate_limit::RateLimit;
use super::responder::Responder;
use super::response;
use crate::agent::catalog::Catalog;
use crate::agent::refusals::Refusals;
use crate::config::dns_domain::Domain;
use crate::config::host_address::bind_error;
use crate::config::settings::Settings;
use crate::listener::clients::{Client, Clients};
use crate::listener::socket;
use crate::listener::source::Source;
use crate::process::panics;

/// The maximum number of TCP connections.
pub(super) const MAX_CONNECTIONS: usize = 128;

/// How long a TCP client may take for its next query, and to read an answer.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);

const RATE_LIMITED_METRIC: &str = "chisme_dns_rate_limited_total";

/// The longest query by TCP in bytes. Those of usual clients have less than 512.
const MAX_QUERY_BYTES: usize = 4096;

/// The kernel may hand over several datagrams of a client at once. Together they have at most so many bytes.
const MAX_RECEIVED_BYTES: usize = 1 << 16;

/// How many ports are tried to find one that is free for both UDP and TCP.
const PORT_TRIES: usize = 50;

/// A DNS server that does not answer yet.
pub(crate) struct Server {
    sockets: Sockets,
    /// The thread that the sockets belong to.
    runtime: Handle,
    domain: Domain,
    ttl: Duration,
    cluster: ClusterName,
}

/// The sockets of a DNS server, both at the same port.
pub(super) struct Sockets {
    udp: UdpSocket,
    tcp: TcpListener,
}

/// Returns the answer to the message of a client, or none if it deserves none.
type Respond = dyn Fn(&[u8], Transport, Source) -> Option<Vec<u8>> + Send + Sync;

impl Server {
    /// Opens the address that the settings name. None if they name none.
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

    /// Answers from what the node knows, until the process ends.
    pub(crate) fn start(self, catalog: Arc<Catalog>, refusals: Arc<Refusals>) -> io::Result<()> {
        let domain = &self.domain;
        tracing::info!("serving DNS for {domain} on {}", self.sockets.local_addr()?);
        let view = move || catalog.listing().ok();
        let responder = Responder::new(domain, self.cluster.as_str(), self.ttl, refusals, view);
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
                // The kernel has chosen a port that is free for UDP only.
                Err(_) if addr.port() == 0 && tries < PORT_TRIES => tries += 1,
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    /// Answers all messages by `respond`, until the process ends.
    pub(super) fn serve(
        self,
        respond: impl Fn(&[u8], Transport, Source) -> Option<Vec<u8>> + Send + Sync + 'static,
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

    fn answer(&mut self, query: &[u8], client: IpAddr) -> Option<Vec<u8>> {
        if !self.limit.allows(client, Instant::now()) {
            self.rate_limited.increment(1);
            return response::truncated(query);
        }
        let answer = (self.respond)(query, Transport::Udp, Source::Ip(client))?;
        self.limit.add(client, answer.len());
        Some(answer)
    }
}

/// Answers each datagram from the address to which the client has sent it. Otherwise, the client would ignore the answer.
async fn answer_datagrams(udp: UdpSocket, messages: UdpSocketState, mut responder: UdpResponder) {
    let mut buffer = vec![0; MAX_RECEIVED_BYTES];
    loop {
        let mut found = [RecvMeta::default()];
        let received = udp.async_io(Interest::READABLE, || {
            let mut buffers = [IoSliceMut::new(&mut buffer)];
            messages.recv((&udp).into(), &mut buffers, &mut found)
        });
        if let Err(error) = received.await {
            // It concerns an earlier answer.
            tracing::debug!(%error, "cannot send a DNS response");
            continue;
        }
        let [RecvMeta { addr, len, stride, dst_ip, .. }] = found;
        for query in buffer[..len].chunks(stride.max(1)) {
            let answer = panics::isolate(|| responder.answer(query, addr.ip().to_canonical()));
            let Ok(Some(answer)) = answer else { continue };
            let datagram = Transmit {
                destination: addr,
                ecn: None,
                contents: &answer,
                segment_size: None,
                src_ip: dst_ip.map(|ip| ip.to_canonical()),
            };
            // If the kernel does not take it, the client asks again.
            _ = messages.try_send((&udp).into(), &datagram);
        }
    }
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

/// Answers the queries of a connection, one after the other (RFC 7766). Ends if the client closes it.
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
        let respond = Arc::clone(&respond);
        let source = client.source();
        let answer = client.run(move || respond(&query, Transport::Tcp, source)).await;
        let Ok(Some(answer)) = answer else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let len = u16::try_from(answer.len()).expect("answers are not longer");
        let framed = [&len.to_be_bytes(), answer.as_slice()].concat();
        drop(answer);
        timeout(TCP_TIMEOUT, stream.write_all(&framed)).await??;
    }
}

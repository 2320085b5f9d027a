//! Asks name servers. A name that the C library finds is found here too, and sooner if a server is
//! silent.
//!
//! hickory sends a query to several servers at once and returns the first answer, even an error.
//! Therefore each server has its own resolver here.

use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::pin::Pin;
use std::time::Duration;

use hickory_resolver::Resolver;
use hickory_resolver::config::{
    ConnectionConfig, NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts,
};
use hickory_resolver::net::runtime::{RuntimeProvider, TokioRuntimeProvider};
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::SeedError;

/// The maximum duration of a query, including all servers and the search list. The options
/// `timeout` and `attempts` of resolv.conf are ignored: they could only end it earlier.
const QUERY_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a server may be silent before the next one is asked too. Its answer still counts. If the seeds are found at a later
/// name of the search list, the names before it have this time, too.
const NEXT_SERVER_DELAY: Duration = Duration::from_millis(300);

/// The name servers in the order of their preference, and the search list.
#[derive(Clone)]
pub(super) struct NameServers {
    servers: Vec<Server>,
    search: Vec<Name>,
    /// Names with fewer dots are first looked up in the domains of the search list.
    ndots: usize,
}

/// How a server is asked. With UDP alone, a truncated answer would look like an empty one.
#[derive(Clone, Copy)]
enum Protocol {
    Udp,
    Tcp,
}

#[derive(Clone)]
struct Server {
    addr: SocketAddr,
    resolver: Resolver<Sockets>,
    /// For servers that reject queries with EDNS.
    without_edns: Resolver<Sockets>,
}

impl NameServers {
    /// Uses these servers without a search list.
    pub(super) fn new(addrs: &[SocketAddr]) -> Result<Self, SeedError> {
        Self::over(&[Protocol::Udp, Protocol::Tcp], addrs)
    }

    fn over(protocols: &[Protocol], addrs: &[SocketAddr]) -> Result<Self, SeedError> {
        let mut servers = Vec::new();
        for &addr in addrs {
            servers.push(Server::new(addr, protocols)?);
        }
        Ok(Self { servers, search: Vec::new(), ndots: 1 })
    }

    /// Reads the text of `/etc/resolv.conf`. Ignores invalid lines and domains.
    pub(super) fn parse(text: &[u8]) -> Result<Self, SeedError> {
        let text = String::from_utf8_lossy(text);
        let (config, _errors) = resolv_conf::Config::parse_with_errors(text.as_bytes());
        let mut addrs = Vec::new();
        for server in &config.nameservers {
            // The system converts the name of the interface in an address such as fe80::1%eth0.
            let Ok(found) = (server.to_string(), 53).to_socket_addrs() else { continue };
            for mut addr in found {
                // Answers come from the loopback address, and hickory compares the two.
                if addr.ip() == Ipv4Addr::UNSPECIFIED {
                    addr.set_ip(Ipv4Addr::LOCALHOST.into());
                }
                addrs.push(addr);
            }
        }
        if addrs.is_empty() {
            addrs.push((Ipv4Addr::LOCALHOST, 53).into());
        }
        let mut domains: Vec<String> = config.get_last_search_or_domain().cloned().collect();
        if domains.is_empty() {
            domains.extend(config.get_system_domain());
        }
        let mut servers =
            if config.use_vc { Self::over(&[Protocol::Tcp], &addrs)? } else { Self::new(&addrs)? };
        for domain in domains {
            if let Ok(domain) = Name::from_ascii(domain) {
                servers.search.push(domain);
            }
        }
        servers.ndots = config.ndots as usize;
        Ok(servers)
    }

    /// Returns the records of one type that `host` has.
    ///
    /// The servers are asked in order. The next one is asked after an error, or when the servers
    /// before it are silent. If a server says that the name does not exist, this is the result
    /// unless a server before it may still answer.
    pub(super) async fn query(
        &self,
        host: &str,
        records: RecordType,
    ) -> Result<Vec<RData>, SeedError> {
        let names = self.names(host)?;
        let until = Instant::now() + QUERY_TIMEOUT;
        let mut lookups = JoinSet::new();
        let mut errors = vec![None; self.servers.len()];
        let mut asked = 0;
        loop {
            if let Some(server) = self.servers.get(asked) {
                let lookup = server.clone().search(names.clone(), records);
                let number = asked;
                lookups.spawn(async move { (number, lookup.await) });
                asked += 1;
            }
            let mut patience = until;
            if asked < self.servers.len() {
                patience = until.min(Instant::now() + NEXT_SERVER_DELAY);
            }
            match tokio::time::timeout_at(patience, lookups.join_next()).await {
                Ok(Some(Ok((_, Ok(found))))) => return Ok(found),
                Ok(Some(Ok((number, Err(error))))) => errors[number] = Some(error),
                Ok(Some(Err(panicked))) => return Err(SeedError::Other(panicked.to_string())),
                Ok(None) => break,
                Err(_) if patience == until => break,
                Err(_) => {}
            }
            if is_no_such_name(&errors) {
                return Err(SeedError::NoSuchName);
            }
        }
        let errors = errors.into_iter().map(|error| error.unwrap_or(SeedError::Timeout));
        Err(errors.reduce(more_severe).unwrap_or(SeedError::Timeout))
    }

    /// Returns the full names to look up for `host`, in the order of the C library.
    fn names(&self, host: &str) -> Result<Vec<Name>, SeedError> {
        let mut name = Name::from_ascii(host).map_err(|e| SeedError::Other(e.to_string()))?;
        if name.is_fqdn() {
            return Ok(vec![name]);
        }
        let mut names = Vec::new();
        for domain in &self.search {
            // A name that becomes too long is skipped.
            names.extend(name.clone().append_domain(domain));
        }
        let dots = host.matches('.').count();
        name.set_fqdn(true);
        if dots >= self.ndots || name.is_localhost() {
            names.insert(0, name);
        } else {
            names.push(name);
        }
        Ok(names)
    }
}

/// Returns whether a server has said that the name does not exist, and all servers before it have
/// failed.
fn is_no_such_name(errors: &[Option<SeedError>]) -> bool {
    for error in errors {
        match error {
            Some(SeedError::NoSuchName) => return true,
            Some(_) => {}
            None => return false,
        }
    }
    false
}

impl Server {
    fn new(addr: SocketAddr, protocols: &[Protocol]) -> Result<Self, SeedError> {
        let mut connections = Vec::new();
        for protocol in protocols {
            let mut connection = match protocol {
                Protocol::Udp => ConnectionConfig::udp(),
                Protocol::Tcp => ConnectionConfig::tcp(),
            };
            connection.port = addr.port();
            connections.push(connection);
        }
        let server = NameServerConfig::new(addr.ip(), true, connections);
        let resolver = Self::resolver(addr, server.clone(), true)?;
        Ok(Self { addr, resolver, without_edns: Self::resolver(addr, server, false)? })
    }

    fn resolver(
        addr: SocketAddr,
        server: NameServerConfig,
        edns: bool,
    ) -> Result<Resolver<Sockets>, SeedError> {
        let config = ResolverConfig::from_parts(None, Vec::new(), vec![server]);
        let sockets = Sockets { server: addr, tokio: TokioRuntimeProvider::default() };
        let mut builder = Resolver::builder_with_config(config, sockets);
        let options: &mut ResolverOpts = builder.options_mut();
        options.timeout = QUERY_TIMEOUT;
        options.attempts = 1;
        options.cache_size = 0;
        options.use_hosts_file = ResolveHosts::Never;
        options.edns0 = edns;
        builder.build().map_err(|error| SeedError::Other(error.to_string()))
    }

    /// Returns the records of the first name that has some. Asks for the next name after an answer, or if the server is slow.
    async fn search(self, names: Vec<Name>, records: RecordType) -> Result<Vec<RData>, SeedError> {
        let mut answers = vec![None; names.len()];
        let mut next = names.into_iter().enumerate();
        let mut lookups = JoinSet::new();
        let mut end = Instant::now() + QUERY_TIMEOUT;
        loop {
            if let Some((place, name)) = next.next() {
                let server = self.clone();
                lookups.spawn(async move { (place, server.lookup(name, records).await) });
            }
            let mut wait_until = end;
            if next.len() > 0 {
                // Then it is the turn of the next name.
                wait_until = end.min(Instant::now() + NEXT_SERVER_DELAY);
            }
            match tokio::time::timeout_at(wait_until, lookups.join_next()).await {
                Ok(Some(Ok((place, answer)))) => {
                    if answer.is_ok() {
                        end = end.min(Instant::now() + NEXT_SERVER_DELAY);
                    }
                    answers[place] = Some(answer);
                }
                Ok(Some(Err(panicked))) => return Err(SeedError::Other(panicked.to_string())),
                Ok(None) => break,
                Err(_) if wait_until == end => break,
                Err(_) => continue,
            }
            // The names before it must have answered.
            for answer in &answers {
                match answer {
                    Some(Ok(found)) => return Ok(found.clone()),
                    Some(Err(_)) => {}
                    None => break,
                }
            }
        }
        let mut worst = None;
        for answer in answers.into_iter().flatten() {
            match answer {
                // A name before this one has no answer.
                Ok(found) => return Ok(found),
                Err(error) => worst = Some(worst.map_or(error.clone(), |w| more_severe(w, error))),
            }
        }
        Err(worst.unwrap_or(SeedError::Timeout))
    }

    async fn lookup(&self, name: Name, records: RecordType) -> Result<Vec<RData>, SeedError> {
        let mut answer = self.resolver.lookup(name.clone(), records).await;
        if let Err(NetError::Dns(DnsError::ResponseCode(code))) = &answer
            && matches!(code, ResponseCode::FormErr | ResponseCode::NotImp)
        {
            answer = self.without_edns.lookup(name, records).await;
        }
        let lookup = answer.map_err(|error| self.explain(&error))?;
        let mut found = Vec::new();
        for record in lookup.answers() {
            if record.data.record_type() == records {
                found.push(record.data.clone());
            }
        }
        if found.is_empty() { Err(SeedError::NoData) } else { Ok(found) }
    }

    fn explain(&self, error: &NetError) -> SeedError {
        // This check comes first, because `is_no_records_found` is also true for NXDOMAIN.
        if error.is_nx_domain() {
            return SeedError::NoSuchName;
        }
        match error {
            error if error.is_no_records_found() => SeedError::NoData,
            NetError::Dns(DnsError::ResponseCode(code)) => {
                SeedError::ServerFailure(code.to_string())
            }
            NetError::Timeout => SeedError::Timeout,
            NetError::NoConnections | NetError::Io(_) => {
                SeedError::Other(format!("name server {} cannot be reached", self.addr))
            }
            other => SeedError::Other(format!("name server {}: {other}", self.addr)),
        }
    }
}

/// Returns the more serious of two errors. An error of the server is more serious than a missing
/// record, because the record may exist.
pub(super) fn more_severe(one: SeedError, other: SeedError) -> SeedError {
    if severity(&one) >= severity(&other) { one } else { other }
}

const fn severity(error: &SeedError) -> u8 {
    match error {
        SeedError::NoSuchName => 0,
        SeedError::NoData => 1,
        SeedError::Timeout => 2,
        SeedError::ServerFailure(_) => 3,
        SeedError::NotAllowed(_) | SeedError::Other(_) => 4,
    }
}

/// Opens the sockets for hickory.
///
/// hickory does not know the interface of a link-local address, so the sockets are connected to the
/// server here.
#[derive(Clone)]
struct Sockets {
    server: SocketAddr,
    tokio: TokioRuntimeProvider,
}

type Opening<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

impl RuntimeProvider for Sockets {
    type Handle = <TokioRuntimeProvider as RuntimeProvider>::Handle;
    type Timer = <TokioRuntimeProvider as RuntimeProvider>::Timer;
    type Udp = UdpSocket;
    type Tcp = <TokioRuntimeProvider as RuntimeProvider>::Tcp;

    fn create_handle(&self) -> Self::Handle {
        self.tokio.create_handle()
    }

    fn connect_tcp(
        &self,
        _: SocketAddr,
        local: Option<SocketAddr>,
        timeout: Option<Duration>,
    ) -> Opening<Self::Tcp> {
        self.tokio.connect_tcp(self.server, local, timeout)
    }

    fn bind_udp(&self, local: SocketAddr, _: SocketAddr) -> Opening<UdpSocket> {
        let server = self.server;
        Box::pin(async move {
            let socket = UdpSocket::bind(local).await?;
            socket.connect(server).await?;
            if server.ip().is_loopback() {
                // An empty datagram shows at once that no name server runs on this host. tokio does
                // not wake a reader for this error.
                socket.send(&[]).await?;
                if let Some(error) = socket.take_error()? {
                    return Err(error);
                }
            }
            Ok(socket)
        })
    }
}

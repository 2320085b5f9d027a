//! Asks name servers for one fully qualified name, through hickory.
//!
//! As in glibc, the first listed server that gives records, or says that there are none, decides.
//! Each server gets its own hickory pool, because a pool with several servers stops at SERVFAIL and
//! REFUSED, and lets a dead server use up the whole timeout. hickory's `Resolver` is not used,
//! because it loses SRV records behind a CNAME.
//!
//! The kernel chooses each query's source port. hickory would take any port from 1024 up, even one
//! on which a program of this host is about to listen.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::udp::UdpClientStream;
use hickory_resolver::net::xfer::{DnsHandle, DnsRequestSender, FirstAnswer};
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::{
    DnsRequest, DnsRequestOptions, DnsResponse, Query, ResponseCode,
};
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use hickory_resolver::{NameServerPool, PoolContext, TlsConfig};
use tokio::time::timeout;

use super::SeedError;
use super::lookup::GRACE;

/// How long to wait for a response before also sending a [plain query](plain_query).
const PLAIN_QUERY_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of queries for a chain of CNAMEs that the server does not follow itself.
const MAX_ALIASES: usize = 8;

pub(super) type Records = Result<Vec<RData>, SeedError>;

/// The records to ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    /// For a seed: the records of one type.
    Seed(RecordType),
    /// For any other host: its A and AAAA records, both from the same server.
    Host,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Server {
    pub(super) addr: SocketAddr,
    /// How long to wait before the next server decides.
    pub(super) timeout: Duration,
}

/// Queries the servers in order. If all fail, returns the last error code that any of them sent.
pub(super) async fn query(servers: &[Server], name: &Name, wanted: Wanted) -> Records {
    let mut failure = SeedError::Timeout;
    for server in servers {
        let answer = match wanted {
            Wanted::Seed(kind) => server.query(name, kind).await,
            Wanted::Host => server.addresses(name).await,
        };
        match answer {
            Ok(_) | Err(SeedError::NoSuchName | SeedError::NoData) => return answer,
            Err(code @ SeedError::ServerFailure(_)) => failure = code,
            Err(error) if failure == SeedError::Timeout => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

impl Server {
    async fn addresses(self, name: &Name) -> Records {
        let mut a = pin!(self.query(name, RecordType::A));
        let mut aaaa = pin!(self.query(name, RecordType::AAAA));
        let answers = tokio::select! {
            ipv6 = &mut aaaa => (a.await, ipv6),
            ipv4 = &mut a => {
                // Some servers drop AAAA queries (RFC 4074), which must not hold up the A records.
                let wait = if ipv4.is_ok() { GRACE } else { self.timeout };
                (ipv4, timeout(wait, aaaa).await.unwrap_or(Err(SeedError::Timeout)))
            }
        };
        match answers {
            (Ok(ipv4), Ok(ipv6)) => Ok([ipv4, ipv6].concat()),
            (Ok(found), Err(_)) | (Err(_), Ok(found)) => Ok(found),
            (Err(error), Err(_)) => Err(error),
        }
    }

    async fn query(self, name: &Name, kind: RecordType) -> Records {
        let query = Query::query(name.clone(), kind);
        let answer = Box::pin(self.query_with_fallback(&query));
        timeout(self.timeout, answer).await.unwrap_or(Err(SeedError::Timeout))
    }

    async fn query_with_fallback(self, query: &Query) -> Records {
        let mut full = pin!(self.follow_aliases(query.clone()));
        match timeout(PLAIN_QUERY_DELAY, &mut full).await {
            Ok(answer @ (Ok(_) | Err(SeedError::NoSuchName | SeedError::NoData))) => answer,
            Ok(Err(error)) => plain_query(self.addr, query).await.unwrap_or(Err(error)),
            Err(_) => tokio::select! {
                answer = full => answer,
                Some(answer) = plain_query(self.addr, query) => answer,
            },
        }
    }

    async fn follow_aliases(self, mut query: Query) -> Records {
        for _ in 0..MAX_ALIASES {
            let response = self.full_query(query.clone()).await;
            if response.as_ref().is_err_and(may_be_referral) {
                // Only the response's flags tell, and hickory's error does not have them.
                let referral = SeedError::ServerFailure("it does not resolve this name".to_owned());
                return plain_query(self.addr, &query).await.unwrap_or(Err(referral));
            }
            let response = response.map_err(|error| to_seed_error(self.addr, &error))?;
            if let Some(found) = matching(&response.answers, &query) {
                return Ok(found);
            }
            let last = response.answers.last().map(|record| &record.data);
            let Some(RData::CNAME(target)) = last else { break };
            query.set_name(target.0.clone());
        }
        Err(SeedError::NoData)
    }

    /// Queries with EDNS and retries over TCP if the response is truncated.
    async fn full_query(self, query: Query) -> Result<DnsResponse, NetError> {
        let mut connections = vec![ConnectionConfig::udp(), ConnectionConfig::tcp()];
        for connection in &mut connections {
            connection.port = self.addr.port();
        }
        let server = NameServerConfig::new(self.addr.ip(), true, connections);
        let mut options = ResolverOpts::default();
        options.timeout = self.timeout;
        options.os_port_selection = true;
        let context = Arc::new(PoolContext::new(options, TlsConfig::new()?));
        let pool = NameServerPool::from_config([server], context, TokioRuntimeProvider::default());
        let response = pool.lookup(query, DnsRequestOptions::default()).first_answer().await?;
        Ok(DnsError::from_response(response)?)
    }
}

/// Queries over UDP without EDNS, as a fallback for when TCP or large datagrams are blocked, or the
/// server rejects EDNS. Accepts a truncated response, because one address is enough to join.
/// Returns `None` unless the server gives records or says that there are none.
async fn plain_query(server: SocketAddr, query: &Query) -> Option<Records> {
    let mut options = DnsRequestOptions::default();
    options.use_edns = false;
    let client = UdpClientStream::builder(server, TokioRuntimeProvider::default());
    let mut client = client.with_os_port_selection(true).build();
    let request = DnsRequest::from_query(query.clone(), options);
    let response = client.send_message(request).first_answer().await.ok()?;
    if let Some(found) = matching(&response.answers, query) {
        return Some(Ok(found));
    }
    let is_empty = response.answers.is_empty() && !response.truncation;
    let is_referral = !response.authoritative && !response.recursion_available;
    match response.response_code {
        ResponseCode::NXDomain => Some(Err(SeedError::NoSuchName)),
        ResponseCode::NoError if is_empty && !is_referral => Some(Err(SeedError::NoData)),
        _ => None,
    }
}

/// Returns whether an empty answer may come from a server that does not resolve the name (RFC 2308,
/// section 2.2).
fn may_be_referral(error: &NetError) -> bool {
    let NetError::Dns(DnsError::NoRecordsFound(empty)) = error else { return false };
    empty.response_code == ResponseCode::NoError && empty.soa.is_none()
}

/// Returns the records of the queried type, if there are any.
fn matching(records: &[Record], query: &Query) -> Option<Vec<RData>> {
    let mut found = Vec::new();
    for record in records {
        if record.data.record_type() == query.query_type() {
            found.push(record.data.clone());
        }
    }
    if found.is_empty() { None } else { Some(found) }
}

/// Returns whether the error is a response with this code.
pub(super) fn has_code(error: &SeedError, code: ResponseCode) -> bool {
    *error == SeedError::ServerFailure(code.to_string())
}

fn to_seed_error(server: SocketAddr, error: &NetError) -> SeedError {
    // This check comes first, because `is_no_records_found` is also true for NXDOMAIN.
    if error.is_nx_domain() {
        return SeedError::NoSuchName;
    }
    match error {
        error if error.is_no_records_found() => SeedError::NoData,
        NetError::Dns(DnsError::ResponseCode(code)) => SeedError::ServerFailure(code.to_string()),
        NetError::Timeout => SeedError::Timeout,
        NetError::NoConnections | NetError::Io(_) => {
            SeedError::Other(format!("name server {server} cannot be reached"))
        }
        other => SeedError::Other(format!("name server {server}: {other}")),
    }
}

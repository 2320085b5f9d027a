//! Sends one DNS query to name servers, through hickory.
//!
//! Each server gets its own resolver, because a hickory resolver with several servers returns the
//! first response even if it is an error.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use hickory_resolver::Resolver;
use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::udp::UdpClientStream;
use hickory_resolver::net::xfer::{DnsRequestSender, FirstAnswer};
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::{DnsRequest, DnsRequestOptions, Query, ResponseCode};
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::SeedError;

/// The timeout for a query to one server.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for a response before also sending a [plain query](plain_query).
const PLAIN_QUERY_DELAY: Duration = Duration::from_secs(1);

type Records = Result<Vec<RData>, SeedError>;

/// Queries all servers concurrently and returns the first successful answer. If all of them fail,
/// returns the most conclusive error.
pub(super) async fn query(servers: &[SocketAddr], name: &Name, kind: RecordType) -> Records {
    let mut queries = JoinSet::new();
    for &server in servers {
        let query = query_server(server, Query::query(name.clone(), kind));
        queries.spawn(timeout(QUERY_TIMEOUT, query));
    }
    let mut errors = Vec::new();
    while let Some(ended) = queries.join_next().await {
        match ended {
            Ok(Ok(Ok(found))) => return Ok(found),
            Ok(Ok(Err(error))) => errors.push(error),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    Err(errors.into_iter().min_by_key(SeedError::severity).unwrap_or(SeedError::Timeout))
}

async fn query_server(server: SocketAddr, query: Query) -> Records {
    let mut full = pin!(full_query(server, &query));
    match timeout(PLAIN_QUERY_DELAY, &mut full).await {
        Ok(answer @ (Ok(_) | Err(SeedError::NoSuchName | SeedError::NoData))) => answer,
        Ok(Err(error)) => plain_query(server, &query).await.ok_or(error),
        Err(_) => tokio::select! {
            answer = full => answer,
            Some(found) = plain_query(server, &query) => Ok(found),
        },
    }
}

/// Queries with EDNS and retries over TCP if the response is truncated.
async fn full_query(server: SocketAddr, query: &Query) -> Records {
    let mut connections = vec![ConnectionConfig::udp(), ConnectionConfig::tcp()];
    for connection in &mut connections {
        connection.port = server.port();
    }
    let servers = vec![NameServerConfig::new(server.ip(), true, connections)];
    let config = ResolverConfig::from_parts(None, Vec::new(), servers);
    let mut builder = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
    let options = builder.options_mut();
    options.timeout = QUERY_TIMEOUT;
    options.attempts = 1;
    options.cache_size = 0;
    options.use_hosts_file = ResolveHosts::Never;
    let resolver = builder.build().map_err(|error| to_seed_error(server, &error))?;
    let lookup = resolver.lookup(query.name().clone(), query.query_type()).await;
    let lookup = lookup.map_err(|error| to_seed_error(server, &error))?;
    matching(lookup.answers(), query).ok_or(SeedError::NoData)
}

/// Queries over UDP without EDNS, as a fallback for when TCP or large datagrams are blocked, or the
/// server rejects EDNS. Accepts a truncated response, because one address is enough to join.
async fn plain_query(server: SocketAddr, query: &Query) -> Option<Vec<RData>> {
    let mut options = DnsRequestOptions::default();
    options.use_edns = false;
    let mut client = UdpClientStream::builder(server, TokioRuntimeProvider::default()).build();
    let request = DnsRequest::from_query(query.clone(), options);
    let response = client.send_message(request).first_answer().await.ok()?;
    matching(&response.answers, query)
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

/// Returns whether the error is a REFUSED response.
pub(super) fn is_refusal(error: &SeedError) -> bool {
    *error == SeedError::ServerFailure(ResponseCode::Refused.to_string())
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

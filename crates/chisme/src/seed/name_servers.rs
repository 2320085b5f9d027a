//! Asks name servers for one fully qualified name, through hickory.
//!
//! As in glibc, the first listed server that gives records, or says that there are none, decides.
//! This uses hickory's UDP and TCP clients. Its `NameServerPool` stops at SERVFAIL and REFUSED,
//! lets a dead server use up the whole timeout, and holds a socket for each retransmission. Its
//! `Resolver` loses SRV records behind a CNAME.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::tcp::TcpClientStream;
use hickory_resolver::net::udp::UdpClientStream;
use hickory_resolver::net::xfer::{DnsHandle, DnsRequestSender, FirstAnswer};
use hickory_resolver::proto::op::{
    DnsRequest, DnsRequestOptions, DnsResponse, Query, ResponseCode,
};
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use tokio::time::{Instant, sleep, timeout};

use super::SeedError;
use super::lookup::GRACE;
use super::query_limit::{QueryLimit, Wanted};

/// How long to wait for a response before the first retransmission.
const RETRY_DELAY: Duration = Duration::from_millis(333);

/// How long to wait for a response before also sending a [plain query](Server::plain_query).
const PLAIN_QUERY_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of queries for a chain of CNAMEs that the server does not follow itself.
const MAX_ALIASES: usize = 8;

pub(super) type Records = Result<Vec<RData>, SeedError>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Server {
    pub(super) addr: SocketAddr,
    /// The server's position in the list, from 0.
    pub(super) position: usize,
    /// How long to wait before the next server decides.
    pub(super) timeout: Duration,
}

/// Queries the servers in order. If all fail, returns the last error code that any of them sent.
pub(super) async fn query(
    servers: &[Server],
    name: &Name,
    wanted: Wanted,
    limit: &QueryLimit,
) -> Records {
    let mut failure = SeedError::Timeout;
    for server in servers {
        // The timeout starts only afterwards, so waiting cannot let a later server decide.
        let _permit = limit.acquire(wanted, server.position).await;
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

    /// Has at most two sockets open: one for the first attempt, and one for the latest retry. An
    /// early error may mean that the server rejects EDNS, so a plain query then follows at once.
    async fn query_with_fallback(self, query: &Query) -> Records {
        let start = Instant::now();
        let answer = tokio::select! {
            answer = self.follow_aliases(query.clone()) => answer,
            answer = self.retry(query) => answer,
        };
        let has_failed = answer.as_ref().is_err_and(|error| !error.is_conclusive());
        if !has_failed || start.elapsed() >= PLAIN_QUERY_DELAY {
            return answer;
        }
        let plain = tokio::select! {
            plain = self.plain_query(query) => plain,
            plain = async {
                sleep(RETRY_DELAY).await;
                self.plain_query(query).await
            } => plain,
        };
        plain.unwrap_or(answer)
    }

    /// Retransmits after 0.3 s, 1 s, 1.7 s, 3 s and so on, alternating full and plain queries.
    async fn retry(self, query: &Query) -> Records {
        sleep(RETRY_DELAY).await;
        let mut wait = PLAIN_QUERY_DELAY - RETRY_DELAY;
        loop {
            if let Ok(answer) = timeout(wait, self.follow_aliases(query.clone())).await {
                return answer;
            }
            if let Ok(Some(answer)) = timeout(wait, self.plain_query(query)).await {
                return answer;
            }
            wait *= 2;
        }
    }

    async fn follow_aliases(self, mut query: Query) -> Records {
        for _ in 0..MAX_ALIASES {
            let response = self.full_query(&query).await.map_err(|error| self.error(&error))?;
            let records = records_in(&response, &query);
            let last = response.answers.last().map(|record| &record.data);
            let (Err(SeedError::NoData), Some(RData::CNAME(target))) = (&records, last) else {
                return records;
            };
            query.set_name(target.0.clone());
        }
        Err(SeedError::NoData)
    }

    /// Queries with EDNS and retries over TCP if the response is truncated.
    async fn full_query(self, query: &Query) -> Result<DnsResponse, NetError> {
        let request = DnsRequest::from_query(query.clone(), DnsRequestOptions::default());
        let response = self.send_over_udp(request.clone()).await?;
        if !response.truncation {
            return Ok(response);
        }
        // The connection closes when the last clone of its provider is dropped.
        let provider = TokioRuntimeProvider::default();
        let connecting =
            TcpClientStream::exchange(self.addr, None, self.timeout, None, provider.clone());
        let connection = connecting.await?;
        connection.send(request).first_answer().await
    }

    /// Queries over UDP without EDNS, as a fallback for when TCP or large datagrams are blocked, or
    /// the server rejects EDNS. Accepts a truncated response, because one address is enough to
    /// join. Returns `None` unless the server gives records or says that there are none.
    async fn plain_query(self, query: &Query) -> Option<Records> {
        let mut options = DnsRequestOptions::default();
        options.use_edns = false;
        let request = DnsRequest::from_query(query.clone(), options);
        let response = self.send_over_udp(request).await.ok()?;
        let is_complete = response.answers.is_empty() && !response.truncation;
        match records_in(&response, query) {
            answer @ (Ok(_) | Err(SeedError::NoSuchName)) => Some(answer),
            answer @ Err(SeedError::NoData) if is_complete => Some(answer),
            Err(_) => None,
        }
    }

    /// Sends one datagram from a new socket, and waits for the response.
    async fn send_over_udp(self, request: DnsRequest) -> Result<DnsResponse, NetError> {
        let mut client = UdpClientStream::builder(self.addr, TokioRuntimeProvider::default())
            .with_timeout(Some(self.timeout))
            .with_max_retries(1)
            // hickory would take any port from 1024 up, even one on which a program of this host
            // is about to listen.
            .with_os_port_selection(true)
            .build();
        client.send_message(request).first_answer().await
    }

    fn error(self, error: &NetError) -> SeedError {
        let server = self.addr;
        match error {
            NetError::Timeout => SeedError::Timeout,
            NetError::Io(cause) => {
                SeedError::Other(format!("name server {server} cannot be reached: {cause}"))
            }
            other => SeedError::Other(format!("name server {server}: {other}")),
        }
    }
}

fn records_in(response: &DnsResponse, query: &Query) -> Records {
    if let Some(found) = matching(&response.answers, query) {
        return Ok(found);
    }
    match response.response_code {
        ResponseCode::NXDomain => Err(SeedError::NoSuchName),
        ResponseCode::NoError if is_referral(response) => {
            Err(SeedError::ServerFailure("it does not resolve this name".to_owned()))
        }
        ResponseCode::NoError => Err(SeedError::NoData),
        code => Err(SeedError::ServerFailure(code.to_string())),
    }
}

/// Returns whether an empty answer comes from a server that does not resolve the name (RFC 2308,
/// section 2.2).
fn is_referral(response: &DnsResponse) -> bool {
    let is_empty = response.answers.is_empty() && response.soa().is_none();
    is_empty && !response.authoritative && !response.recursion_available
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

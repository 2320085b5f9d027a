//! Encodes DNS responses with hickory and truncates them to the size that the client can receive
//! (RFC 1035, section 4).
//!
//! hickory compresses only the first 120 names of a message, so a TCP response holds about 1,400
//! addresses.

use std::iter::once;
use std::net::IpAddr;

use hickory_proto::op::{Edns, Metadata, emit_message_parts};
use hickory_proto::rr::rdata::{CNAME, SOA, SRV};
use hickory_proto::rr::{self, Name, RData};
use hickory_proto::serialize::binary::BinEncoder;

use super::query::{self, MAX_UDP_BYTES, Query, Transport};
use super::zone::{Answer, MIN_RECORD_BYTES, Record, Zone};

/// Placeholder SOA fields. Only secondary servers use them, and zone transfers are not supported.
const SOA_SERIAL: u32 = 1;
const SOA_REFRESH: i32 = 3600;
const SOA_RETRY: i32 = 600;
const SOA_EXPIRE: i32 = 86400;

/// An answer record, together with the address records that accompany it.
struct Entry {
    answer: rr::Record,
    /// The addresses of a CNAME's target, which follow it in the answer section.
    targets: Vec<rr::Record>,
    additionals: Vec<rr::Record>,
}

/// Encodes a response. If it is too large, trailing answers are dropped together with their address
/// records. Over UDP, this also sets the truncation flag so that the client retries over TCP.
pub(super) fn write(query: &Query, answer: &Answer, zone: &Zone, transport: Transport) -> Vec<u8> {
    let mut metadata = Metadata::response_from_request(&query.request);
    metadata.response_code = answer.code;
    metadata.authoritative = answer.zone_at.is_some();
    // `nslookup` and `host` move on to the next server unless "recursion available" is set. Set the
    // flag only for names in our zone, so that other names are still tried elsewhere.
    metadata.recursion_available = answer.zone_at.is_some();

    let entries: Vec<Entry> =
        answer.records.iter().map(|record| entry(record, query, zone)).collect();
    let authority = match answer.zone_at {
        Some(zone_at) if entries.is_empty() => {
            Some(soa(suffix(query, &query.name[zone_at..]), query, zone))
        }
        _ => None,
    };
    let limit = query.limit(transport);
    let complete = encode(query, metadata, &entries, authority.as_ref());
    let complete_len = match complete {
        Some(complete) if complete.len() <= limit => return complete,
        _ => complete.map(|complete| complete.len()),
    };
    metadata.truncation = transport != Transport::Tcp;
    encode_longest_prefix(query, metadata, &entries, complete_len, limit)
}

/// Encodes as many entries as fit into `limit` bytes. `complete_len` is the length of the
/// untruncated response, if known.
///
/// hickory's own truncation is unsuitable because it drops the OPT record and keeps SRV records
/// without their addresses. Instead, an interpolation search finds how many entries fit. Entries
/// have similar sizes, so one attempt is usually enough.
fn encode_longest_prefix(
    query: &Query,
    metadata: Metadata,
    entries: &[Entry],
    complete_len: Option<usize>,
    limit: usize,
) -> Vec<u8> {
    let mut response = encode(query, metadata, &[], None).expect("a question fits into a message");
    let mut fitting = 0;
    let mut too_many = entries.len();
    let mut too_long = complete_len;
    while fitting + 1 < too_many && response.len() + MIN_RECORD_BYTES <= limit {
        let step = match too_long {
            Some(len) => (too_many - fitting) * (limit - response.len()) / (len - response.len()),
            None => (too_many - fitting) / 2,
        };
        let count = fitting + step.max(1);
        match encode(query, metadata, &entries[..count], None) {
            Some(longer) if longer.len() <= limit => {
                response = longer;
                fitting = count;
            }
            oversized => {
                too_many = count;
                too_long = oversized.map(|message| message.len());
            }
        }
    }
    response
}

/// Builds an empty response that tells the client to retry over TCP. Returns `None` if the response
/// would be larger than `message`.
pub(super) fn truncated(message: &[u8]) -> Option<Vec<u8>> {
    let query = match query::read(message) {
        Ok(query) => query,
        Err(refusal) => return refusal,
    };
    let mut metadata = Metadata::response_from_request(&query.request);
    metadata.truncation = true;
    // Without these flags, some resolvers mistake an empty answer for a referral and do not retry.
    metadata.authoritative = true;
    metadata.recursion_available = true;
    encode(&query, metadata, &[], None).filter(|response| response.len() <= message.len())
}

/// Encodes a message, or returns `None` if it exceeds 65,535 bytes.
fn encode(
    query: &Query,
    metadata: Metadata,
    entries: &[Entry],
    authority: Option<&rr::Record>,
) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    // Don't pass the client's size limit to the encoder. It writes each name in full before
    // compressing it, so it temporarily needs more space than the final message.
    let header = emit_message_parts(
        &metadata,
        &mut [&query.question].into_iter(),
        &mut entries.iter().flat_map(|entry| once(&entry.answer).chain(&entry.targets)),
        &mut authority.into_iter(),
        &mut entries.iter().flat_map(|entry| &entry.additionals),
        query.edns.as_ref().map(edns).as_ref(),
        None,
        &mut BinEncoder::new(&mut bytes),
    )
    .ok()?;
    // Beyond 65,535 bytes, the encoder drops records and sets the truncation flag.
    let has_overflowed = header.metadata.truncation && !metadata.truncation;
    (!has_overflowed).then_some(bytes)
}

/// Builds the OPT record to send in reply to the client's OPT record (RFC 6891).
fn edns(request: &Edns) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(MAX_UDP_BYTES).set_dnssec_ok(request.flags().dnssec_ok);
    edns
}

fn entry(record: &Record, query: &Query, zone: &Zone) -> Entry {
    let owner = query.question.name.clone();
    let mut targets = Vec::new();
    let mut additionals = Vec::new();
    let answer = match record {
        Record::Address(ip) => address(owner, *ip, zone),
        Record::Soa => soa(owner, query, zone),
        Record::Alias(host, ips) => {
            for &ip in ips {
                targets.push(address(target_name(host), ip, zone));
            }
            rr::Record::from_rdata(owner, zone.ttl, RData::CNAME(CNAME(target_name(host))))
        }
        Record::Srv(target) => {
            let name = target_name(&target.name);
            for &ip in &target.addrs {
                additionals.push(address(name.clone(), ip, zone));
            }
            let srv = SRV::new(target.priority, target.weight, target.port, name);
            rr::Record::from_rdata(owner, zone.ttl, RData::SRV(srv))
        }
    };
    Entry { answer, targets, additionals }
}

fn target_name(name: &str) -> Name {
    let labels = name.split('.').map(str::as_bytes);
    Name::from_labels(labels).expect("`names` and the check of a record have limited its length")
}

fn address(owner: Name, ip: IpAddr, zone: &Zone) -> rr::Record {
    rr::Record::from_rdata(owner, zone.ttl, RData::from(ip))
}

fn soa(owner: Name, query: &Query, zone: &Zone) -> rr::Record {
    let domain = suffix(query, &zone.domain);
    let server = domain.prepend_label(&b"ns"[..]).expect("a domain is short");
    let mailbox = domain.prepend_label(&b"hostmaster"[..]).expect("a domain is short");
    // The last argument is the negative caching TTL.
    let soa = SOA::new(server, mailbox, SOA_SERIAL, SOA_REFRESH, SOA_RETRY, SOA_EXPIRE, zone.ttl);
    rr::Record::from_rdata(owner, zone.ttl, RData::SOA(soa))
}

/// Returns the `domain` suffix of the queried name. The client's letter case is preserved because
/// name compression is case-sensitive.
fn suffix(query: &Query, domain: &str) -> Name {
    query.question.name.trim_to(domain.split('.').count())
}

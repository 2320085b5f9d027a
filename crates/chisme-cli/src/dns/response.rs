//! Reads queries, and writes answers (RFC 1035, section 4).
//!
//! hickory reads what clients send. It does not write the answers, because it compresses at most 120 names of a message. Then
//! an answer over TCP has room for 1,400 addresses. Here, it has room for 4,000.

use std::net::IpAddr;

use hickory_proto::op::{Edns, HeaderCounts, Metadata, ResponseCode};
use hickory_proto::rr::{DNSClass, RecordType};

use super::query::{MAX_UDP_BYTES, Query, Transport, header, read};
use super::zone::{Answer, Record, Target, Zone};

/// The length of a header, and the place of the name that was queried.
const HEADER_BYTES: usize = 12;

/// The highest place in a message that a pointer can name.
const MAX_POINTER: usize = 0x3fff;

/// The other numbers of an SOA record: serial, refresh, retry and expire. They are for servers that copy a zone, and nobody can
/// copy this one.
const SOA_TIMES: [u32; 4] = [1, 3600, 600, 86400];

/// Writes an answer. If not all records fit, it has some of them, each with its addresses. By UDP, the client is told so and
/// asks again by TCP.
pub(super) fn write(query: &Query, answer: &Answer, zone: &Zone, transport: Transport) -> Vec<u8> {
    let opt = query.edns.as_ref().map(|edns| opt(edns, answer.code)).unwrap_or_default();
    let start = HEADER_BYTES + query.section.len();
    let room = query.limit(transport) - start - opt.len();
    let mut records = Records::new(zone.ttl);
    let mut additional = Records::new(zone.ttl);
    let mut is_complete = true;
    for record in &answer.records {
        let end = records.end();
        let additional_end = additional.end();
        match record {
            Record::Address(ip) => records.push_address(&pointer(HEADER_BYTES), *ip),
            Record::Soa => records.push_start(HEADER_BYTES, query, zone),
            Record::Srv(target) => {
                let name = labels(&target.name);
                records.push_target(target, &name);
                // The name stands at the end of the record. A pointer reaches only the first part of a long answer.
                let place = start + records.bytes.len() - name.len();
                let owner = if place <= MAX_POINTER { pointer(place).to_vec() } else { name };
                for &ip in &target.addrs {
                    additional.push_address(&owner, ip);
                }
            }
        }
        if records.bytes.len() + additional.bytes.len() > room {
            records.cut(end);
            additional.cut(additional_end);
            is_complete = false;
            break;
        }
    }
    let mut counts = HeaderCounts { queries: 1, answers: records.count, ..Default::default() };
    if answer.records.is_empty()
        && let Some(zone_at) = answer.zone_at
    {
        records.push_start(HEADER_BYTES + zone_at, query, zone);
        counts.authorities = 1;
    }
    counts.additionals = additional.count + u16::from(!opt.is_empty());
    let mut metadata = Metadata::response_from_request(&query.request);
    metadata.response_code = answer.code;
    metadata.authoritative = answer.zone_at.is_some();
    // `nslookup` and `host` go on to the next server without it. Other names are refused, and shall go on.
    metadata.recursion_available = answer.zone_at.is_some();
    metadata.truncation = !is_complete && transport == Transport::Udp;
    let header = header(metadata, counts);
    [&header, &query.section, &records.bytes, &additional.bytes, &opt].map(Vec::as_slice).concat()
}

/// Returns an empty answer that tells the client to retry over TCP. None if it would be longer than the message.
pub(super) fn truncated(message: &[u8]) -> Option<Vec<u8>> {
    let query = match read(message) {
        Ok(query) => query,
        Err(refusal) => return refusal,
    };
    let code = ResponseCode::NoError;
    let opt = query.edns.as_ref().map(|edns| opt(edns, code)).unwrap_or_default();
    let mut metadata = Metadata::response_from_request(&query.request);
    metadata.truncation = true;
    // Some resolvers take an empty answer without these flags for a referral, and do not retry.
    metadata.authoritative = true;
    metadata.recursion_available = true;
    let additionals = u16::from(!opt.is_empty());
    let header = header(metadata, HeaderCounts { queries: 1, additionals, ..Default::default() });
    let answer = [header, query.section, opt].concat();
    (answer.len() <= message.len()).then_some(answer)
}

/// Returns a name that stands at another place of the message.
fn pointer(place: usize) -> [u8; 2] {
    let place = u16::try_from(place).expect("callers check this");
    (0xc000 | place).to_be_bytes()
}

/// Returns a name in the format of messages.
fn labels(name: &str) -> Vec<u8> {
    let mut labels = Vec::with_capacity(name.len() + 2);
    for label in name.split('.') {
        labels.push(u8::try_from(label.len()).expect("names have checked this"));
        labels.extend_from_slice(label.as_bytes());
    }
    labels.push(0);
    labels
}

/// Returns an OPT record, which answers that of the client (RFC 6891).
fn opt(queried: &Edns, code: ResponseCode) -> Vec<u8> {
    let mut opt = vec![0];
    opt.extend_from_slice(&u16::from(RecordType::OPT).to_be_bytes());
    opt.extend_from_slice(&MAX_UDP_BYTES.to_be_bytes());
    let wants_signatures = if queried.flags().dnssec_ok { 0x80 } else { 0 };
    opt.extend_from_slice(&[code.high(), 0, wants_signatures, 0]);
    // It has no options.
    opt.extend_from_slice(&[0, 0]);
    opt
}

/// Records of one section.
struct Records {
    bytes: Vec<u8>,
    count: u16,
    ttl: u32,
}

/// The end of the last record.
#[derive(Clone, Copy)]
struct End {
    len: usize,
    count: u16,
}

impl Records {
    const fn new(ttl: u32) -> Self {
        Self { bytes: Vec::new(), count: 0, ttl }
    }

    const fn end(&self) -> End {
        End { len: self.bytes.len(), count: self.count }
    }

    /// Removes all records after `end`.
    fn cut(&mut self, end: End) {
        self.bytes.truncate(end.len);
        self.count = end.count;
    }

    fn push(&mut self, owner: &[u8], kind: RecordType, data: &[u8]) {
        self.bytes.extend_from_slice(owner);
        self.bytes.extend_from_slice(&u16::from(kind).to_be_bytes());
        self.bytes.extend_from_slice(&u16::from(DNSClass::IN).to_be_bytes());
        self.bytes.extend_from_slice(&self.ttl.to_be_bytes());
        let len = u16::try_from(data.len()).expect("a record has two names at most");
        self.bytes.extend_from_slice(&len.to_be_bytes());
        self.bytes.extend_from_slice(data);
        self.count += 1;
    }

    fn push_target(&mut self, target: &Target, name: &[u8]) {
        let mut data = Vec::with_capacity(6 + name.len());
        for number in [target.priority, target.weight, target.port] {
            data.extend_from_slice(&number.to_be_bytes());
        }
        data.extend_from_slice(name);
        self.push(&pointer(HEADER_BYTES), RecordType::SRV, &data);
    }

    fn push_address(&mut self, owner: &[u8], ip: IpAddr) {
        match ip {
            IpAddr::V4(ip) => self.push(owner, RecordType::A, &ip.octets()),
            IpAddr::V6(ip) => self.push(owner, RecordType::AAAA, &ip.octets()),
        }
    }

    /// Adds the SOA record of the zone whose name is at `place`, within the name that was queried.
    fn push_start(&mut self, place: usize, query: &Query, zone: &Zone) {
        let domain = pointer(HEADER_BYTES + query.name.len() - zone.domain.len());
        let mut data = b"\x02ns".to_vec();
        data.extend_from_slice(&domain);
        data.extend_from_slice(b"\x0ahostmaster");
        data.extend_from_slice(&domain);
        for number in SOA_TIMES {
            data.extend_from_slice(&number.to_be_bytes());
        }
        // How long clients remember that something does not exist.
        data.extend_from_slice(&zone.ttl.to_be_bytes());
        self.push(&pointer(place), RecordType::SOA, &data);
    }
}

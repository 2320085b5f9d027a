//! Reads questions, and writes answers (RFC 1035, section 4).
//!
//! hickory reads what clients send. It does not write the answers, because it compresses at most 120 names of a message. Then
//! an answer over TCP has room for 1,400 addresses. Here, it has room for 4,000.

use std::net::IpAddr;

use hickory_proto::op::{
    Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, Query, ResponseCode,
};
use hickory_proto::rr::{DNSClass, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable, BinEncoder};

use super::zone::{Answer, Record, Target, Zone};

/// The longest answer to a client that does not say what it can receive by UDP (RFC 1035, section 4.2.1).
const PLAIN_UDP_BYTES: usize = 512;

/// The longest answer by UDP. Any network carries it in one piece.
const MAX_UDP_BYTES: u16 = 1232;

/// The longest answer by TCP.
const MAX_TCP_BYTES: usize = u16::MAX as usize;

/// The length of an A record, the smallest one.
pub(super) const SMALLEST_RECORD: usize = 16;

/// The length of a header, and the place of the name that was asked for.
const HEADER_BYTES: usize = 12;

/// The highest place in a message that a pointer can name.
const MAX_POINTER: usize = 0x3fff;

/// The other numbers of an SOA record: serial, refresh, retry and expire. They are for servers that copy a zone, and nobody can
/// copy this one.
const SOA_TIMES: [u32; 4] = [1, 3600, 600, 86400];

/// How a question has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// A question.
pub(super) struct Question {
    /// The name in lower case. A character stands for each byte, so both have the same length.
    pub(super) name: String,
    pub(super) kind: RecordType,
    class: DNSClass,
    /// The question as the client has written it. Many clients check that the answer repeats it.
    section: Vec<u8>,
    request: Metadata,
    edns: Option<Edns>,
}

impl Question {
    /// Returns why this server does not answer, if it never answers such questions.
    pub(super) fn refusal(&self) -> Option<ResponseCode> {
        if self.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
            return Some(ResponseCode::BADVERS);
        }
        let is_transfer = matches!(self.kind, RecordType::AXFR | RecordType::IXFR);
        let is_internet = matches!(self.class, DNSClass::IN | DNSClass::ANY);
        (is_transfer || !is_internet).then_some(ResponseCode::Refused)
    }

    /// Returns the maximum length of the answer in bytes.
    pub(super) fn limit(&self, transport: Transport) -> usize {
        match (transport, &self.edns) {
            (Transport::Tcp, _) => MAX_TCP_BYTES,
            (Transport::Udp, None) => PLAIN_UDP_BYTES,
            (Transport::Udp, Some(edns)) => {
                usize::from(edns.max_payload().min(MAX_UDP_BYTES)).max(PLAIN_UDP_BYTES)
            }
        }
    }
}

/// Reads a message.
///
/// # Errors
/// The answer to a message that has no question, or none if it deserves no answer.
pub(super) fn read(message: &[u8]) -> Result<Question, Option<Vec<u8>>> {
    let mut decoder = BinDecoder::new(message);
    let Ok(header) = Header::read(&mut decoder) else { return Err(None) };
    if header.metadata.message_type == MessageType::Response {
        // Two servers could answer each other for ever.
        return Err(None);
    }
    if header.metadata.op_code != OpCode::Query {
        return Err(Some(refuse(&header.metadata, ResponseCode::NotImp)));
    }
    read_question(&header, &mut decoder)
        .ok_or_else(|| Some(refuse(&header.metadata, ResponseCode::FormErr)))
}

fn read_question(header: &Header, decoder: &mut BinDecoder<'_>) -> Option<Question> {
    let counts = header.counts;
    if (counts.queries, counts.answers, counts.authorities) != (1, 0, 0) {
        return None;
    }
    let query = Query::read(decoder).ok()?;
    let additionals = usize::from(counts.additionals);
    let (_, edns, _) =
        Message::read_records(decoder, additionals, true, header.metadata.op_code).ok()?;
    let mut name = String::new();
    let mut section = Vec::new();
    for label in query.name.iter() {
        if !name.is_empty() {
            name.push('.');
        }
        for byte in label {
            // No name of ours has other bytes. A dot within a label does not divide it.
            let is_usual = byte.is_ascii_graphic() && *byte != b'.';
            name.push(if is_usual { char::from(byte.to_ascii_lowercase()) } else { '\0' });
        }
        section.push(u8::try_from(label.len()).ok()?);
        section.extend_from_slice(label);
    }
    section.push(0);
    section.extend_from_slice(&u16::from(query.query_type).to_be_bytes());
    section.extend_from_slice(&u16::from(query.query_class).to_be_bytes());
    Some(Question {
        name,
        kind: query.query_type,
        class: query.query_class,
        section,
        request: header.metadata,
        edns,
    })
}

/// Returns an answer that has only a header.
fn refuse(request: &Metadata, code: ResponseCode) -> Vec<u8> {
    let mut metadata = Metadata::response_from_request(request);
    metadata.response_code = code;
    header(metadata, HeaderCounts::default())
}

fn header(metadata: Metadata, counts: HeaderCounts) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(PLAIN_UDP_BYTES);
    let header = Header { metadata, counts };
    header.emit(&mut BinEncoder::new(&mut bytes)).expect("a header is shorter than any limit");
    bytes
}

/// Writes an answer. If not all records fit, it has some of them, each with its addresses. By UDP, the client is told so and
/// asks again by TCP.
pub(super) fn write(
    question: &Question,
    answer: &Answer,
    zone: &Zone,
    transport: Transport,
) -> Vec<u8> {
    let opt = question.edns.as_ref().map(|edns| opt(edns, answer.code)).unwrap_or_default();
    let start = HEADER_BYTES + question.section.len();
    let room = question.limit(transport) - start - opt.len();
    let mut records = Records::new(zone.ttl);
    let mut additional = Records::new(zone.ttl);
    let mut is_complete = true;
    for record in &answer.records {
        let end = records.end();
        let additional_end = additional.end();
        match record {
            Record::Address(ip) => records.push_address(&pointer(HEADER_BYTES), *ip),
            Record::Start => records.push_start(HEADER_BYTES, question, zone),
            Record::Target(target) => {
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
        records.push_start(HEADER_BYTES + zone_at, question, zone);
        counts.authorities = 1;
    }
    counts.additionals = additional.count + u16::from(!opt.is_empty());
    let mut metadata = Metadata::response_from_request(&question.request);
    metadata.response_code = answer.code;
    metadata.authoritative = answer.zone_at.is_some();
    // `nslookup` and `host` go on to the next server without it. Other names are refused, and shall go on.
    metadata.recursion_available = answer.zone_at.is_some();
    metadata.truncation = !is_complete && transport == Transport::Udp;
    let header = header(metadata, counts);
    [&header, &question.section, &records.bytes, &additional.bytes, &opt]
        .map(Vec::as_slice)
        .concat()
}

/// Returns an empty answer that tells the client to retry over TCP. None if it would be longer than the message.
pub(super) fn truncated(message: &[u8]) -> Option<Vec<u8>> {
    let question = match read(message) {
        Ok(question) => question,
        Err(refusal) => return refusal,
    };
    let code = ResponseCode::NoError;
    let opt = question.edns.as_ref().map(|edns| opt(edns, code)).unwrap_or_default();
    let mut metadata = Metadata::response_from_request(&question.request);
    metadata.truncation = true;
    // Some resolvers take an empty answer without these flags for a referral, and do not retry.
    metadata.authoritative = true;
    metadata.recursion_available = true;
    let additionals = u16::from(!opt.is_empty());
    let header = header(metadata, HeaderCounts { queries: 1, additionals, ..Default::default() });
    let answer = [header, question.section, opt].concat();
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
fn opt(asked: &Edns, code: ResponseCode) -> Vec<u8> {
    let mut opt = vec![0];
    opt.extend_from_slice(&u16::from(RecordType::OPT).to_be_bytes());
    opt.extend_from_slice(&MAX_UDP_BYTES.to_be_bytes());
    let wants_signatures = if asked.flags().dnssec_ok { 0x80 } else { 0 };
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

    /// Adds the SOA record of the zone whose name is at `place`, within the name that was asked for.
    fn push_start(&mut self, place: usize, question: &Question, zone: &Zone) {
        let domain = pointer(HEADER_BYTES + question.name.len() - zone.domain.len());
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

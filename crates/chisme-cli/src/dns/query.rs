//! Parses a DNS query, and rejects malformed ones (RFC 1035, section 4).

use hickory_proto::op::{
    self, Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, ResponseCode,
};
use hickory_proto::rr::{DNSClass, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable};

/// The longest answer to a client that does not say what it can receive by UDP (RFC 1035, section 4.2.1).
const PLAIN_UDP_BYTES: usize = 512;

/// The longest answer by UDP. Any network carries it in one piece.
pub(super) const MAX_UDP_BYTES: u16 = 1232;

/// The longest answer by TCP.
const MAX_TCP_BYTES: usize = u16::MAX as usize;

/// How a query has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// A query.
pub(super) struct Query {
    /// The name in lower case. A character stands for each byte, so both have the same length.
    pub(super) name: String,
    pub(super) kind: RecordType,
    /// The question section as the client has written it. Many clients check that the response repeats its case.
    pub(super) question: op::Query,
    pub(super) request: Metadata,
    pub(super) edns: Option<Edns>,
}

impl Query {
    /// Returns why this server does not answer, if it never answers such queries.
    pub(super) fn refusal(&self) -> Option<ResponseCode> {
        if self.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
            return Some(ResponseCode::BADVERS);
        }
        let is_transfer = matches!(self.kind, RecordType::AXFR | RecordType::IXFR);
        let is_internet = matches!(self.question.query_class, DNSClass::IN | DNSClass::ANY);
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
/// The answer to a message that has no query, or none if it deserves no answer.
pub(super) fn read(message: &[u8]) -> Result<Query, Option<Vec<u8>>> {
    let mut decoder = BinDecoder::new(message);
    let Ok(header) = Header::read(&mut decoder) else { return Err(None) };
    if header.metadata.message_type == MessageType::Response {
        // Two servers could answer each other for ever.
        return Err(None);
    }
    if header.metadata.op_code != OpCode::Query {
        return Err(Some(refuse(&header.metadata, ResponseCode::NotImp)));
    }
    read_query(&header, &mut decoder)
        .ok_or_else(|| Some(refuse(&header.metadata, ResponseCode::FormErr)))
}

fn read_query(header: &Header, decoder: &mut BinDecoder<'_>) -> Option<Query> {
    let counts = header.counts;
    if (counts.queries, counts.answers, counts.authorities) != (1, 0, 0) {
        return None;
    }
    let question = op::Query::read(decoder).ok()?;
    let additionals = usize::from(counts.additionals);
    let (_, edns, _) =
        Message::read_records(decoder, additionals, true, header.metadata.op_code).ok()?;
    let mut name = String::new();
    for label in question.name.iter() {
        if !name.is_empty() {
            name.push('.');
        }
        for byte in label {
            // No name of ours has other bytes. A dot within a label does not divide it.
            let is_usual = byte.is_ascii_graphic() && *byte != b'.';
            name.push(if is_usual { char::from(byte.to_ascii_lowercase()) } else { '\0' });
        }
    }
    Some(Query { name, kind: question.query_type, question, request: header.metadata, edns })
}

/// Returns an answer that has only a header.
fn refuse(request: &Metadata, code: ResponseCode) -> Vec<u8> {
    let mut metadata = Metadata::response_from_request(request);
    metadata.response_code = code;
    let header = Header { metadata, counts: HeaderCounts::default() };
    header.to_bytes().expect("a header is shorter than any limit")
}

//! Parses a DNS query and rejects malformed ones (RFC 1035, section 4).

use hickory_proto::op::{
    self, Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, ResponseCode,
};
use hickory_proto::rr::{DNSClass, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable};

use crate::process::os::MAX_LOOPBACK_DATAGRAM;

/// The maximum UDP response size for a client without EDNS (RFC 1035, section 4.2.1).
const PLAIN_UDP_BYTES: usize = 512;

/// The maximum UDP response size, chosen to avoid IP fragmentation.
pub(super) const MAX_UDP_BYTES: u16 = 1232;

/// The maximum TCP response size.
const MAX_TCP_BYTES: usize = u16::MAX as usize;

/// The transport that a query arrived on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    /// UDP from this host, where large datagrams are not fragmented.
    LoopbackUdp,
    Tcp,
}

/// A parsed DNS query.
pub(super) struct Query {
    /// The queried name in lowercase, with NUL in place of each unsupported byte.
    pub(super) name: String,
    pub(super) kind: RecordType,
    /// The question exactly as the client sent it. Many clients check that the response repeats the
    /// name in the same letter case.
    pub(super) question: op::Query,
    pub(super) request: Metadata,
    pub(super) edns: Option<Edns>,
}

impl Query {
    /// Returns an error code if the query's EDNS version, type or class is unsupported.
    pub(super) fn refusal(&self) -> Option<ResponseCode> {
        if self.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
            return Some(ResponseCode::BADVERS);
        }
        let is_transfer = matches!(self.kind, RecordType::AXFR | RecordType::IXFR);
        let is_internet = matches!(self.question.query_class, DNSClass::IN | DNSClass::ANY);
        (is_transfer || !is_internet).then_some(ResponseCode::Refused)
    }

    /// Returns the maximum response size in bytes.
    pub(super) fn limit(&self, transport: Transport) -> usize {
        match (transport, &self.edns) {
            (Transport::Tcp, _) => MAX_TCP_BYTES,
            (Transport::Udp | Transport::LoopbackUdp, None) => PLAIN_UDP_BYTES,
            (Transport::LoopbackUdp, Some(edns)) => {
                usize::from(edns.max_payload()).clamp(PLAIN_UDP_BYTES, MAX_LOOPBACK_DATAGRAM)
            }
            (Transport::Udp, Some(edns)) => {
                usize::from(edns.max_payload().min(MAX_UDP_BYTES)).max(PLAIN_UDP_BYTES)
            }
        }
    }
}

/// Parses a message as a query.
///
/// # Errors
/// Returns the error response to send, or `None` if the message should be dropped.
pub(super) fn read(message: &[u8]) -> Result<Query, Option<Vec<u8>>> {
    let mut decoder = BinDecoder::new(message);
    let Ok(header) = Header::read(&mut decoder) else { return Err(None) };
    if header.metadata.message_type == MessageType::Response {
        // Never reply to a response, or two servers could reply to each other forever.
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
            // Replace unprintable bytes with NUL, which matches no name in the zone. Do the same
            // for a dot inside a label, so that it is not mistaken for a separator.
            let is_usual = byte.is_ascii_graphic() && *byte != b'.';
            name.push(if is_usual { char::from(byte.to_ascii_lowercase()) } else { '\0' });
        }
    }
    Some(Query { name, kind: question.query_type, question, request: header.metadata, edns })
}

/// Builds a header-only error response.
fn refuse(request: &Metadata, code: ResponseCode) -> Vec<u8> {
    let mut metadata = Metadata::response_from_request(request);
    metadata.response_code = code;
    let header = Header { metadata, counts: HeaderCounts::default() };
    header.to_bytes().expect("a header is shorter than any limit")
}

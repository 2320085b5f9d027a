//! The body of a datagram: typed sections, each with its length, and their encoding.
//!
//! This module knows the format of every section, and not when it is sent: see PROTOCOL.md. It is the only one that
//! calls bincode. bincode 2.0.1 is its last release; `wincode` reads and writes the same bytes and is the way out.

mod bodies;
pub(crate) mod codec;
mod encoded_record;
pub(crate) mod envelope;
mod shared_records;
#[cfg(test)]
pub(crate) mod tests;

use std::borrow::Cow;

use bincode::config::{Configuration, Limit, LittleEndian, Varint};

use crate::types::numbered;
use crate::{KeyId, MAX_RECORD_BYTES};
use codec::{BorrowDecode, Encode, Value};
use envelope::MAX_DATAGRAM;

pub use bodies::SwimMessage;
pub(crate) use bodies::message::{
    LatestRow, MAX_NUMBER, MAX_PART_BYTES, MessageBody, MissingRange, Origin, Sent, StreamPage,
    StreamRow,
};
#[cfg(test)]
pub(crate) use bodies::record::FRAGMENT_BYTES;
pub(crate) use bodies::record::{
    RecordBody, RecordKey, RecordPart, RecordQuestion, RecordRow, Stamp, fragment_range, fragments,
};
pub(crate) use bodies::{
    Challenge, Echo, EchoReply, Hello, HelloAck, Introduction, KeyOrder, KeysBody, Message, Nonce,
    Notice, Packet, PacketWriter, PeerRef, Proof, RefusalBody, SHORTEST_UPDATE, Sender, SyncBody,
    SyncPage, SyncRow, Token, Update, Welcome,
};
#[cfg(test)]
pub(crate) use encoded_record::record_from_bytes;
pub(crate) use encoded_record::{Published, record_to_bytes};
pub use shared_records::SharedRecords;

numbered! {
    /// The kind of a datagram: its second byte. The formats of Hello to Refused never change.
    /// [PROTOCOL.md](crate::protocol) says when each is sent.
    #[non_exhaustive]
    pub enum Kind {
        /// To an address of which nothing is known.
        Hello = 1 "hello",
        /// In answer to a Hello.
        HelloAck = 2 "hello_ack",
        /// In answer to a HelloAck.
        Proof = 3 "proof",
        /// In answer to a Proof: you are in.
        Welcome = 4 "welcome",
        /// In answer to a Proof or a HelloAck: no.
        Refused = 5 "refused",
        /// One of the messages of SWIM: [`SwimMessage`](crate::SwimMessage).
        Swim = 6 "swim",
        /// Asks a process whether it is there.
        Echo = 7 "echo",
        /// In answer to an Echo.
        EchoReply = 8 "echo_reply",
        /// By a node that leaves.
        Leaving = 9 "leaving",
        /// In answer to a Leaving.
        LeavingAck = 10 "leaving_ack",
        /// Tells a member the address of another one that it cannot reach.
        Introduce = 11 "introduce",
        /// Tells a process that its name has a newer session.
        Notice = 12 "notice",
        /// Opens a lifeline. It travels over TCP.
        Lifeline = 13 "lifeline",
        /// Changes the keys of a member, or reports them. It is always encrypted.
        Keys = 14 "keys",
        /// Spreads messages to all members, and finds those that are missing.
        Message = 15 "message",
        /// Compares views.
        Sync = 0x40 "sync",
        /// About what members say of themselves.
        Record = 0x60 "record",
    }
}

impl Kind {
    /// Whether its format is the same in every version of the protocol.
    pub(crate) const fn is_frozen(self) -> bool {
        matches!(self, Self::Hello | Self::HelloAck | Self::Proof | Self::Welcome | Self::Refused)
    }
}

/// The type of a section.
mod tag {
    pub(super) const SENDER: u8 = 1;
    pub(super) const BODY: u8 = 2;
    pub(super) const DIGEST: u8 = 3;
    pub(super) const PADDING: u8 = 4;
    pub(super) const REVOKED: u8 = 5;
}

/// Bytes before the payload of a section.
pub(crate) const SECTION_HEADER_LEN: usize = 3;

/// Room beside a SWIM packet: for its header, a digest in a section of its own, and the tag.
const BESIDE_PACKET: usize = 2 * SECTION_HEADER_LEN + 9 + crate::crypto::TAG_LEN;

/// The content of a datagram besides its sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body<'a> {
    Hello(Hello),
    HelloAck(HelloAck),
    Proof(Proof),
    Welcome(Welcome),
    Refused(RefusalBody),
    /// A SWIM packet, which [`Packet::parse`] reads.
    Swim(Cow<'a, [u8]>),
    Echo(Echo),
    EchoReply(EchoReply),
    Leaving,
    LeavingAck,
    Introduce(Introduction),
    Notice(Notice),
    Lifeline,
    Keys(KeysBody),
    Message(MessageBody),
    Record(RecordBody),
    Sync(SyncBody),
}

impl<'a> Body<'a> {
    pub(crate) const fn kind(&self) -> Kind {
        match self {
            Self::Hello(_) => Kind::Hello,
            Self::HelloAck(_) => Kind::HelloAck,
            Self::Proof(_) => Kind::Proof,
            Self::Welcome(_) => Kind::Welcome,
            Self::Refused(_) => Kind::Refused,
            Self::Swim(_) => Kind::Swim,
            Self::Echo(_) => Kind::Echo,
            Self::EchoReply(_) => Kind::EchoReply,
            Self::Leaving => Kind::Leaving,
            Self::LeavingAck => Kind::LeavingAck,
            Self::Introduce(_) => Kind::Introduce,
            Self::Notice(_) => Kind::Notice,
            Self::Lifeline => Kind::Lifeline,
            Self::Keys(_) => Kind::Keys,
            Self::Message(_) => Kind::Message,
            Self::Record(_) => Kind::Record,
            Self::Sync(_) => Kind::Sync,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Hello(hello) => encode(hello, out),
            Self::HelloAck(ack) => encode(ack, out),
            Self::Proof(proof) => encode(proof, out),
            Self::Welcome(welcome) => encode(welcome, out),
            Self::Refused(refusal) => encode(refusal, out),
            Self::Swim(packet) => {
                out.reserve(packet.len() + BESIDE_PACKET);
                out.extend_from_slice(packet);
            }
            Self::Echo(echo) => encode(echo, out),
            Self::EchoReply(reply) => encode(reply, out),
            Self::Leaving | Self::LeavingAck | Self::Lifeline => {}
            Self::Introduce(introduction) => encode(introduction, out),
            Self::Notice(notice) => encode(notice, out),
            Self::Keys(body) => encode(body, out),
            Self::Message(body) => encode(body, out),
            Self::Record(body) => encode(body, out),
            Self::Sync(body) => encode(body, out),
        }
    }

    fn parse(kind: Kind, payload: &'a [u8]) -> Result<Self, Malformed> {
        let body = match kind {
            Kind::Hello => Self::Hello(decode_all(payload)?),
            Kind::HelloAck => Self::HelloAck(decode_all(payload)?),
            Kind::Proof => Self::Proof(decode_all(payload)?),
            Kind::Welcome => Self::Welcome(decode_all(payload)?),
            Kind::Refused => Self::Refused(decode_all(payload)?),
            Kind::Swim => Self::Swim(payload.into()),
            Kind::Echo => Self::Echo(decode_all(payload)?),
            Kind::EchoReply => Self::EchoReply(decode_all(payload)?),
            Kind::Leaving if payload.is_empty() => Self::Leaving,
            Kind::LeavingAck if payload.is_empty() => Self::LeavingAck,
            Kind::Lifeline if payload.is_empty() => Self::Lifeline,
            Kind::Leaving | Kind::LeavingAck | Kind::Lifeline => return Err(Malformed),
            Kind::Introduce => Self::Introduce(decode_all(payload)?),
            Kind::Notice => Self::Notice(decode_all(payload)?),
            Kind::Keys => Self::Keys(decode_all(payload)?),
            Kind::Message => Self::Message(decode_all(payload)?),
            Kind::Record => Self::Record(decode_all(payload)?),
            Kind::Sync => Self::Sync(decode_all(payload)?),
        };
        let is_sound = match &body {
            Self::Message(body) => body.is_sound(),
            Self::Record(body) => body.is_sound(),
            Self::Sync(body) => body.is_sound(),
            _ => true,
        };
        if is_sound { Ok(body) } else { Err(Malformed) }
    }

    /// Appends sender and body to a datagram that `envelope::start` began.
    pub(crate) fn append_to(&self, sender: &Sender, datagram: &mut Vec<u8>) {
        section(tag::SENDER, datagram, |out| encode(sender, out));
        section(tag::BODY, datagram, |out| self.encode(out));
    }
}

/// Appends a digest of what this node knows, if there is room for it.
pub(crate) fn attach_digest(digest: u64, datagram: &mut Vec<u8>) {
    attach(tag::DIGEST, &digest, datagram);
}

/// Appends the ids of the keys that this node has revoked, if there are any and room for them.
pub(crate) fn attach_revoked(keys: &[KeyId], datagram: &mut Vec<u8>) {
    if !keys.is_empty() {
        attach(tag::REVOKED, &keys.to_vec(), datagram);
    }
}

fn attach(tag: u8, content: &impl Encode, datagram: &mut Vec<u8>) {
    let len = SECTION_HEADER_LEN + encoded_len(content);
    if datagram.len() + len <= envelope::HEADER_LEN + envelope::MAX_BODY {
        section(tag, datagram, |out| encode(content, out));
    }
}

/// Appends a section that nobody reads, so that the datagram, tag included, has at least `total` bytes.
pub(crate) fn pad_to(total: usize, datagram: &mut Vec<u8>) {
    let end = total - crate::crypto::TAG_LEN;
    if datagram.len() < end {
        section(tag::PADDING, datagram, |out| out.resize(end.max(out.len()), 0));
    }
}

fn section(tag: u8, datagram: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let payload = datagram.len() + SECTION_HEADER_LEN;
    datagram.extend_from_slice(&[tag, 0, 0]);
    write(datagram);
    let len = u16::try_from(datagram.len() - payload).expect("a datagram is far below 64 KiB");
    datagram[payload - 2..payload].copy_from_slice(&len.to_be_bytes());
}

/// A body that was understood.
#[derive(Debug)]
pub(crate) struct Parsed<'a> {
    pub(crate) sender: Sender,
    pub(crate) body: Body<'a>,
    /// The digest of what the sender knows, if the datagram carries one.
    pub(crate) digest: Option<u64>,
    /// The keys that the sender has revoked.
    pub(crate) revoked: Vec<KeyId>,
    /// Sections that this version does not know; they were skipped.
    pub(crate) unknown_sections: u32,
}

/// Reads the sections of a datagram of kind `kind`. Each known one may occur once.
pub(crate) fn parse<'a>(kind: Kind, datagram: &'a [u8]) -> Result<Parsed<'a>, Malformed> {
    debug_assert!(datagram.len() <= envelope::MAX_DATAGRAM, "the envelope checks the length");
    let mut sender = None;
    let mut body = None;
    let mut digest = None;
    let mut revoked = None;
    let mut unknown_sections = 0;
    let mut rest = datagram;
    while !rest.is_empty() {
        let (&[tag, high, low], after) = rest.split_first_chunk().ok_or(Malformed)?;
        let len = usize::from(u16::from_be_bytes([high, low]));
        let (payload, after) = after.split_at_checked(len).ok_or(Malformed)?;
        rest = after;
        match tag {
            tag::SENDER => put(&mut sender, decode_all(payload)?)?,
            tag::BODY => put(&mut body, Body::parse(kind, payload)?)?,
            tag::DIGEST => put(&mut digest, decode_all(payload)?)?,
            tag::REVOKED => put(&mut revoked, decode_all(payload)?)?,
            tag::PADDING => {}
            _ => unknown_sections += 1,
        }
    }
    Ok(Parsed {
        sender: sender.ok_or(Malformed)?,
        body: body.ok_or(Malformed)?,
        digest,
        revoked: revoked.unwrap_or_default(),
        unknown_sections,
    })
}

/// Notes the content of a section, unless the datagram had such a section before.
fn put<T>(slot: &mut Option<T>, value: T) -> Result<(), Malformed> {
    if slot.is_some() {
        return Err(Malformed);
    }
    *slot = Some(value);
    Ok(())
}

/// bincode counts the elements of a list for what they take in memory. A small one takes less on the wire: an
/// empty text has one byte there, and 24 here.
const IN_MEMORY: usize = 32;

const CONFIG: Configuration<LittleEndian, Varint, Limit<{ IN_MEMORY * MAX_DATAGRAM }>> =
    bincode::config::standard().with_limit();

/// Records are longer than a datagram: they travel in fragments.
const RECORD_CONFIG: Configuration<LittleEndian, Varint, Limit<{ IN_MEMORY * MAX_RECORD_BYTES }>> =
    bincode::config::standard().with_limit();

/// Bytes that are not what they should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed")]
pub(crate) struct Malformed;

/// Appends the encoding of `value`.
pub(crate) fn encode<T: Encode>(value: &T, out: &mut Vec<u8>) {
    bincode::encode_into_std_write(Value(value), out, CONFIG)
        .expect("writing to memory cannot fail, and nothing we encode refuses to be");
}

/// How many bytes the encoding of `value` has.
pub(crate) fn encoded_len<T: Encode>(value: &T) -> usize {
    let mut counted = bincode::enc::write::SizeWriter::default();
    bincode::encode_into_writer(Value(value), &mut counted, CONFIG)
        .expect("counting cannot fail, and nothing we encode refuses to be");
    counted.bytes_written
}

/// Decodes a value that must fill `bytes` to the end.
pub(crate) fn decode_all<'a, T: BorrowDecode<'a, ()>>(bytes: &'a [u8]) -> Result<T, Malformed> {
    let (value, used) = decode_prefix(bytes)?;
    if used == bytes.len() { Ok(value) } else { Err(Malformed) }
}

/// Decodes a value from the start of `bytes` and says how many it took.
pub(crate) fn decode_prefix<'a, T: BorrowDecode<'a, ()>>(
    bytes: &'a [u8],
) -> Result<(T, usize), Malformed> {
    let (Value(value), used) =
        bincode::borrow_decode_from_slice(bytes, CONFIG).map_err(|_| Malformed)?;
    Ok((value, used))
}

/// Decodes a record's content; what follows it was added by a later version.
pub(crate) fn decode_record<'a, T: BorrowDecode<'a, ()>>(bytes: &'a [u8]) -> Result<T, Malformed> {
    if bytes.len() > MAX_RECORD_BYTES {
        return Err(Malformed);
    }
    let (Value(content), _) =
        bincode::borrow_decode_from_slice(bytes, RECORD_CONFIG).map_err(|_| Malformed)?;
    Ok(content)
}

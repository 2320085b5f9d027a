//! The baseline's member identity and wire format: uncompressed, big-endian fields.

use std::net::{Ipv4Addr, SocketAddrV4};

use bytes::{Buf, BufMut, TryGetError};
use chisme_proto::NodeName;
use foca::{Header, Member, Message, State};

/// The first byte of every baseline datagram. No production datagram starts with it.
pub(crate) const FIRST_BYTE: u8 = 0xF0;

/// The identity of a member in foca. `bump` is incremented each time the member rejoins after being
/// declared down.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    pub(super) addr: SocketAddrV4,
    pub(super) session: u64,
    pub(super) bump: u16,
    pub(super) name: NodeName,
}

impl foca::Identity for Id {
    type Addr = SocketAddrV4;

    fn renew(&self) -> Option<Self> {
        Some(Self { bump: self.bump.wrapping_add(1), ..self.clone() })
    }

    fn addr(&self) -> SocketAddrV4 {
        self.addr
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        (self.session, self.bump) > (adversary.session, adversary.bump)
    }
}

/// Encodes and decodes foca's packets.
pub(super) struct Codec;

/// The error returned when a packet is truncated, contains an invalid value or does not fit in a
/// datagram.
#[derive(Debug, thiserror::Error)]
#[error("the packet is malformed or too long")]
pub(super) struct Malformed;

impl From<TryGetError> for Malformed {
    fn from(_: TryGetError) -> Self {
        Self
    }
}

impl foca::Codec<Id> for Codec {
    type Error = Malformed;

    fn encode_header(&mut self, header: &Header<Id>, buf: impl BufMut) -> Result<(), Malformed> {
        let (number, peer, probe) = parts(&header.message);
        let mut bytes = vec![number];
        put_id(&header.src, &mut bytes);
        bytes.put_u16(header.src_incarnation);
        put_id(&header.dst, &mut bytes);
        peer.into_iter().for_each(|peer| put_id(peer, &mut bytes));
        bytes.extend(probe);
        put_whole(&bytes, buf)
    }

    fn decode_header(&mut self, mut buf: impl Buf) -> Result<Header<Id>, Malformed> {
        let message = buf.try_get_u8()?;
        let src = take_id(&mut buf)?;
        let src_incarnation = buf.try_get_u16()?;
        let dst = take_id(&mut buf)?;
        let message = take_message(message, &mut buf)?;
        Ok(Header { src, src_incarnation, dst, message })
    }

    fn encode_member(&mut self, member: &Member<Id>, buf: impl BufMut) -> Result<(), Malformed> {
        let mut bytes = Vec::new();
        put_id(member.id(), &mut bytes);
        bytes.put_u16(member.incarnation());
        bytes.put_u8(match member.state() {
            State::Alive => 0,
            State::Suspect => 1,
            State::Down => 2,
        });
        put_whole(&bytes, buf)
    }

    fn decode_member(&mut self, mut buf: impl Buf) -> Result<Member<Id>, Malformed> {
        let id = take_id(&mut buf)?;
        let incarnation = buf.try_get_u16()?;
        let state = match buf.try_get_u8()? {
            0 => State::Alive,
            1 => State::Suspect,
            2 => State::Down,
            _ => return Err(Malformed),
        };
        Ok(Member::new(id, incarnation, state))
    }
}

/// Splits a message into its type tag, peer and probe number. `dissect` relies on the same tags.
const fn parts(message: &Message<Id>) -> (u8, Option<&Id>, Option<u8>) {
    match message {
        Message::Ping(probe) => (0, None, Some(*probe)),
        Message::Ack(probe) => (1, None, Some(*probe)),
        Message::PingReq { target, probe_number } => (2, Some(target), Some(*probe_number)),
        Message::IndirectPing { origin, probe_number } => (3, Some(origin), Some(*probe_number)),
        Message::IndirectAck { target, probe_number } => (4, Some(target), Some(*probe_number)),
        Message::ForwardedAck { origin, probe_number } => (5, Some(origin), Some(*probe_number)),
        Message::Announce => (6, None, None),
        Message::Feed => (7, None, None),
        Message::Gossip => (8, None, None),
        Message::TurnUndead => (10, None, None),
        Message::Broadcast => (11, None, None),
    }
}

fn take_message(number: u8, buf: &mut impl Buf) -> Result<Message<Id>, Malformed> {
    Ok(match number {
        0 => Message::Ping(buf.try_get_u8()?),
        1 => Message::Ack(buf.try_get_u8()?),
        2 => Message::PingReq { target: take_id(buf)?, probe_number: buf.try_get_u8()? },
        3 => Message::IndirectPing { origin: take_id(buf)?, probe_number: buf.try_get_u8()? },
        4 => Message::IndirectAck { target: take_id(buf)?, probe_number: buf.try_get_u8()? },
        5 => Message::ForwardedAck { origin: take_id(buf)?, probe_number: buf.try_get_u8()? },
        6 => Message::Announce,
        7 => Message::Feed,
        8 => Message::Gossip,
        10 => Message::TurnUndead,
        11 => Message::Broadcast,
        _ => return Err(Malformed),
    })
}

fn put_id(id: &Id, bytes: &mut Vec<u8>) {
    bytes.put_u32(id.addr.ip().to_bits());
    bytes.put_u16(id.addr.port());
    bytes.put_u64(id.session);
    bytes.put_u16(id.bump);
    let name = id.name.as_str().as_bytes();
    bytes.put_u8(u8::try_from(name.len()).expect("a name has at most 255 bytes"));
    bytes.put_slice(name);
}

fn take_id(buf: &mut impl Buf) -> Result<Id, Malformed> {
    let ip = Ipv4Addr::from_bits(buf.try_get_u32()?);
    let addr = SocketAddrV4::new(ip, buf.try_get_u16()?);
    let session = buf.try_get_u64()?;
    let bump = buf.try_get_u16()?;
    let mut name = vec![0; usize::from(buf.try_get_u8()?)];
    buf.try_copy_to_slice(&mut name)?;
    let name = String::from_utf8(name).map_err(|_| Malformed)?;
    let name = NodeName::parse(&name).map_err(|_| Malformed)?;
    Ok(Id { addr, session, bump, name })
}

/// Writes all of `bytes`, or nothing if they do not fit. foca requires a failed write to leave the
/// buffer unchanged.
fn put_whole(bytes: &[u8], mut buf: impl BufMut) -> Result<(), Malformed> {
    if buf.remaining_mut() < bytes.len() {
        return Err(Malformed);
    }
    buf.put_slice(bytes);
    Ok(())
}

//! Encodes foca's packets with bincode. See "Sections" in protocol.md for the layout.

use bincode::{BorrowDecode, Encode};
use bytes::{Buf, BufMut};
use foca::{Codec as _, Header, Member, Message, ProbeNumber, State};

use crate::MemberState;
use crate::types::{Incarnation, LAST_INCARNATION, ShortId, Status};
use crate::wire::{MAX_SWIM_PACKET, Malformed, codec, decode_prefix, encode};

/// A parsed foca packet. foca has no notifications for suspicions and refutations, so the node
/// reads them from the packet to update the member table.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) author: ShortId,
    pub(crate) incarnation: Incarnation,
    /// For a direct or forwarded Ack, the member that answered and the probe number.
    pub(crate) ack: Option<(ShortId, ProbeNumber)>,
    /// Piggybacked suspicions and refutations.
    pub(crate) statuses: Vec<(ShortId, Status)>,
}

impl Contents {
    /// Parses a whole packet, rejecting trailing bytes.
    pub(crate) fn read(mut packet: &[u8]) -> Result<Self, Malformed> {
        if packet.len() > MAX_SWIM_PACKET {
            return Err(Malformed);
        }
        let header = Codec.decode_header(&mut packet)?;
        let count = packet.try_get_u16().map_err(|_| Malformed)?;
        let mut statuses = Vec::new();
        for _ in 0..count {
            let member = Codec.decode_member(&mut packet)?;
            let state = match member.state() {
                State::Suspect => MemberState::Suspect,
                State::Alive | State::Down => MemberState::Alive,
            };
            statuses.push((*member.id(), Status::new(state, member.incarnation())));
        }
        if !packet.is_empty() {
            return Err(Malformed);
        }
        let ack = match header.message {
            Message::Ack(number) => Some((header.src, number)),
            Message::ForwardedAck { origin, probe_number } => Some((origin, probe_number)),
            _ => None,
        };
        Ok(Self { author: header.src, incarnation: header.src_incarnation, ack, statuses })
    }
}

/// Returns the probe number if `packet` is a Ping.
pub(super) fn ping_number(packet: &[u8]) -> Option<ProbeNumber> {
    match Codec.decode_header(packet).ok()?.message {
        Message::Ping(number) => Some(number),
        _ => None,
    }
}

/// Encodes the subset of SWIM that chisme uses. Down updates and foca's join messages are omitted,
/// because membership is handled by the handshake, broadcast and anti-entropy.
pub(super) struct Codec;

#[derive(Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
struct WireHeader {
    message: WireMessage,
    src: ShortId,
    incarnation: Incarnation,
    dst: ShortId,
}

/// The wire encoding of a SWIM message. The variant order must match
/// [`SwimMessage`](crate::SwimMessage).
#[derive(Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
enum WireMessage {
    Ping(ProbeNumber),
    Ack(ProbeNumber),
    PingReq(ShortId, ProbeNumber),
    IndirectPing(ShortId, ProbeNumber),
    IndirectAck(ShortId, ProbeNumber),
    ForwardedAck(ShortId, ProbeNumber),
    Gossip,
}

#[derive(Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
struct WireMember {
    id: ShortId,
    incarnation: Incarnation,
    is_suspect: bool,
}

impl foca::Codec<ShortId> for Codec {
    type Error = Malformed;

    fn encode_header(
        &mut self,
        header: &Header<ShortId>,
        out: impl BufMut,
    ) -> Result<(), Malformed> {
        let message = match header.message {
            Message::Ping(number) => WireMessage::Ping(number),
            Message::Ack(number) => WireMessage::Ack(number),
            Message::PingReq { target, probe_number } => WireMessage::PingReq(target, probe_number),
            Message::IndirectPing { origin, probe_number } => {
                WireMessage::IndirectPing(origin, probe_number)
            }
            Message::IndirectAck { target, probe_number } => {
                WireMessage::IndirectAck(target, probe_number)
            }
            Message::ForwardedAck { origin, probe_number } => {
                WireMessage::ForwardedAck(origin, probe_number)
            }
            Message::Gossip => WireMessage::Gossip,
            Message::Announce | Message::Feed | Message::Broadcast | Message::TurnUndead => {
                return Err(Malformed);
            }
        };
        let Header { src, src_incarnation: incarnation, dst, .. } = *header;
        put(&WireHeader { message, src, incarnation, dst }, out)
    }

    fn decode_header(&mut self, mut packet: impl Buf) -> Result<Header<ShortId>, Malformed> {
        let WireHeader { message, src, incarnation, dst } = take(&mut packet)?;
        let message = match message {
            WireMessage::Ping(number) => Message::Ping(number),
            WireMessage::Ack(number) => Message::Ack(number),
            WireMessage::PingReq(target, probe_number) => Message::PingReq { target, probe_number },
            WireMessage::IndirectPing(origin, probe_number) => {
                Message::IndirectPing { origin, probe_number }
            }
            WireMessage::IndirectAck(target, probe_number) => {
                Message::IndirectAck { target, probe_number }
            }
            WireMessage::ForwardedAck(origin, probe_number) => {
                Message::ForwardedAck { origin, probe_number }
            }
            WireMessage::Gossip => Message::Gossip,
        };
        Ok(Header { src, src_incarnation: checked(incarnation)?, dst, message })
    }

    fn encode_member(
        &mut self,
        member: &Member<ShortId>,
        out: impl BufMut,
    ) -> Result<(), Malformed> {
        let is_suspect = match member.state() {
            State::Alive => false,
            State::Suspect => true,
            State::Down => return Err(Malformed),
        };
        put(&WireMember { id: *member.id(), incarnation: member.incarnation(), is_suspect }, out)
    }

    fn decode_member(&mut self, mut packet: impl Buf) -> Result<Member<ShortId>, Malformed> {
        let WireMember { id, incarnation, is_suspect } = take(&mut packet)?;
        let state = if is_suspect { State::Suspect } else { State::Alive };
        Ok(Member::new(id, checked(incarnation)?, state))
    }
}

/// Rejects incarnations above [`LAST_INCARNATION`]. They are never valid, because a member starts a
/// new session instead of exceeding that limit.
const fn checked(incarnation: Incarnation) -> Result<Incarnation, Malformed> {
    if incarnation <= LAST_INCARNATION { Ok(incarnation) } else { Err(Malformed) }
}

/// Encodes `value` into `out`. Writes nothing if it does not fit.
fn put(value: &impl codec::Encode, mut out: impl BufMut) -> Result<(), Malformed> {
    let mut bytes = Vec::with_capacity(32);
    encode(value, &mut bytes);
    if out.remaining_mut() < bytes.len() {
        return Err(Malformed);
    }
    out.put_slice(&bytes);
    Ok(())
}

fn take<T: for<'a> codec::BorrowDecode<'a, ()>>(packet: &mut impl Buf) -> Result<T, Malformed> {
    let (value, used) = decode_prefix(packet.chunk())?;
    packet.advance(used);
    Ok(value)
}

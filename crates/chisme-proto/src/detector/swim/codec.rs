//! Lets foca write its packets with bincode.
//!
//! foca's queue holds a placeholder for each update. `Swim::finish` replaces it by the present status of the member.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Buf, BufMut};
use foca::{Header, Member, State};

use crate::MemberState;
use crate::types::Index;
use crate::wire::codec::BorrowDecode;
use crate::wire::{MIN_UPDATE_LEN, Malformed, Message, decode_prefix, encode};

/// foca's packets begin with the sender, its incarnation and the receiver. These bytes do not travel, because the
/// envelope and the Sender section tell the same.
pub(super) const FOCA_HEADER_LEN: usize = 4 + 2 + 4;

/// A placeholder begins with its length and the place of the member. Every update is longer than that.
const PLACEHOLDER_LEN: usize = 2 + 4;
const _: () = assert!(PLACEHOLDER_LEN <= MIN_UPDATE_LEN);

/// The length of the update for which foca writes the next placeholder. foca knows neither names nor addresses, so
/// `Swim` sets it before it tells foca of a change.
pub(super) type NextLen = Arc<AtomicUsize>;

pub(super) struct Codec {
    pub(super) next_len: NextLen,
}

impl foca::Codec<Index> for Codec {
    type Error = Malformed;

    fn encode_header(
        &mut self,
        header: &Header<Index>,
        mut packet: impl BufMut,
    ) -> Result<(), Malformed> {
        put(&write_header(header)?, &mut packet)?;
        if !carries_updates(&to_wire(&header.message)?) {
            // foca counts how often it has told each update. It adds none to a packet that is full.
            packet.put_bytes(0, packet.remaining_mut());
        }
        Ok(())
    }

    fn decode_header(&mut self, mut packet: impl Buf) -> Result<Header<Index>, Malformed> {
        let src = take_index(&mut packet)?;
        let src_incarnation = packet.try_get_u16().map_err(|_| Malformed)?;
        let dst = take_index(&mut packet)?;
        let message: Message<Index> = take(&mut packet)?;
        Ok(Header { src, src_incarnation, dst, message: message.into() })
    }

    fn encode_member(
        &mut self,
        member: &Member<Index>,
        packet: impl BufMut,
    ) -> Result<(), Malformed> {
        let len = self.next_len.load(Ordering::Relaxed).max(PLACEHOLDER_LEN);
        let mut bytes = Vec::with_capacity(len);
        bytes.put_u16(u16::try_from(len).map_err(|_| Malformed)?);
        bytes.put_u32(member.id().to_u32());
        bytes.resize(len, 0);
        put(&bytes, packet)
    }

    /// Never called: `Node` reads the updates of others, because most of them have to be judged first.
    fn decode_member(&mut self, _: impl Buf) -> Result<Member<Index>, Malformed> {
        Err(Malformed)
    }
}

/// Returns whether foca's updates, and what this node says of itself, travel with this message. The `first` update of
/// `Swim::finish` travels with any. A member that reaches few others suspects many, and its PingReqs must not spread
/// that.
pub(super) const fn carries_updates<M>(message: &Message<M>) -> bool {
    matches!(message, Message::Ping(_) | Message::Ack(_) | Message::Gossip)
}

/// Reads a packet that foca has written. Returns its message, and the members that it tells of.
pub(super) fn read_packet(packet: &[u8]) -> Result<(Message<Index>, Vec<Index>), Malformed> {
    let mut rest = packet.get(FOCA_HEADER_LEN..).ok_or(Malformed)?;
    let message = take(&mut rest)?;
    let mut members = Vec::new();
    let count = rest.try_get_u16().unwrap_or(0);
    for _ in 0..count {
        let len = usize::from(rest.try_get_u16().map_err(|_| Malformed)?);
        members.push(take_index(&mut rest)?);
        rest = rest.get(len - PLACEHOLDER_LEN..).ok_or(Malformed)?;
    }
    Ok((message, members))
}

/// Returns the bytes with which a packet begins.
pub(super) fn write_header(header: &Header<Index>) -> Result<Vec<u8>, Malformed> {
    let mut bytes = Vec::with_capacity(FOCA_HEADER_LEN + 32);
    bytes.put_u32(header.src.to_u32());
    bytes.put_u16(header.src_incarnation);
    bytes.put_u32(header.dst.to_u32());
    encode(&to_wire(&header.message)?, &mut bytes);
    Ok(bytes)
}

fn take_index(packet: &mut impl Buf) -> Result<Index, Malformed> {
    packet.try_get_u32().map(Index::from_u32).map_err(|_| Malformed)
}

fn put(bytes: &[u8], mut packet: impl BufMut) -> Result<(), Malformed> {
    if packet.remaining_mut() < bytes.len() {
        return Err(Malformed);
    }
    packet.put_slice(bytes);
    Ok(())
}

fn take<T: for<'a> BorrowDecode<'a, ()>>(packet: &mut impl Buf) -> Result<T, Malformed> {
    let (value, used) = decode_prefix(packet.chunk())?;
    packet.advance(used);
    Ok(value)
}

/// Returns the state that foca has for this one. To foca, a member that has left is down.
pub(super) const fn to_foca(state: MemberState) -> State {
    match state {
        MemberState::Alive => State::Alive,
        MemberState::Suspect => State::Suspect,
        MemberState::Down | MemberState::Left => State::Down,
    }
}

impl From<Message<Index>> for foca::Message<Index> {
    fn from(message: Message<Index>) -> Self {
        match message {
            Message::Ping(number) => Self::Ping(number),
            Message::Ack(number) => Self::Ack(number),
            Message::PingReq(target, probe_number) => Self::PingReq { target, probe_number },
            // What foca calls the origin here is the node that asks. In an IndirectAck it is called the target, and in a
            // ForwardedAck the origin is the member that has answered.
            Message::IndirectPing(origin, probe_number) => {
                Self::IndirectPing { origin, probe_number }
            }
            Message::IndirectAck(target, probe_number) => {
                Self::IndirectAck { target, probe_number }
            }
            Message::ForwardedAck(origin, probe_number) => {
                Self::ForwardedAck { origin, probe_number }
            }
            Message::Gossip => Self::Gossip,
        }
    }
}

/// Returns the message as it travels. foca has others, which it never sends here: `join` and anti-entropy do their work.
fn to_wire(message: &foca::Message<Index>) -> Result<Message<Index>, Malformed> {
    match *message {
        foca::Message::Ping(number) => Ok(Message::Ping(number)),
        foca::Message::Ack(number) => Ok(Message::Ack(number)),
        foca::Message::PingReq { target, probe_number } => {
            Ok(Message::PingReq(target, probe_number))
        }
        foca::Message::IndirectPing { origin, probe_number } => {
            Ok(Message::IndirectPing(origin, probe_number))
        }
        foca::Message::IndirectAck { target, probe_number } => {
            Ok(Message::IndirectAck(target, probe_number))
        }
        foca::Message::ForwardedAck { origin, probe_number } => {
            Ok(Message::ForwardedAck(origin, probe_number))
        }
        foca::Message::Gossip => Ok(Message::Gossip),
        foca::Message::Announce
        | foca::Message::Feed
        | foca::Message::Broadcast
        | foca::Message::TurnUndead => Err(Malformed),
    }
}

//! The body of a Swim datagram: a SWIM message, and the updates that are piggybacked on it.

use bincode::{BorrowDecode, Encode};
use bytes::{Buf, BufMut};

use crate::types::{Evidence, Incarnation, NameHash, ProbeNumber, Status, numbered};
use crate::wire::{Malformed, codec, decode_prefix, encode};
use crate::{Endpoints, MemberState, NodeName, Session};

/// One update about one member.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Update {
    pub(crate) name: NodeName,
    pub(crate) endpoints: Endpoints,
    pub(crate) session: Session,
    pub(crate) incarnation: Incarnation,
    /// 0 alive, 1 suspect, 2 down, 3 crashed, 4 forgotten, 5 left.
    pub(crate) state: u8,
}

impl Update {
    pub(crate) fn new(
        name: NodeName,
        session: Session,
        endpoints: Endpoints,
        status: Status,
    ) -> Self {
        let incarnation = status.incarnation;
        Self { name, endpoints, session, incarnation, state: state_to_wire(status) }
    }

    /// Returns the status that the update tells. `is_valid` has checked its number.
    pub(crate) const fn status(&self) -> Status {
        match self.state {
            0 => Status::new(MemberState::Alive, self.incarnation),
            1 => Status::new(MemberState::Suspect, self.incarnation),
            2 => Status::new(MemberState::Down, self.incarnation),
            3 => Status::down(self.incarnation, Evidence::Crash),
            4 => Status::down(self.incarnation, Evidence::User),
            _ => Status::new(MemberState::Left, self.incarnation),
        }
    }

    pub(crate) fn hash(&self) -> NameHash {
        NameHash::of(&self.name)
    }

    /// Whether state and endpoints are such as a member can have.
    pub(crate) fn is_valid(&self) -> bool {
        self.state <= 5 && self.endpoints.are_usable()
    }
}

/// A member that a message names. If the receiver does not know it, it drops the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct PeerRef {
    pub(crate) hash: NameHash,
    pub(crate) session: Session,
}

numbered! {
    /// The message of a datagram of [`Kind::Swim`](crate::Kind::Swim). Every message may carry updates.
    #[non_exhaustive]
    pub enum SwimMessage {
        /// Asks a member whether it is there.
        Ping = 0 "ping",
        /// Answers a Ping.
        Ack = 1 "ack",
        /// Asks a relay to ping a member.
        PingReq = 2 "ping_req",
        /// Pings a member for another node.
        IndirectPing = 3 "indirect_ping",
        /// Answers an IndirectPing.
        IndirectAck = 4 "indirect_ack",
        /// Passes that answer on to the node that asked the relay.
        ForwardedAck = 5 "forwarded_ack",
        /// Spreads updates.
        Gossip = 6 "gossip",
    }
}

/// A message with its fields, in the order of [`SwimMessage`]. A member in it is the target of the probe, or
/// the node that asks it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(
    crate = "crate::wire::codec",
    encode_bounds = "Member: codec::Encode",
    borrow_decode_bounds = "Member: codec::BorrowDecode<'__de, __Context>"
)]
pub(crate) enum Message<Member = PeerRef> {
    Ping(ProbeNumber),
    Ack(ProbeNumber),
    PingReq(Member, ProbeNumber),
    IndirectPing(Member, ProbeNumber),
    IndirectAck(Member, ProbeNumber),
    ForwardedAck(Member, ProbeNumber),
    Gossip,
}

impl Message {
    /// Returns the member that the message names.
    pub(crate) const fn member(&self) -> Option<PeerRef> {
        match self {
            Self::PingReq(member, _)
            | Self::IndirectPing(member, _)
            | Self::IndirectAck(member, _)
            | Self::ForwardedAck(member, _) => Some(*member),
            Self::Ping(_) | Self::Ack(_) | Self::Gossip => None,
        }
    }
}

impl<Member> Message<Member> {
    /// Returns the same message with another way to name the member in it.
    pub(crate) fn rename<Other>(self, rename: impl FnOnce(Member) -> Other) -> Message<Other> {
        match self {
            Self::Ping(number) => Message::Ping(number),
            Self::Ack(number) => Message::Ack(number),
            Self::PingReq(member, number) => Message::PingReq(rename(member), number),
            Self::IndirectPing(member, number) => Message::IndirectPing(rename(member), number),
            Self::IndirectAck(member, number) => Message::IndirectAck(rename(member), number),
            Self::ForwardedAck(member, number) => Message::ForwardedAck(rename(member), number),
            Self::Gossip => Message::Gossip,
        }
    }
}

/// The bytes of the shortest update: `a@b` at an IPv4 address, with varints of one byte.
pub(crate) const MIN_UPDATE_LEN: usize = 21;

/// A packet that came in.
#[derive(Debug)]
pub(crate) struct Packet {
    pub(crate) message: Message,
    pub(crate) updates: Vec<Update>,
}

impl Packet {
    /// Reads a whole packet; anything left over makes it malformed.
    pub(crate) fn parse(mut bytes: &[u8]) -> Result<Self, Malformed> {
        let message = take(&mut bytes)?;
        let mut updates = Vec::new();
        if !bytes.is_empty() {
            let count = bytes.try_get_u16().map_err(|_| Malformed)?;
            updates.reserve(usize::from(count).min(bytes.len() / MIN_UPDATE_LEN));
            for _ in 0..count {
                let update: Update = take(&mut bytes)?;
                if !update.is_valid() {
                    return Err(Malformed);
                }
                updates.push(update);
            }
        }
        if bytes.is_empty() { Ok(Self { message, updates }) } else { Err(Malformed) }
    }
}

fn take<'a, T: codec::BorrowDecode<'a, ()>>(bytes: &mut &'a [u8]) -> Result<T, Malformed> {
    let (value, used) = decode_prefix(bytes)?;
    *bytes = &bytes[used..];
    Ok(value)
}

/// Writes a packet: a message, and then updates, if there are any.
pub(crate) struct PacketWriter {
    pub(crate) bytes: Vec<u8>,
    message_len: usize,
    room: usize,
    count: u16,
}

impl PacketWriter {
    /// A packet of at most `room` bytes.
    pub(crate) fn new(message: Message, room: usize) -> Self {
        let mut bytes = Vec::with_capacity(48);
        encode(&message, &mut bytes);
        Self { message_len: bytes.len(), bytes, room, count: 0 }
    }

    /// Adds updates until one does not fit. Returns how many it has added.
    pub(crate) fn add_all(&mut self, updates: &[Update]) -> usize {
        let mut added = 0;
        while added < updates.len() && self.add(&updates[added]) {
            added += 1;
        }
        added
    }

    /// Adds an update. Returns false if there is no room for it.
    pub(crate) fn add(&mut self, update: &Update) -> bool {
        let before = self.bytes.len();
        if self.count == 0 {
            self.bytes.put_u16(0);
        }
        encode(update, &mut self.bytes);
        if self.bytes.len() > self.room {
            self.bytes.truncate(before);
            return false;
        }
        self.count += 1;
        let count = self.count.to_be_bytes();
        self.bytes[self.message_len..self.message_len + 2].copy_from_slice(&count);
        true
    }
}

const fn state_to_wire(status: Status) -> u8 {
    match (status.state, status.evidence) {
        (MemberState::Alive, _) => 0,
        (MemberState::Suspect, _) => 1,
        (MemberState::Down, Evidence::Silence) => 2,
        (MemberState::Down, Evidence::Crash) => 3,
        (MemberState::Down, Evidence::User) => 4,
        (MemberState::Left, _) => 5,
    }
}

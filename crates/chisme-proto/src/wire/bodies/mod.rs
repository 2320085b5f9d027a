//! The payload of each kind of datagram except Record, field by field as it stands on the wire.

pub(super) mod message;
pub(super) mod record;

use std::net::SocketAddr;

use bincode::{BorrowDecode, Encode};
use bytes::{Buf, BufMut};

use super::{Malformed, codec, decode_prefix, encode};
use crate::types::{
    BucketSet, Evidence, Incarnation, NameHash, ProbeNumber, ShortDigests, Status, numbered,
};
use crate::{
    Endpoints, KeyId, KeyReport, MAX_RECORD_BYTES, MemberState, NodeName, RequestId, Session,
    StretchedCookie, VersionRange,
};

/// The sender of a datagram. Its session is in the envelope.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Sender {
    pub(crate) name: NodeName,
    pub(crate) endpoints: Endpoints,
    /// The sender is alive in this incarnation.
    pub(crate) incarnation: Incarnation,
}

/// Chosen by who says Hello, echoed by who answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Nonce(pub(crate) u64);

/// The bytes that a newcomer must echo to prove that it receives at its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Challenge(pub(crate) [u8; 16]);

/// "Who is there?"
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Hello {
    pub(crate) versions: VersionRange,
    pub(crate) nonce: Nonce,
    /// The address that was dialled.
    pub(crate) to: SocketAddr,
    /// The name of the node that the caller looks for, if no other will do.
    pub(crate) wanted_name: Option<NodeName>,
    /// The time of day, in Unix milliseconds: an old Hello may be a replay.
    pub(crate) sent_at: u64,
}

/// "It is me; prove that you are where you say."
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct HelloAck {
    pub(crate) nonce: Nonce,
    pub(crate) versions: VersionRange,
    /// The source address of the Hello.
    pub(crate) observed: SocketAddr,
    pub(crate) challenge: Challenge,
    /// The newest session of the asker's name that the answerer knows.
    pub(crate) known_session: Option<Session>,
    /// The port of the node that is looked for, if it lives on the same host.
    pub(crate) sibling_port: Option<u16>,
    /// The address of a member that the caller should ask first, because the answerer has many callers.
    pub(crate) referral: Option<SocketAddr>,
}

/// "Here is your challenge; let me in."
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Proof {
    pub(crate) nonce: Nonce,
    pub(crate) challenge: Challenge,
    pub(crate) versions: VersionRange,
    /// The address that was dialled.
    pub(crate) to: SocketAddr,
}

/// "You are in."
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Welcome {
    pub(crate) nonce: Nonce,
}

/// A refusal, as it travels. Either side may refuse. A node believes a newcomer that returns its `challenge`, and
/// a node that it dialled if that returns its `nonce`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct RefusalBody {
    pub(crate) nonce: Nonce,
    pub(crate) challenge: Challenge,
    pub(crate) code: u8,
    pub(crate) versions: VersionRange,
    /// Whatever address the reason speaks of.
    pub(crate) addr: Option<SocketAddr>,
}

/// The codes of refusals, as in PROTOCOL.md.
impl RefusalBody {
    pub(crate) const VERSION: u8 = 1;
    pub(crate) const NAME_KIND: u8 = 2;
    pub(crate) const NAME_CONFLICT: u8 = 3;
    pub(crate) const SESSION_TOO_FAR: u8 = 4;
    pub(crate) const FULL: u8 = 6;
    pub(crate) const REVOKED_KEY: u8 = 7;
}

/// Ties an EchoReply to its Echo.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Token(pub(crate) u64);

/// Asks a process whether it is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Echo {
    pub(crate) token: Token,
    /// The address to which it goes. So the receiver hears at which of its addresses it is reached.
    pub(crate) to: Option<SocketAddr>,
    /// The incarnation in which the process is suspect or down for the sender, or the highest one if it has left.
    pub(crate) to_exceed: Option<Incarnation>,
}

/// Answers an [`Echo`]. The incarnation of its sender refutes what the Echo has told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct EchoReply {
    pub(crate) token: Token,
}

impl From<Token> for Echo {
    fn from(token: Token) -> Self {
        Self { token, to: None, to_exceed: None }
    }
}

/// Names an address at which a member answers the sender, although the member does not name it itself.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Introduction {
    pub(crate) name: NodeName,
    pub(crate) endpoints: Endpoints,
}

/// A fact about the receiver's own name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum Notice {
    /// A newer session of your name was here and is gone: go above it.
    Superseded { session: Session },
    /// A newer session of your name is held up, at one of these addresses: if it answers you, stop; else go
    /// above it.
    Conflict { session: Session, holder: Endpoints },
    /// Another process wanted your name, and was refused or has to stop.
    Claimed { claimant: SocketAddr },
    /// A process at this address claims the name of the sender. If it claims yours, too, it holds neither.
    Rival { addr: SocketAddr },
}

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

    /// Returns the status that the update tells. `is_sound` has checked its number.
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
    pub(crate) fn is_sound(&self) -> bool {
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

/// A message with its fields, in the order of [`SwimMessage`]. A member in it is the target of the question, or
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
pub(crate) const SHORTEST_UPDATE: usize = 21;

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
            updates.reserve(usize::from(count).min(bytes.len() / SHORTEST_UPDATE));
            for _ in 0..count {
                let update: Update = take(&mut bytes)?;
                if !update.is_sound() {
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

/// The content of a datagram of kind Sync.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum SyncBody {
    /// All that the sender knows, in one number.
    Digest(u64),
    /// A short digest for each bucket, and the length of the longest datagram that the sender wants in answer.
    Buckets(Box<ShortDigests>, u16),
    Page(SyncPage),
    /// "Go on above this one", and again the length of the longest datagram.
    Next {
        buckets: BucketSet,
        above: NameHash,
        longest: u16,
    },
}

/// Part of what the sender knows of some buckets, above one name hash and up to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct SyncPage {
    pub(crate) buckets: BucketSet,
    pub(crate) above: Option<NameHash>,
    pub(crate) up_to: NameHash,
    /// Whether that is all that the sender knows there, so that it lacks what is missing here.
    pub(crate) complete: bool,
    /// Whether the sender waits to be asked for what comes after it.
    pub(crate) waits_for_request: bool,
    pub(crate) rows: Vec<SyncRow>,
}

/// A member, and the version and length of its record. Both are 0 if the sender has no record of it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct SyncRow {
    pub(crate) update: Update,
    pub(crate) version: u64,
    pub(crate) len: u16,
}

impl SyncBody {
    /// Returns whether every row is one that a member can have.
    pub(super) fn is_sound(&self) -> bool {
        let Self::Page(page) = self else { return true };
        let mut rows = page.rows.iter();
        rows.all(|row| row.update.is_sound() && usize::from(row.len) <= MAX_RECORD_BYTES)
    }
}

/// The content of a datagram of kind Keys. It is always encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum KeysBody {
    /// Asks a member to change its keys. The member answers with its report.
    Change {
        request: RequestId,
        order: KeyOrder,
    },
    Report {
        request: RequestId,
        report: KeyReport,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum KeyOrder {
    /// Change nothing.
    Report,
    /// Open datagrams with the key of this cookie.
    Accept(StretchedCookie),
    /// Seal datagrams with it, too.
    Seal(StretchedCookie),
    Revoke(KeyId),
    /// Seal with the key of this cookie, and reject all others.
    Only(StretchedCookie),
}

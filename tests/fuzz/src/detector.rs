//! Generates well-formed failure detector messages and membership updates.

use arbitrary::Arbitrary;
use chisme_proto::{Kind, Session};

use crate::{NAMES, any_member, append_name_and_address, name, name_hash, session};

/// The maximum number of statuses or updates in one body.
const MAX_CLAIMS: usize = 8;

/// The highest incarnation that a member may have.
const LAST_INCARNATION: u16 = u16::MAX - 256;

/// A failure detector message, sent directly or through a relay.
#[derive(Arbitrary, Clone, Debug)]
pub enum DetectorMessage {
    /// A foca packet.
    Swim(Swim),
    /// A probe, optionally with the incarnation that the receiver must exceed to refute a
    /// suspicion.
    Probe(Option<u8>),
    /// An ack for the node's last probe, with the sender's incarnation.
    ProbeAck(u8),
}

/// How a [`DetectorMessage`] is routed.
#[derive(Arbitrary, Clone, Copy, Debug)]
pub enum Route {
    /// Sent straight to the node under test.
    Direct,
    /// The node under test is asked to relay the message to the given member.
    To(u8),
    /// Relayed to the node under test on behalf of the given member.
    From(u8),
}

/// A foca packet.
#[derive(Arbitrary, Clone, Debug)]
pub struct Swim {
    /// Selects one of the seven message types.
    message: u8,
    probe: u8,
    about: u8,
    incarnation: u8,
    statuses: Vec<Claim>,
}

/// A claim about the status of a member, which may be the node under test.
#[derive(Arbitrary, Clone, Debug)]
pub struct Claim {
    name: u8,
    newer_session: bool,
    incarnation: u8,
    status: u8,
}

impl DetectorMessage {
    /// Returns the kind and body of a datagram from `sender`. `own` is the receiving node's
    /// session, and `token` is the token of that node's last probe.
    pub(crate) fn encode(
        &self,
        route: Route,
        sender: u8,
        own: Session,
        token: [u8; 4],
    ) -> (Kind, Vec<u8>) {
        let node = short_id(0, own);
        let (mut body, author, receiver) = match route {
            Route::Direct => {
                let (kind, _, body) = self.fields(member_id(sender), node, token);
                return (kind, body);
            }
            Route::To(target) => {
                let target = member_id(any_member(target));
                ([&[0][..], &target].concat(), member_id(sender), target)
            }
            Route::From(author) => {
                let author = member_id(any_member(author));
                ([&[1][..], &author].concat(), author, node)
            }
        };
        let (kind, variant, fields) = self.fields(author, receiver, token);
        body.push(variant);
        if kind == Kind::Swim {
            body.push(fields.len() as u8);
        }
        body.extend(fields);
        (Kind::Relay, body)
    }

    /// Returns the message's datagram kind, the tag that identifies it in a relayed datagram, and
    /// its encoded fields.
    fn fields(&self, author: [u8; 8], receiver: [u8; 8], token: [u8; 4]) -> (Kind, u8, Vec<u8>) {
        let mut fields = token.to_vec();
        match self {
            Self::Swim(swim) => (Kind::Swim, 0, swim.to_bytes(author, receiver)),
            Self::Probe(to_exceed) => {
                fields.push(to_exceed.is_some().into());
                if let Some(incarnation) = to_exceed {
                    append_incarnation(*incarnation, &mut fields);
                }
                (Kind::Probe, 1, fields)
            }
            Self::ProbeAck(incarnation) => {
                append_incarnation(*incarnation, &mut fields);
                (Kind::ProbeAck, 2, fields)
            }
        }
    }
}

impl Swim {
    fn to_bytes(&self, author: [u8; 8], receiver: [u8; 8]) -> Vec<u8> {
        let message = self.message % 7;
        let mut packet = vec![message];
        if (2..=5).contains(&message) {
            packet.extend(member_id(any_member(self.about)));
        }
        if message <= 5 {
            // Keep the probe number small, so that it can match foca's counter, which starts at 1.
            packet.push(self.probe % 8);
        }
        packet.extend(author);
        append_incarnation(self.incarnation, &mut packet);
        packet.extend(receiver);
        let statuses = &self.statuses[..self.statuses.len().min(MAX_CLAIMS)];
        packet.extend([0, statuses.len() as u8]);
        for claim in statuses {
            packet.extend(short_id(claim.name % NAMES, claim.session()));
            append_incarnation(claim.incarnation, &mut packet);
            packet.push(claim.status % 2);
        }
        packet
    }
}

impl Claim {
    fn session(&self) -> Session {
        Session::from_u64(
            session(self.name % NAMES).to_u64() + (u64::from(self.newer_session) << 16),
        )
    }

    fn append_update(&self, body: &mut Vec<u8>) {
        const DOWN: u8 = 2;
        append_name_and_address(self.name % NAMES, body);
        body.extend(self.session().to_u64().to_be_bytes());
        append_incarnation(self.incarnation, body);
        let flags = self.name / NAMES;
        let max_freeze = 2 * flags;
        body.extend([flags, max_freeze]);
        let state = self.status % 5;
        body.push(state);
        if state == DOWN {
            // A `Down` update also carries a reason, how long the member was silent (in ms), and an
            // optional reporter.
            let has_reporter = self.status >= 128;
            body.extend([self.status / 5 % 4, 100, has_reporter.into()]);
            if has_reporter {
                let reporter = name(self.status % NAMES);
                body.push(reporter.as_str().len() as u8);
                body.extend(reporter.as_str().bytes());
            }
        }
    }
}

/// Returns the body of an `Updates` datagram.
pub(crate) fn updates(claims: &[Claim]) -> Vec<u8> {
    let claims = &claims[..claims.len().min(MAX_CLAIMS)];
    let mut body = vec![0, claims.len() as u8];
    for claim in claims {
        claim.append_update(&mut body);
    }
    body
}

/// Appends an incarnation number. It is usually small, but sometimes near the limit at which a node
/// must start a new session.
fn append_incarnation(byte: u8, out: &mut Vec<u8>) {
    let incarnation = match byte {
        0..224 => u16::from(byte % 8),
        224..248 => LAST_INCARNATION + 1 - u16::from(byte % 4),
        _ => u16::MAX - u16::from(byte % 4),
    };
    out.push(251);
    out.extend(incarnation.to_le_bytes());
}

/// Returns the short id of a member in its first session.
pub(crate) fn member_id(number: u8) -> [u8; 8] {
    short_id(number, session(number))
}

/// Returns the first 4 bytes of the name hash, followed by the XOR of the two halves of the
/// session.
fn short_id(number: u8, session: Session) -> [u8; 8] {
    let session = session.to_u64();
    let mut id = (session ^ session >> 32).to_be_bytes();
    id[..4].copy_from_slice(&name_hash(name(number).as_str())[..4]);
    id
}

//! Generates the commands that an application can send to the node.

use std::collections::BTreeMap;

use arbitrary::Arbitrary;
use chisme_proto::{
    CandidacyCommand, CandidacyId, ClusterName, Command, Endpoints, Goal, Handover, KeyChange,
    KeyRing, LeaseTime, QuorumMode, RecordEdit, RequestId, Service, ServiceStatus, Sibling,
    StretchedCookie,
};

use crate::{NAMES, addr, contact, identity, name, numbered_cookie};

/// A fuzzer-generated [`Command`]. A test checks that every `Command` variant is covered.
#[derive(Arbitrary, Clone, Debug)]
pub enum FuzzCommand {
    /// Connect to a member.
    Connect(u8),
    /// Ping a member.
    Ping(u8),
    /// Stop accepting a retired key.
    DiscardKey(u8),
    /// Set the wall clock.
    Clock(u64),
    /// Resolve the seeds.
    Seeds,
    /// Change keys cluster-wide. The fields select the operation and the cookie.
    Keys(u8, u8),
    /// Leave the cluster.
    Leave,
    /// Remove a member that is down.
    Forget(u8),
    /// Report another node on the same host.
    Sibling(u8),
    /// Switch to a different primary cookie.
    SetKeys(u8),
    /// Report that a cookie has been saved.
    Saved(u8),
    /// Edit a tag or service. The fields select the operation, the name and the value's length.
    Edit(u8, u8, u16),
    /// Publish a message.
    Publish {
        /// Selects one of four topics.
        topic: u8,
        /// Determines the payload length.
        len: u16,
    },
    /// Change the node's address.
    Move(u8),
    /// Add a member without a handshake.
    Assume(u8),
    /// Accept another cookie.
    SetAccepted(u8),
    /// Issue a candidacy command. The `u8` selects the command. The `bool` selects its target from
    /// the golden vectors: the job if `true`, or the sharded service if `false`.
    Candidacy(bool, u8),
}

impl FuzzCommand {
    pub(crate) fn to_command(&self, request: RequestId) -> Command {
        match *self {
            Self::Connect(to) => Command::Connect { request, contacts: vec![contact(to)] },
            Self::Ping(number) => Command::Ping { request, name: name(number % NAMES) },
            Self::DiscardKey(cookie) => Command::DiscardKey(key_ring(cookie).id()),
            Self::Clock(millis) => Command::SetClock(millis),
            Self::Seeds => Command::ResolveSeeds,
            Self::Keys(how, cookie) => {
                Command::ChangeKeys { request, change: key_change(how, cookie) }
            }
            Self::Leave => Command::Leave,
            Self::Forget(number) => Command::Forget(name(number % NAMES)),
            Self::Sibling(number) => {
                Command::SetSiblings(vec![Sibling { name: name(number % NAMES), port: 4748 }])
            }
            Self::SetKeys(cookie) => Command::SetKeys(key_ring(cookie)),
            Self::SetAccepted(cookie) => Command::SetAccepted(vec![stretched(cookie)]),
            Self::Saved(cookie) => Command::SetSaved(key_ring(cookie).id()),
            Self::Edit(how, which, len) => {
                Command::EditRecord { request, edit: record_edit(how, which, len) }
            }
            Self::Publish { topic, len } => {
                let topic = format!("t{}", topic % 4);
                Command::Publish { request, topic, data: vec![7; length(len)] }
            }
            Self::Move(number) => {
                let addr = addr(number % NAMES);
                Command::SetAddresses { endpoints: Endpoints::one(addr), all: vec![addr.ip()] }
            }
            Self::Candidacy(is_job, how) => {
                Command::Candidacy(CandidacyId(is_job.into()), candidacy_command(is_job, how))
            }
            Self::Assume(number) => Command::Assume(vec![identity(number % NAMES)]),
        }
    }
}

/// Returns a length that is usually small, but occasionally close to 64 KiB.
fn length(number: u16) -> usize {
    usize::from(number >> (number % 16))
}

fn stretched(cookie: u8) -> StretchedCookie {
    StretchedCookie::stretch(&numbered_cookie(cookie % 4))
}

fn key_ring(cookie: u8) -> KeyRing {
    KeyRing::new(&stretched(cookie), &ClusterName::default())
}

fn key_change(how: u8, cookie: u8) -> KeyChange {
    let key = key_ring(cookie).id();
    match how % 6 {
        0 => KeyChange::None,
        1 => KeyChange::Accept(stretched(cookie)),
        2 => KeyChange::Seal(key),
        3 => KeyChange::Revoke(key),
        4 => KeyChange::Share(key),
        _ => KeyChange::Only(key),
    }
}

fn candidacy_command(is_job: bool, how: u8) -> CandidacyCommand {
    let goal = if is_job {
        Goal::Lead("job".to_owned())
    } else {
        Goal::OwnKeys { service: "carts".to_owned(), instance: "k0".to_owned(), hash_seed: 0 }
    };
    let lease = LeaseTime::MIN;
    match how % 8 {
        0 => CandidacyCommand::Withdraw,
        1 => CandidacyCommand::Begin { goal, mode: QuorumMode::AllowSplitBrain, lease },
        bound @ 2..=3 => {
            CandidacyCommand::Begin { goal, mode: QuorumMode::MajorityOf(bound.into()), lease }
        }
        4 => CandidacyCommand::Yielded(Handover::All),
        _ => CandidacyCommand::Campaign,
    }
}

fn record_edit(how: u8, which: u8, len: u16) -> RecordEdit {
    let name = format!("k{}", which % 8);
    match how % 5 {
        0 => RecordEdit::MergeTags(BTreeMap::from([(name, "v".repeat(length(len)))])),
        1 => RecordEdit::RemoveTags(vec![name]),
        2 => RecordEdit::Put(Service::new(&name, len)),
        3 => RecordEdit::SetStatus { name, status: ServiceStatus::Draining },
        _ => RecordEdit::Deregister(name),
    }
}

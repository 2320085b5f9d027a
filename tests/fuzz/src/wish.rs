//! The commands that the embedding service gives to the member.

use std::collections::BTreeMap;

use arbitrary::Arbitrary;
use chisme_proto::{
    CandidacyCommand, CandidacyId, ClusterName, Command, Encryption, Endpoints, Goal, KeyChange,
    KeyRing, LeaseTime, RecordEdit, RequestId, Service, ServiceStatus, Sibling, StretchedCookie,
};

use crate::{NAMES, a_cookie, addr, contact, identity, name, pick};

/// A command of the service. A test checks that every variant of [`Command`] occurs.
#[derive(Arbitrary, Clone, Debug)]
pub enum Wish {
    /// Connect to a member.
    Connect(u8),
    /// Ping a member.
    Ping(u8),
    /// Change the encryption setting.
    Encrypt(u8),
    /// The clock of this host is set.
    Clock(u64),
    /// Look the seeds up.
    Seeds,
    /// Change the keys of all members. The cookie is one of a few.
    Keys(u8, u8),
    /// The member leaves.
    Leave,
    /// Remove a member that is down.
    Forget(u8),
    /// Another node runs on this host.
    Sibling(u8),
    /// Seal with another cookie.
    SetKeys(u8),
    /// A cookie has been saved.
    Saved(u8),
    /// Change a tag or a service: how, which one, and the length of a value.
    Edit(u8, u8, u16),
    /// Publish a message.
    Publish {
        /// One of a few topics.
        topic: u8,
        /// The length of its data.
        len: u16,
    },
    /// This host has another address.
    Move(u8),
    /// Add a member without a handshake.
    Assume(u8),
    /// Accept another cookie.
    SetAccepted(u8),
    /// Take part in the election or the sharding of the golden vectors: which one, and how.
    Candidacy(bool, u8),
}

impl Wish {
    pub(crate) fn command(&self, request: RequestId) -> Command {
        match *self {
            Self::Connect(to) => Command::Connect { request, contacts: vec![contact(to)] },
            Self::Ping(number) => Command::Ping { request, name: name(number % NAMES) },
            Self::Encrypt(setting) => Command::Encrypt(*pick(Encryption::ALL, setting)),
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

/// Returns a length that is mostly small, and sometimes above every limit.
fn length(number: u16) -> usize {
    usize::from(number >> (number % 16))
}

fn stretched(cookie: u8) -> StretchedCookie {
    StretchedCookie::stretch(&a_cookie(cookie % 4))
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
    match how % 8 {
        0 => CandidacyCommand::Withdraw,
        bound @ 1..=3 => {
            CandidacyCommand::Begin { goal, bound: bound.into(), lease: LeaseTime::MIN }
        }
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

//! Commands that an application sends to a running node.

use std::net::{IpAddr, SocketAddr};

#[cfg(doc)]
use super::Output;
use super::{CandidacyCommand, CandidacyId};
use crate::RequestId;
use crate::{Endpoints, Identity, KeyId, KeyRing, NodeName, RecordEdit, StretchedCookie};

/// The maximum number of contacts in one [`Command::Connect`].
pub const MAX_CONTACTS: usize = 64;

/// A command for a running node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Command {
    /// Dial these addresses. The result is [`Output::Connected`].
    Connect {
        /// The id that the result will carry.
        request: RequestId,
        /// The contacts to dial. Any beyond the first [`MAX_CONTACTS`] are not dialled, and are
        /// reported as `NoAnswer`.
        contacts: Vec<Contact>,
    },
    /// Measure the round-trip time to a member. The result is [`Output::Ponged`].
    Ping {
        /// The id that the result will carry.
        request: RequestId,
        /// The name of the member to ping.
        name: NodeName,
    },
    /// Remove a failed member from the cluster. Does nothing unless the member is down.
    Forget(NodeName),
    /// Leave the cluster and stop. [`Output::Stopped`] follows within a second, but not before
    /// each [`Output::Yield`] has been answered.
    Leave,
    /// Replace the list of the other nodes on this host, as read from the runtime directory.
    SetSiblings(Vec<Sibling>),
    /// Seal datagrams with this keyring's first key from now on. Its other keys replace the
    /// configured keys. Previously used keys are retired: they still open datagrams, but cannot
    /// authorize key changes.
    SetKeys(KeyRing),
    /// Replace the [configured](crate::KeyRole::Configured) keys. The sealing key does not change.
    SetAccepted(Vec<StretchedCookie>),
    /// Stop accepting a [retired](crate::KeyRole::Retired) key on this node, without revoking it.
    DiscardKey(KeyId),
    /// Record that this key's cookie has been saved for use after a restart. See
    /// [`KeyReport::saved`](crate::KeyReport::saved).
    SetSaved(KeyId),
    /// Change the keys of all members. The result is [`Output::KeysChanged`].
    ChangeKeys {
        /// The id that the result will carry.
        request: RequestId,
        /// The key change to apply.
        change: KeyChange,
    },
    /// Change the record of this node. The result is [`Output::RecordEdited`].
    EditRecord {
        /// The id that the result will carry.
        request: RequestId,
        /// The edit to apply.
        edit: RecordEdit,
    },
    /// Publish a message to the cluster. The result is [`Output::Published`].
    Publish {
        /// The id that the result will carry.
        request: RequestId,
        /// The topic, at most [`MAX_TOPIC_BYTES`](crate::MAX_TOPIC_BYTES) bytes long.
        topic: String,
        /// The payload. The payload and topic together must not exceed
        /// [`MAX_MESSAGE_BYTES`](crate::MAX_MESSAGE_BYTES).
        data: Vec<u8>,
    },
    /// Begin, continue or end a candidacy for a job, or for the keys of a service.
    Candidacy(CandidacyId, CandidacyCommand),
    /// Set the wall-clock time, in milliseconds since the Unix epoch. Until it is set, the node
    /// derives the time from its session's timestamp.
    SetClock(u64),
    /// Report that this host's addresses have changed. The node advertises the given endpoints, but
    /// continues to prefer its current endpoint if the host still has that address.
    SetAddresses {
        /// The endpoints to advertise, best first.
        endpoints: Endpoints,
        /// All of the host's IP addresses, including those that are not advertised.
        all: Vec<IpAddr>,
    },
    /// Resolve the seeds now, without waiting for the next interval.
    ResolveSeeds,
    /// Add these members as if a peer had reported them, without broadcasting the updates. Members
    /// that do not exist are detected as down in the usual way. The node skips itself, members for
    /// which it has newer information, and unusable endpoints.
    ///
    /// The members are taken to have this node's `max_freeze`.
    Assume(Vec<Identity>),
}

/// An address to try, and the node that is expected there.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contact {
    /// The address to dial.
    pub addr: SocketAddr,
    /// If set, join only the node with this name. If a different node answers, it is asked for the
    /// address of the wanted node.
    pub wanted_name: Option<NodeName>,
    /// Whether the address comes from the agent's built-in seed, where nobody expects a node.
    #[doc(hidden)]
    pub is_guess: bool,
}

impl Contact {
    /// Returns a contact that leads only to the node called `name`.
    pub const fn named(addr: SocketAddr, name: NodeName) -> Self {
        Self { addr, wanted_name: Some(name), is_guess: false }
    }
}

/// Any node at this address will do.
impl From<SocketAddr> for Contact {
    fn from(addr: SocketAddr) -> Self {
        Self { addr, wanted_name: None, is_guess: false }
    }
}

/// Another node on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sibling {
    /// Its name.
    pub name: NodeName,
    /// Its port. Its IP address is the one at which the caller has reached this node.
    pub port: u16,
}

/// A cluster-wide key change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// Change nothing, and only collect each member's key report.
    None,
    /// Accept the key derived from this cookie, unless that key was revoked. The cookie is
    /// encrypted with the current key in transit.
    Accept(StretchedCookie),
    /// Make the members accept a key that this node already accepts.
    Share(KeyId),
    /// Seal datagrams with a key that this node accepts. Members that do not have the key yet
    /// receive it.
    Seal(KeyId),
    /// Reject datagrams sealed with this key. A member that still uses it as its sealing key does
    /// not revoke it.
    Revoke(KeyId),
    /// Seal with this key, and reject all others.
    ///
    /// Send [`Seal`](Self::Seal) first. If a member then reports a different sealing key, another
    /// key rotation is in progress, and `Only` would split the cluster.
    Only(KeyId),
}

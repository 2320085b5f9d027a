//! What an embedder can ask of a running node.

use std::net::{IpAddr, SocketAddr};

#[cfg(doc)]
use super::Output;
use crate::RequestId;
use crate::{
    Encryption, Endpoints, Identity, KeyId, KeyRing, NodeName, RecordEdit, StretchedCookie,
};

/// The limit of contacts in one [`Command::Connect`].
pub const MAX_CONTACTS: usize = 64;

/// A request of the embedder to a running node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Command {
    /// Dial these addresses, and report the answers: [`Output::Connected`].
    Connect {
        /// The number that the report will have.
        request: RequestId,
        /// At most [`MAX_CONTACTS`]. The node does not dial others, and reports `NoAnswer` for them.
        contacts: Vec<Contact>,
    },
    /// Measure the round trip to a member: [`Output::Ponged`].
    Ping {
        /// The number that the answer will have.
        request: RequestId,
        /// The member.
        name: NodeName,
    },
    /// Tell all members that this one, which is down, will not return. Nothing happens if it is not down.
    Forget(NodeName),
    /// Leave the cluster and stop: ends in [`Output::Stopped`] within a second.
    Leave,
    /// The other nodes of this host, as read from the runtime directory. Replaces the last list.
    SetSiblings(Vec<Sibling>),
    /// Use this encryption setting from now on.
    Encrypt(Encryption),
    /// Seal with the first key of this ring from now on. All earlier keys still open datagrams.
    SetKeys(KeyRing),
    /// Also open datagrams with the first key of this ring. The key that seals stays.
    AcceptKey(KeyRing),
    /// The next start of this process finds the cookie of this key: [`KeyReport::saved`](crate::KeyReport::saved).
    SetSaved(KeyId),
    /// Change the keys of all members: [`Output::KeysChanged`].
    ChangeKeys {
        /// The number that the reports will have.
        request: RequestId,
        /// The change.
        change: KeyChange,
    },
    /// Change the record of this node: [`Output::RecordEdited`].
    EditRecord {
        /// The number that the answer will have.
        request: RequestId,
        /// The change.
        edit: RecordEdit,
    },
    /// Send a message to all members: [`Output::Published`].
    Publish {
        /// The number that the answer will have.
        request: RequestId,
        /// At most [`MAX_TOPIC_BYTES`](crate::MAX_TOPIC_BYTES).
        topic: String,
        /// At most [`MAX_MESSAGE_BYTES`](crate::MAX_MESSAGE_BYTES), with the topic.
        data: Vec<u8>,
    },
    /// Set the time of day, in Unix milliseconds. Without it, the node derives the time from its session.
    SetClock(u64),
    /// This host has other addresses now. The node names these endpoints, and keeps a present one first if the host still
    /// has it.
    SetAddresses {
        /// The endpoints to name, the best one first.
        endpoints: Endpoints,
        /// All addresses of the host. The endpoints are only some of them.
        all: Vec<IpAddr>,
    },
    /// Look up the seeds now, and not only when the settings say so.
    ResolveSeeds,
    /// Add these members as if a member had reported them, without spreading the updates. The
    /// embedder vouches for them. If some do not exist, the node finds them down like others. It
    /// skips itself, members that it knows better, and unusable endpoints.
    Assume(Vec<Identity>),
}

/// An address to try, and the node that is expected there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// The address to dial.
    pub addr: SocketAddr,
    /// If set, this node joins only the node of that name. Another one that answers is asked for its address.
    pub wanted_name: Option<NodeName>,
}

/// Another node of this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sibling {
    /// Its name.
    pub name: NodeName,
    /// Its port. Its IP address is the one at which the caller has reached this node.
    pub port: u16,
}

/// A change of the keys of all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// Change no key. The members only report theirs.
    None,
    /// Open datagrams with the key of this cookie, unless it was revoked. The cookie travels encrypted with the present key.
    Accept(StretchedCookie),
    /// Open datagrams with this key, which this node accepts.
    Share(KeyId),
    /// Seal datagrams with this key, which this node accepts. Members that do not accept it yet get it.
    Seal(KeyId),
    /// Reject datagrams with this key. A member that still seals with it keeps it.
    Revoke(KeyId),
    /// Seal with this key, and reject all others. Before that, ask for [`Seal`](Self::Seal). If a member then reports that
    /// it seals with another key, another change runs: this one would divide the cluster.
    Only(KeyId),
}

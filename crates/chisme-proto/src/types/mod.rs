//! Plain values that all other modules share. They know neither the wire format nor the state of a node.

pub(crate) mod digest;
mod endpoints;
mod identity;
mod message;
mod name;
mod record;
mod status;

pub(crate) use digest::{BucketSet, Digest, Digests, Fineness, SHORT_BYTES, ShortDigests};
pub use endpoints::{Endpoints, is_allowed};
pub(crate) use endpoints::{MAX_MORE, canonical, is_usable};
pub use identity::{Identity, Session};
pub(crate) use message::{
    LatestRow, MessageBody, MissingRange, Origin, Sent, StreamPage, StreamRow,
};
pub(crate) use message::{MAX_LATEST_BYTES, MAX_NUMBER, MAX_PART_BYTES};
pub use message::{
    MAX_LATEST_MESSAGE_BYTES, MAX_LATEST_TOPICS, MAX_MESSAGE_BYTES, MAX_TOPIC_BYTES, Message,
    MessageKind, PublishError, Received,
};
pub use name::{
    ClusterName, MAX_CLUSTER_NAME_LEN, MAX_NAME_LEN, NameError, NameHash, NameKind, NodeName,
};
pub use record::{
    MAX_KEY_BYTES, MAX_RECORD_BYTES, MAX_SERVICE_NAME_BYTES, MAX_SERVICE_VERSION_BYTES,
    MAX_VALUE_BYTES, Record, RecordEdit, RecordError, Service, ServiceStatus,
};
pub use status::MemberState;
pub(crate) use status::{Evidence, Incarnation, LAST_INCARNATION, Status};

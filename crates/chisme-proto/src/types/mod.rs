//! Plain value types that all other modules share, independent of the wire format and of node
//! state.

mod agent_details;
mod change;
pub(crate) mod digest;
mod down_cause;
mod endpoints;
mod identity;
mod ids;
mod lease;
mod location;
mod message;
mod name;
mod node_state;
mod numbered;
mod parse_error;
mod record;
mod record_limits;
mod service;
mod status;
mod swim_message;
mod tags;
mod time;

pub use agent_details::AgentDetails;
pub use change::Change;
pub(crate) use digest::{
    BucketBits, BucketSet, Digest, Digests, Progress, SHORT_DIGESTS_LEN, ShortDigests,
};
pub use down_cause::{DownCause, DownReason};
pub use endpoints::{DEFAULT_PORT, Endpoints, PORT_SPAN, Reachability, is_allowed};
pub(crate) use endpoints::{MAX_EXTRA_ENDPOINTS, canonical, is_usable};
pub(crate) use identity::{ESTABLISHED_AFTER, Flags, MaxFreeze, PackedFlags};
pub use identity::{Identity, Session, VersionRange};
pub use ids::RequestId;
pub(crate) use ids::{Id, Index, ProbeToken, ShortId};
pub use lease::{
    Claim, ClaimId, LeaseTime, MAX_CANDIDACIES, MAX_CANDIDATES, MAX_OWNERS, Participant,
    QuorumConflict, QuorumMode, Subject, Term,
};
pub use location::{Location, NodeAddresses};
pub use message::{MAX_MESSAGE_BYTES, MAX_TOPIC_BYTES, Message, PublishError, Received};
pub use name::{ClusterName, MAX_CLUSTER_NAME_LEN, MAX_NAME_LEN, NameHash, NodeName};
pub(crate) use node_state::IGNORES_HANDSHAKE;
pub use node_state::{Greeting, NodeState, NotReady};
pub(crate) use numbered::numbered;
pub use parse_error::ParseError;
pub use record::{Record, RecordEdit};
pub use record_limits::{
    MAX_KEY_BYTES, MAX_REASON_BYTES, MAX_RECORD_BYTES, MAX_SERVICE_NAME_BYTES,
    MAX_SERVICE_VERSION_BYTES, RecordError, check_address,
};
pub(crate) use record_limits::{MAX_PUBLISHED_BYTES, check_service_name};
pub use service::{
    RESTART_GRACE, Service, ServiceStatus, Services, agent_details, agent_details_mut,
    is_loopback_address, location, with_location,
};
pub use status::MemberState;
pub(crate) use status::{Incarnation, LAST_INCARNATION, Status};
pub use swim_message::SwimMessage;
pub use tags::{Tags, TagsIter};
pub use time::Instant;

//! A node's connectivity to its cluster.

use std::time::Duration;

use chisme_proto::{Connectivity, Instant, MemberState, NodeState};

use super::snapshot::Snapshot;

/// A node's own assessment of its connectivity to the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema))]
pub struct Health {
    /// The time since the last datagram from another node, if any. Serialised in milliseconds.
    #[cfg_attr(feature = "serde", serde(rename = "last_heard_ms", with = "millis"))]
    #[cfg_attr(feature = "utoipa", schema(value_type = Option<u64>, required))]
    pub last_heard: Option<Duration>,
    /// The number of members that are up and not suspect, including this node.
    pub alive: usize,
    /// The number of suspect members.
    pub suspected: usize,
    /// The number of down members that the node still remembers.
    pub down: usize,
    /// The node's state: `joining`, `first`, `joined`, `cut_off` or `stopped`. Once the node has
    /// stopped, the numbers of members are those of its last view.
    #[cfg_attr(feature = "serde", serde(with = "by_name"))]
    #[cfg_attr(feature = "utoipa", schema(value_type = String))]
    pub state: NodeState,
    /// Whether a peer has rejected this node, for example because its name is taken, and no peer
    /// has admitted it.
    pub is_refused: bool,
}

impl Health {
    /// Computes a node's health. `now` must come from the same clock as
    /// [`Connectivity::last_heard`].
    pub(crate) fn new(snapshot: &Snapshot, connectivity: Connectivity, now: Instant) -> Self {
        let departed = snapshot.departed().iter().filter(|member| !member.is_local);
        let down = departed.filter(|member| member.state == MemberState::Down).count();
        Self {
            last_heard: connectivity.last_heard.map(|at| now.saturating_since(at)),
            alive: snapshot.alive(),
            suspected: snapshot.live() - snapshot.alive(),
            down,
            state: connectivity.state,
            is_refused: connectivity.is_refused,
        }
    }
}

/// Serialises a duration as whole milliseconds.
#[cfg(feature = "serde")]
mod millis {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(
        duration: &Option<Duration>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let millis =
            duration.map(|duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
        millis.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Duration>, D::Error> {
        Ok(Option::<u64>::deserialize(deserializer)?.map(Duration::from_millis))
    }
}

/// Serialises a node state as its name.
#[cfg(feature = "serde")]
mod by_name {
    use chisme_proto::NodeState;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(
        state: &NodeState,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(state.as_str())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<NodeState, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

//! The response of `/health`.

use chisme::internal::ClusterExt;
use chisme::{Cluster, Member, MemberState, NodeState};
use serde::{Deserialize, Serialize};

/// A node's own assessment of its connectivity to the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Health {
    /// The time since the last datagram from another node, if any, in milliseconds.
    #[cfg_attr(test, schema(required))]
    pub(crate) last_heard_ms: Option<u64>,
    /// The number of members that are up and not suspect, including this node.
    pub(crate) alive: usize,
    /// The number of suspect members.
    pub(crate) suspected: usize,
    /// The number of down members that the node still remembers.
    pub(crate) down: usize,
    /// The node's state: `joining`, `first`, `joined`, `cut_off` or `stopped`. Once the node has
    /// stopped, the numbers of members are those of its last view.
    #[serde(with = "by_name")]
    #[cfg_attr(test, schema(value_type = String))]
    pub(crate) state: NodeState,
    /// Whether a peer has rejected this node, for example because its name is taken, and no peer
    /// has admitted it.
    pub(crate) is_refused: bool,
}

impl Health {
    pub(crate) fn of(cluster: &Cluster) -> Self {
        let snapshot = cluster.snapshot();
        let last_heard = cluster.last_heard();
        let suspected = count_peers(snapshot.members(), MemberState::Suspect);
        Self {
            last_heard_ms: last_heard.and_then(|time| u64::try_from(time.as_millis()).ok()),
            alive: snapshot.members().len() - suspected,
            suspected,
            down: count_peers(snapshot.departed(), MemberState::Down),
            state: cluster.state(),
            is_refused: cluster.connectivity().is_refused,
        }
    }
}

fn count_peers(members: &[Member], state: MemberState) -> usize {
    members.iter().filter(|member| !member.is_local && member.state == state).count()
}

/// Serialises a node state as its name.
mod by_name {
    use chisme::NodeState;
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

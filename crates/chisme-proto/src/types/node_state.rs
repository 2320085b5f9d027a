//! Whether a node knows enough of its cluster to answer for it.

use super::numbered;

numbered! {
    /// What a node knows of its cluster.
    #[derive(Default)]
    pub enum NodeState {
        /// The node has reason to expect members, and is not one of them yet. It may also have been refused, or have lost its
        /// name to another process.
        #[default]
        Joining = 0 "joining",
        /// The node has never had a peer and expects none: it has no seeds, or they have answered and name nobody else.
        First = 1 "first",
        /// The node is a member. It stays joined if all its peers leave, or if their processes are seen to exit.
        Joined = 2 "joined",
        /// Members are unreachable, and nobody answers the node.
        CutOff = 3 "cut_off",
    }
}

impl NodeState {
    /// Returns whether the node has become a member. It may be cut off at present.
    pub const fn has_joined(self) -> bool {
        matches!(self, Self::Joined | Self::CutOff)
    }
}

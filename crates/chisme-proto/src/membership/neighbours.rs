//! The gossip overlay: the neighbours to which a node forwards updates, records and messages.

use super::Members;
use crate::types::{Id, NameHash};

/// The number of ring successors to which a node keeps a lifeline.
pub(crate) const LIFELINES_PER_NODE: usize = 3;

/// A node forwards broadcasts to every up member if no more than this many other members are up.
const FULL_MESH_THRESHOLD: usize = 7;
/// `MIN_NEIGHBOURS` and `MAX_NEIGHBOURS` bound the broadcast fanout. The average fanout is six. The
/// minimum ensures that one lost datagram cannot stop a node's own update from spreading.
const MIN_NEIGHBOURS: usize = 4;
const MAX_NEIGHBOURS: usize = 32;

impl Members {
    /// Returns the broadcast neighbours of the node whose name hash is `own`.
    ///
    /// The overlay is a continuous de Bruijn graph. Name hashes form a ring, on which each node
    /// owns the arc from its predecessor to itself. A node multiplies its arc by four, and forwards
    /// to every member whose arc overlaps the result. Each member is thus reached from four points
    /// a quarter of the ring apart, and a broadcast takes log4(n) hops.
    ///
    /// Small clusters use a full mesh, because one node might own several of the four points.
    pub(crate) fn neighbours(&self, own: NameHash) -> Vec<Id> {
        self.neighbours_at_least(MIN_NEIGHBOURS, own)
    }

    /// Like [`neighbours`](Self::neighbours), but with a custom minimum. The list is padded with
    /// ring successors until it has `fewest` members.
    pub(crate) fn neighbours_at_least(&self, fewest: usize, own: NameHash) -> Vec<Id> {
        let Some(before) = self.up_after(own).next_back() else { return Vec::new() };
        let (from, mut length) = before.hash().stretched_to(own);
        if self.up() <= FULL_MESH_THRESHOLD {
            length = u128::MAX;
        }
        let mut neighbours = Vec::new();
        for entry in self.up_after(from) {
            neighbours.push(entry.id());
            // The first member past the end of the arc still owns part of it, so it is included.
            let owns_end = entry.hash().distance_from(from) > length;
            if owns_end && neighbours.len() >= fewest {
                break;
            }
            if neighbours.len() == MAX_NEIGHBOURS {
                break;
            }
        }
        neighbours
    }
}

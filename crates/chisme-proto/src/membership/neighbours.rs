//! The gossip overlay: the neighbours to which a node forwards updates, records and messages.

use super::Members;
use crate::types::{Id, NameHash};

/// A node that sees so few others up forwards to all of them.
const FULL_MESH_THRESHOLD: usize = 7;
/// The limits of members to which a node forwards what is new. There are six on average. If a node had a single one,
/// its own updates could get lost with one datagram.
const MIN_NEIGHBOURS: usize = 4;
const MAX_NEIGHBOURS: usize = 32;

impl Members {
    /// Returns the members to which the node `own` forwards what is new.
    ///
    /// Name hashes form a ring, and each node owns the part between the member before it and itself. The node stretches
    /// its part by four, and forwards to all who own some of that. So four points, a quarter of the ring apart, lead to
    /// every member, and all are reached in log4(n) steps (a continuous de Bruijn graph). In a small cluster one node
    /// may own several of these points. There it forwards to all.
    pub(crate) fn neighbours(&self, own: NameHash) -> Vec<Id> {
        self.neighbours_at_least(MIN_NEIGHBOURS, own)
    }

    /// Like [`neighbours`](Self::neighbours). If the part of the ring has fewer owners than `fewest`, the next members are added.
    pub(crate) fn neighbours_at_least(&self, fewest: usize, own: NameHash) -> Vec<Id> {
        let Some(before) = self.up_after(own).next_back() else { return Vec::new() };
        let (from, mut length) = before.hash().stretched_to(own);
        if self.up() <= FULL_MESH_THRESHOLD {
            length = u128::MAX;
        }
        let mut neighbours = Vec::new();
        for entry in self.up_after(from) {
            neighbours.push(entry.id());
            // The member above the end of the part owns its end.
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

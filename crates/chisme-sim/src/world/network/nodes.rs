//! Sets of machine indices.

/// A set of machines, stored as a list or its complement. A complement also includes machines
/// created later.
#[derive(Clone, Debug)]
pub(crate) struct NodeSet {
    /// Whether each machine is listed, indexed by machine.
    listed: Vec<bool>,
    is_inverted: bool,
}

impl NodeSet {
    /// Returns the set of all machines.
    pub(crate) const fn all() -> Self {
        Self { listed: Vec::new(), is_inverted: true }
    }

    pub(crate) fn of(nodes: &[usize]) -> Self {
        let mut listed = vec![false; nodes.iter().max().map_or(0, |last| last + 1)];
        nodes.iter().for_each(|&node| listed[node] = true);
        Self { listed, is_inverted: false }
    }

    /// Returns the set of all machines except `nodes`.
    pub(crate) fn but(nodes: &[usize]) -> Self {
        Self { is_inverted: true, ..Self::of(nodes) }
    }

    pub(crate) fn has(&self, node: usize) -> bool {
        self.listed.get(node).copied().unwrap_or(false) != self.is_inverted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_and_inverted_set() {
        let (of, but) = (NodeSet::of(&[1, 70]), NodeSet::but(&[1, 70]));
        for node in [0, 1, 2, 69, 70, 71, 5_000] {
            assert_eq!(of.has(node), node == 1 || node == 70, "{node}");
            assert_ne!(of.has(node), but.has(node), "{node}");
            assert!(NodeSet::all().has(node));
        }
    }
}

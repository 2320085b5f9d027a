//! The kinds of network partitions, and the two ways to write them.

use std::fmt;

use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::group::Group;

/// The kinds of network partitions.
#[derive(Clone, Debug)]
pub enum Partition {
    /// Splits the cluster into sides that cannot reach each other. The groups must not overlap. The
    /// nodes that are in no group form one more side.
    Sides(Vec<Group>),
    /// Partitions a group from all others in both directions.
    Off(Group),
    /// Drops datagrams between two groups in both directions. Other nodes still reach both.
    Between(Group, Group),
    /// Isolates the groups from each other. The groups must not overlap. A node that is in no group
    /// is cut off from all other nodes.
    Islands(Vec<Group>),
    /// Splits the nodes outside the group into two halves that can't reach each other. The nodes in
    /// the group can still reach both halves.
    Bridge(Group),
    /// Arranges the nodes in a ring. Each reaches just enough of its nearest neighbours to form a
    /// majority, so each sees a different majority.
    Majorities,
}

impl<'de> Deserialize<'de> for Partition {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ListOrTable)
    }
}

/// Reads a list of sides, or a table whose key names another kind of partition.
struct ListOrTable;

impl<'de> Visitor<'de> for ListOrTable {
    type Value = Partition;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list with the nodes of each side")
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut list: S) -> Result<Partition, S::Error> {
        let mut sides = Vec::new();
        let mut has_only_names = true;
        while let Some(value) = list.next_element::<toml::Value>()? {
            let is_text = value.is_str();
            let side = Group::deserialize(value).map_err(|error| Error::custom(error.message()))?;
            has_only_names &= is_text && side.is_node_name();
            sides.push(side);
        }
        if sides.is_empty() {
            return Err(Error::invalid_length(0, &self));
        }
        if has_only_names && sides.len() > 1 {
            let problem = "these nodes could be one side or several: put each side in brackets";
            return Err(Error::custom(problem));
        }
        Ok(Partition::Sides(sides))
    }

    fn visit_map<M: MapAccess<'de>>(self, table: M) -> Result<Partition, M::Error> {
        let table = PartitionTable::deserialize(MapAccessDeserializer::new(table))?;
        table.try_into().map_err(Error::custom)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PartitionTable {
    off: Option<Group>,
    between: Option<Vec<Group>>,
    islands: Option<Vec<Group>>,
    bridge: Option<Group>,
    #[serde(default)]
    majorities: bool,
}

impl TryFrom<PartitionTable> for Partition {
    type Error = &'static str;

    fn try_from(table: PartitionTable) -> Result<Self, &'static str> {
        let PartitionTable { off, between, islands, bridge, majorities } = table;
        match (off, between, islands, bridge, majorities) {
            (Some(group), None, None, None, false) => Ok(Self::Off(group)),
            (None, Some(groups), None, None, false) => match <[Group; 2]>::try_from(groups) {
                Ok([one, other]) => Ok(Self::Between(one, other)),
                Err(_) => Err("`between` takes two groups; for more, use `islands`"),
            },
            (None, None, Some(islands), None, false) => Ok(Self::Islands(islands)),
            (None, None, None, Some(group), false) => Ok(Self::Bridge(group)),
            (None, None, None, None, true) => Ok(Self::Majorities),
            _ => Err(
                "a partition is a list of sides, or one of { off }, { between }, { islands }, { bridge }, { majorities = true }",
            ),
        }
    }
}

//! Streams long JSON lists, so that only a small part is in memory at a time.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use chisme::{Cluster, Instance, Snapshot};
use serde::Serialize;

use super::response_memory::ResponseMemory;

/// Responds with a list from a snapshot of `cluster`. `row` makes the row for a key when the client has read the rows before it, or leaves it out.
///
/// Keys are `Copy`, so that they own no memory that the listener cannot count.
pub(crate) fn list<K, R>(
    cluster: &Cluster,
    snapshot: Arc<Snapshot>,
    mut keys: Vec<K>,
    row: impl Fn(&Snapshot, K) -> Option<R> + Send + 'static,
) -> Response
where
    K: Copy + Send + 'static,
    R: Serialize,
{
    keys.shrink_to_fit();
    let retained = ResponseMemory::new(cluster, &snapshot, size_of_val(keys.as_slice()));
    let rows = keys.into_iter().filter_map(move |key| row(&snapshot, key));
    let parts = json_array(rows).map(Ok::<_, Infallible>);
    let body = Body::from_stream(futures_util::stream::iter(parts));
    (Extension(retained), [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Returns the text of a JSON array, in parts.
fn json_array(rows: impl Iterator<Item: Serialize>) -> impl Iterator<Item = Vec<u8>> {
    let rows = rows.enumerate().map(|(number, row)| {
        let mut part = if number == 0 { Vec::new() } else { vec![b','] };
        serde_json::to_writer(&mut part, &row).expect("a row is valid JSON");
        part
    });
    [b"[".to_vec()].into_iter().chain(rows).chain([b"]".to_vec()])
}

/// The position of a service instance in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InstanceKey {
    member: u32,
    service: u32,
}

impl InstanceKey {
    /// Returns the key for an index into [`Snapshot::members`], and an index into the services of that member.
    pub(crate) fn new(member: usize, service: usize) -> Self {
        let member = u32::try_from(member).expect("the member table is limited");
        let service = u32::try_from(service).expect("a record is limited");
        Self { member, service }
    }

    /// Returns the keys of instances, in the same order. Leaves out instances that the snapshot does not have.
    pub(crate) fn find_all(snapshot: &Snapshot, instances: &[Instance]) -> Vec<Self> {
        instances.iter().filter_map(|instance| Self::find(snapshot, instance)).collect()
    }

    fn find(snapshot: &Snapshot, instance: &Instance) -> Option<Self> {
        let members = snapshot.members();
        let member = members.binary_search_by(|one| one.name.cmp(&instance.member.name)).ok()?;
        let mut services = members[member].record.services.keys();
        let service = services.position(|name| *name == instance.service.id)?;
        Some(Self::new(member, service))
    }

    /// Returns the instance. None if the key is from another snapshot.
    pub(crate) fn instance(self, snapshot: &Snapshot) -> Option<Instance> {
        let member = snapshot.members().get(self.member as usize)?;
        let service = member.record.services.values().nth(self.service as usize)?;
        Some(Instance { member: member.clone(), service: service.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_make_one_array() {
        for count in [0, 1, 2, 20] {
            let parts: Vec<Vec<u8>> = json_array(0..count).collect();
            let rows: Vec<u32> = serde_json::from_slice(&parts.concat()).expect("JSON");
            assert_eq!(rows, (0..count).collect::<Vec<_>>());
        }
    }
}

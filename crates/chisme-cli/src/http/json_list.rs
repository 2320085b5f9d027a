//! Streams long JSON lists so that only a small part is in memory at a time.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use chisme::{Cluster, Snapshot};
use serde::Serialize;

use super::response_memory::ResponseMemory;
use crate::agent::catalog::answers::Parts;

/// A JSON body that is rendered on demand.
pub(crate) struct LazyJson {
    pub(crate) parts: Parts,
    /// The memory that `parts` holds outside of its snapshot, in bytes.
    own_bytes: usize,
}

/// Streams a JSON array from a snapshot of `cluster`. See [`LazyJson::list`].
pub(crate) fn list<K, R>(
    cluster: &Cluster,
    snapshot: Arc<Snapshot>,
    keys: Vec<K>,
    row: impl Fn(&Snapshot, K) -> Option<R> + Send + 'static,
) -> Response
where
    K: Send + 'static,
    R: Serialize + 'static,
{
    LazyJson::list(&snapshot, keys, row).stream(cluster, &snapshot)
}

impl LazyJson {
    /// Returns a JSON array. `row` is called lazily for each key, and may return `None` to skip the
    /// key.
    ///
    /// Keys must not own heap memory outside the snapshot, because the listener's memory limit
    /// would not account for it.
    pub(crate) fn list<K, R>(
        snapshot: &Arc<Snapshot>,
        mut keys: Vec<K>,
        row: impl Fn(&Snapshot, K) -> Option<R> + Send + 'static,
    ) -> Self
    where
        K: Send + 'static,
        R: Serialize + 'static,
    {
        keys.shrink_to_fit();
        let own_bytes = size_of_val(keys.as_slice());
        let snapshot = Arc::clone(snapshot);
        let rows = keys.into_iter().filter_map(move |key| row(&snapshot, key));
        Self { parts: Box::new(json_array(rows)), own_bytes }
    }

    /// Returns a body with a single part, which is rendered at once.
    pub(crate) fn value(value: &impl Serialize) -> Self {
        let part = serde_json::to_vec(value).expect("the value is valid JSON");
        Self { own_bytes: part.len(), parts: Box::new(std::iter::once(part)) }
    }

    /// Renders the body as the client reads it. `snapshot` is the one that it was built from.
    pub(crate) fn stream(self, cluster: &Cluster, snapshot: &Arc<Snapshot>) -> Response {
        let retained = ResponseMemory::new(cluster, snapshot, self.own_bytes);
        let parts = self.parts.map(Ok::<_, !>);
        let body = Body::from_stream(futures_util::stream::iter(parts));
        (Extension(retained), [(header::CONTENT_TYPE, "application/json")], body).into_response()
    }
}

/// Serializes a JSON array lazily, one row per chunk.
fn json_array(rows: impl Iterator<Item: Serialize>) -> impl Iterator<Item = Vec<u8>> {
    let rows = rows.enumerate().map(|(number, row)| {
        let mut part = if number == 0 { Vec::new() } else { vec![b','] };
        serde_json::to_writer(&mut part, &row).expect("a row is valid JSON");
        part
    });
    [b"[".to_vec()].into_iter().chain(rows).chain([b"]".to_vec()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_form_one_json_array() {
        for count in [0, 1, 2, 20] {
            let parts: Vec<Vec<u8>> = json_array(0..count).collect();
            let rows: Vec<u32> = serde_json::from_slice(&parts.concat()).expect("JSON");
            assert_eq!(rows, (0..count).collect::<Vec<_>>());
        }
    }
}

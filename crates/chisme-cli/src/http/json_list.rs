//! Streams long JSON lists so that only a small part is in memory at a time.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use chisme::{Cluster, Snapshot};
use serde::Serialize;

use super::response_memory::ResponseMemory;

/// Streams a JSON array from a snapshot of `cluster`. `row` is called lazily for each key as the
/// client reads, and may return `None` to skip the key.
///
/// Keys must not own heap memory outside the snapshot, because the listener's memory limit would
/// not account for it.
pub(crate) fn list<K, R>(
    cluster: &Cluster,
    snapshot: Arc<Snapshot>,
    mut keys: Vec<K>,
    row: impl Fn(&Snapshot, K) -> Option<R> + Send + 'static,
) -> Response
where
    K: Send + 'static,
    R: Serialize,
{
    keys.shrink_to_fit();
    let retained = ResponseMemory::new(cluster, &snapshot, size_of_val(keys.as_slice()));
    let rows = keys.into_iter().filter_map(move |key| row(&snapshot, key));
    let parts = json_array(rows).map(Ok::<_, Infallible>);
    let body = Body::from_stream(futures_util::stream::iter(parts));
    (Extension(retained), [(header::CONTENT_TYPE, "application/json")], body).into_response()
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

//! Consul's blocking queries: a request waits until its response would change.
//!
//! Each response has an index. A request that carries this index blocks until the response differs. Consul's index counts
//! writes. Here the low bits are a hash of the response, so the agent keeps no per-client state. The high bits are the time,
//! because some clients ignore a response whose index has not increased.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::response::{IntoResponse, Response};
use chisme::Snapshot;
use tokio::time::{Instant, sleep, timeout_at};

use super::parameters::ConsulQuery;
use crate::agent::catalog::Unavailable;
use crate::agent::state::AgentState;

/// The pause between two looks at the view. Many members may change at the same time.
const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(100);

/// An index has 53 bits, because JavaScript rounds greater numbers.
const HASH_BITS: u32 = 22;
const MAX_TIME: u64 = (1 << (53 - HASH_BITS)) - 1;

/// The time of an index counts seconds from 2025.
const EPOCH: Duration = Duration::from_secs(1_735_689_600);

/// Returns the low bits of the index of an answer.
pub(super) fn index_of(answer: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    answer.hash(&mut hasher);
    hasher.finish() % (1 << HASH_BITS)
}

/// Returns the index that the client has if the answer is the same, and otherwise a greater one.
fn next_index(known: Option<u64>, hash: u64) -> u64 {
    if let Some(known) = known
        && known % (1 << HASH_BITS) == hash
    {
        return known;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH + EPOCH).unwrap_or_default().as_secs();
    let after_known = (known.unwrap_or(0) >> HASH_BITS) + 1;
    (now.max(after_known).min(MAX_TIME) << HASH_BITS) + hash
}

/// Returns the present view, and the index of the answer that it leads to. If the client has this answer, waits for another
/// one, as long as the client wants. `index` returns [`index_of`] the answer for a view. `service` is the one that the answer is about.
pub(super) async fn wait_for_change(
    agent: &AgentState,
    query: &ConsulQuery,
    service: Option<&str>,
    index: impl Fn(&Snapshot) -> u64,
) -> Result<(u64, Arc<Snapshot>), Unavailable> {
    let mut deadline = Instant::now() + query.wait;
    loop {
        // Subscribe before reading the snapshot, so that no change is missed. The first event is only the present view.
        let mut events = agent.cluster.events();
        events.next().await;
        let listing = agent.catalog.listing()?;
        if let Some(name) = service {
            listing.check_known(name)?;
        }
        let snapshot = match service {
            Some(name) if !query.select(&listing.snapshot, Some(name)).is_empty() => {
                listing.with_service(name)?
            }
            _ => listing.complete()?,
        };
        let present = next_index(query.known, index(&snapshot));
        if query.known != Some(present) || Instant::now() >= deadline {
            return Ok((present, snapshot));
        }
        // A thousand waiting requests must not keep a thousand old views in memory.
        drop(snapshot);
        match timeout_at(deadline, events.next()).await {
            Ok(None | Some(chisme::Event::Stopped(_))) => deadline = Instant::now(),
            Ok(Some(_)) => sleep(DEBOUNCE_INTERVAL).await,
            Err(_) => {}
        }
    }
}

/// Adds the headers that clients of Consul read.
pub(super) fn with_index(index: u64, answer: impl IntoResponse) -> Response {
    let headers = [
        ("x-consul-index", index.to_string()),
        ("x-consul-knownleader", "true".to_owned()),
        ("x-consul-lastcontact", "0".to_owned()),
    ];
    (headers, answer).into_response()
}

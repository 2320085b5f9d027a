//! Consul's blocking queries: a request waits until its response would change.
//!
//! Each response has an index. A request that carries this index blocks until the response differs.
//! Consul's index counts writes. Here the low bits are a hash of the response, so the agent keeps
//! no per-client state. The high bits are the time, because some clients ignore a response whose
//! index has not increased.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::response::{IntoResponse, Response};
use chisme::Snapshot;
use tokio::time::{Instant, sleep, sleep_until};

use super::parameters::ConsulQuery;
use crate::agent::catalog::{Listing, Unavailable};
use crate::agent::state::AgentState;
use crate::agent::watchers::{DEBOUNCE_INTERVAL, Topic};

/// The number of low bits of an index that hold the response's hash. The remaining bits hold a
/// timestamp. The whole index is limited to 53 bits, because JavaScript rounds larger integers.
const HASH_BITS: u32 = 22;
const MAX_TIME: u64 = (1 << (53 - HASH_BITS)) - 1;

/// The epoch for the timestamp in an index: 1 January 2025.
const EPOCH: Duration = Duration::from_secs(1_735_689_600);

/// The part of Consul's API that a query belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Api {
    Catalog,
    /// The responses also list the checks that are registered on this agent.
    Health,
}

/// Returns a hash of the response, truncated to fit in the low bits of an index.
pub(super) fn index_of(answer: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    answer.hash(&mut hasher);
    hasher.finish() % (1 << HASH_BITS)
}

/// Returns the client's `known` index if the response is unchanged, and a greater index otherwise.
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

/// Waits until the response differs from the one that the client has, or until `query.wait`
/// elapses. Returns the current index and snapshot.
///
/// The `index` callback must use [`index_of`] to hash the response that a given snapshot would
/// produce. `topic` is the part of the catalog that the response is built from.
pub(super) async fn wait_for_change(
    agent: &AgentState,
    api: Api,
    query: &ConsulQuery,
    topic: Topic,
    index: impl Fn(&Snapshot) -> u64,
) -> Result<(u64, Arc<Snapshot>), Unavailable> {
    let deadline = Instant::now() + query.wait;
    loop {
        // Subscribe before reading the checks so that no change is missed.
        let mut check_changes = agent.registry.check_changes();
        let listing = agent.catalog.listing()?;
        let snapshot = usable_snapshot(listing.clone(), query, &topic)?;
        let present = next_index(query.known, index(&snapshot));
        if query.known != Some(present) || Instant::now() >= deadline {
            return Ok((present, snapshot));
        }
        let lists_local_checks = api == Api::Health && concerns_this_node(&topic, &snapshot);
        // Release the snapshot so that waiting requests do not keep old snapshots in memory.
        drop(snapshot);
        let watched = match query.near.as_deref() {
            None | Some("_agent") => topic.clone(),
            // The order also depends on the tags of the named node.
            Some(_) => Topic::Members,
        };
        tokio::select! {
            () = agent.watchers.changed(watched, listing) => {}
            // The catalog stays the same if a check changes without affecting its service's status.
            Ok(()) = check_changes.changed(), if lists_local_checks => sleep(DEBOUNCE_INTERVAL).await,
            () = sleep_until(deadline) => {}
        }
    }
}

/// Returns the snapshot, unless a client could mistake an unknown result for an empty one.
fn usable_snapshot(
    listing: Listing,
    query: &ConsulQuery,
    topic: &Topic,
) -> Result<Arc<Snapshot>, Unavailable> {
    let Topic::Service(name) = topic else { return listing.complete() };
    listing.check_known(name)?;
    if listing.is_complete || query.select(&listing.snapshot, Some(name)).is_empty() {
        return listing.complete();
    }
    listing.with_service(name)
}

fn concerns_this_node(topic: &Topic, snapshot: &Snapshot) -> bool {
    let Topic::Service(name) = topic else { return true };
    snapshot.all_instances(name).iter().any(|instance| instance.member.is_local)
}

/// Adds the index and the other headers that Consul clients expect.
pub(super) fn with_index(index: u64, answer: impl IntoResponse) -> Response {
    let headers = [
        ("x-consul-index", index.to_string()),
        ("x-consul-knownleader", "true".to_owned()),
        ("x-consul-lastcontact", "0".to_owned()),
    ];
    (headers, answer).into_response()
}

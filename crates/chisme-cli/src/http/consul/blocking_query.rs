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
use chisme::{Change, Event, Events, Snapshot};
use tokio::time::{Instant, sleep};

use super::parameters::ConsulQuery;
use crate::agent::catalog::Unavailable;
use crate::agent::state::AgentState;

/// How long to wait after an event before recomputing the response, so that a burst of changes is
/// handled in one pass.
const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(100);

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
/// produce. `service` is the name of the queried service, if any.
pub(super) async fn wait_for_change(
    agent: &AgentState,
    api: Api,
    query: &ConsulQuery,
    service: Option<&str>,
    index: impl Fn(&Snapshot) -> u64,
) -> Result<(u64, Arc<Snapshot>), Unavailable> {
    let mut deadline = Instant::now() + query.wait;
    loop {
        // Subscribe before reading the snapshot so that no change is missed. Skip the first event,
        // which is only the initial snapshot.
        let mut events = agent.cluster.events();
        events.next().await;
        let mut check_changes = agent.registry.check_changes();
        let listing = agent.catalog.listing()?;
        if let Some(name) = service {
            listing.check_known(name)?;
        }
        let expires_in = listing.expires_in.unwrap_or(Duration::MAX);
        let snapshot = match service {
            // Fast path: a complete listing can answer any query.
            _ if listing.is_complete => listing.snapshot,
            Some(name) if !query.select(&listing.snapshot, Some(name)).is_empty() => {
                listing.with_service(name)?
            }
            _ => listing.complete()?,
        };
        let present = next_index(query.known, index(&snapshot));
        if query.known != Some(present) || Instant::now() >= deadline {
            return Ok((present, snapshot));
        }
        // Release the snapshot so that waiting requests do not keep old snapshots in memory.
        drop(snapshot);
        let wait = expires_in.min(deadline.duration_since(Instant::now()));
        tokio::select! {
            event = next_relevant(&mut events, service) => match event {
                None | Some(Event::Stopped(_)) => deadline = Instant::now(),
                Some(_) => sleep(DEBOUNCE_INTERVAL).await,
            },
            // There is no cluster event if a check changes without affecting its service's status.
            Ok(()) = check_changes.changed(), if api == Api::Health => {
                sleep(DEBOUNCE_INTERVAL).await;
            }
            () = sleep(wait) => {}
        }
    }
}

/// Waits for an event that may affect `service`, or for any event if `service` is `None`.
async fn next_relevant(events: &mut Events, service: Option<&str>) -> Option<Event> {
    loop {
        let event = events.next().await?;
        if service.is_none_or(|name| is_relevant(&event, name)) {
            return Some(event);
        }
    }
}

fn is_relevant(event: &Event, service: &str) -> bool {
    let Event::Updated(_, changes) = event else { return true };
    changes.iter().any(|change| may_affect(change, service))
}

fn may_affect(change: &Change, service: &str) -> bool {
    let Change::Service { old, new, .. } = change else { return true };
    old.iter().chain(new).any(|changed| changed.has_name(service))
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

#[cfg(test)]
mod tests {
    use chisme::{Member, Record, Service};

    use super::*;

    #[test]
    fn blocking_query_ignores_only_changes_to_other_services() {
        let web = Record::default().with_service(Service::new("Web", 80).id("1"));
        let renamed = Record::default().with_service(Service::new("db", 80).id("1"));
        for (other, expected) in [
            (Record::default(), true),
            (renamed, true),
            (web.clone().with_tags([("zone", "a")].into()), true),
            (web.clone().with_service(Service::new("db", 5432)), false),
        ] {
            for changes in [other.changes_since(&web), web.changes_since(&other)] {
                let event = Event::Updated(Member::started("b@h", 1), changes);
                assert_eq!(is_relevant(&event, "web"), expected, "{event:?}");
            }
        }
    }
}

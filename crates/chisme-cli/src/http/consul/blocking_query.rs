//! Consul's blocking queries: a request waits until its response would change.
//!
//! Each response has an index. A request that carries this index blocks until the response differs. Consul's index counts
//! writes. Here the low bits are a hash of the response, so the agent keeps no per-client state. The high bits are the time,
//! because some clients ignore a response whose index has not increased.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::response::{IntoResponse, Response};
use chisme::{Change, Event, Events, Snapshot};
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
            // The usual case needs no selection here.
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
        // A thousand waiting requests must not keep a thousand old views in memory.
        drop(snapshot);
        match timeout_at(deadline, next_relevant(&mut events, service)).await {
            Ok(None | Some(Event::Stopped(_))) => deadline = Instant::now(),
            Ok(Some(_)) => sleep(DEBOUNCE_INTERVAL).await,
            Err(_) => {}
        }
    }
}

/// Waits for an event that may change an answer about `service`, or about all services.
async fn next_relevant(events: &mut Events, service: Option<&str>) -> Option<Event> {
    loop {
        let event = events.next().await?;
        if service.is_none_or(|name| is_relevant(&event, name)) {
            return Some(event);
        }
    }
}

fn is_relevant(event: &Event, service: &str) -> bool {
    let Event::Updated(member, changes) = event else { return true };
    // An update of this node may also change the checks that clients have registered here.
    member.is_local || changes.iter().any(|change| may_affect(change, service))
}

fn may_affect(change: &Change, service: &str) -> bool {
    let Change::Service { old, new, .. } = change else { return true };
    old.iter().chain(new).any(|changed| changed.has_name(service))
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

#[cfg(test)]
mod tests {
    use chisme::{Member, Record, Service};

    use super::*;

    #[test]
    fn only_changes_of_other_services_let_a_query_sleep() {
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

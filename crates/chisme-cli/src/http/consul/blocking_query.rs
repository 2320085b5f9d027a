//! Consul's blocking queries: a request waits until its response would change.
//!
//! Each answer has an index. A client that sends it with its next request gets the next answer when there is another one.
//! Consul counts its writes. Here the index is a hash of the answer, so the agent remembers nothing about its clients, and all
//! agents have the same index for the same answer. It may go back, as Consul's may: its clients then ask again at once.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use chisme::{Cluster, Snapshot};
use tokio::time::{Instant, sleep, timeout_at};

use super::parameters::ConsulQuery;

/// The pause between two looks at the view. Many members may change at the same time.
const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the index of an answer. It is never 0, which Consul does not allow, and has 53 bits, because JavaScript rounds
/// greater numbers.
pub(super) fn index_of(answer: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    answer.hash(&mut hasher);
    (hasher.finish() >> 11).max(1)
}

/// Returns the present view, and the index of the answer that it leads to. If the client has this answer, waits for another
/// one, as long as the client wants. `index` returns the index for a view.
pub(super) async fn wait_for_change(
    cluster: &Cluster,
    query: &ConsulQuery,
    index: impl Fn(&Snapshot) -> u64,
) -> (u64, Arc<Snapshot>) {
    let mut deadline = Instant::now() + query.wait;
    loop {
        // Subscribe before reading the snapshot, so that no change is missed. The first event is only the present view.
        let mut events = cluster.events();
        events.next().await;
        let snapshot = cluster.snapshot();
        let present = index(&snapshot);
        if query.known != Some(present) || Instant::now() >= deadline {
            return (present, snapshot);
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

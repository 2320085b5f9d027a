//! Resolves host names with the system resolver, which supports the hosts file, mDNS and other name
//! services, but not SRV records.

use std::net::{IpAddr, ToSocketAddrs};

use tokio::sync::{Semaphore, oneshot};

use super::SeedError;
use crate::system::os;

/// The maximum number of threads blocked in the system resolver. A call cannot be cancelled, and
/// may take 30 s.
const MAX_THREADS: usize = 16;

static THREADS: Semaphore = Semaphore::const_new(MAX_THREADS);

pub(super) async fn addresses(host: String) -> Result<Vec<IpAddr>, SeedError> {
    if !os::can_call_system_resolver() {
        return Err(SeedError::Other(
            "a static binary cannot load name service modules".to_owned(),
        ));
    }
    let thread = THREADS.acquire().await.expect("the semaphore is never closed");
    let (sender, found) = oneshot::channel();
    // If no thread can be spawned, fail the lookup. Resolving inline could block the node for 30 s.
    let spawned = std::thread::Builder::new().spawn(move || {
        let _thread = thread;
        _ = sender.send((host, 0).to_socket_addrs());
    });
    spawned.map_err(|error| SeedError::Other(format!("cannot start a thread: {error}")))?;
    let found = found.await.expect("the thread does not panic");
    let found = found.map_err(|error| SeedError::Other(error.to_string()))?;
    Ok(found.map(|addr| addr.ip()).collect())
}

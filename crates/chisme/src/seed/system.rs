//! Resolves host names with the system resolver, which supports the hosts file, mDNS and other name
//! services, but not SRV records.

use std::net::{IpAddr, ToSocketAddrs};

use tokio::sync::Semaphore;

use super::SeedError;
use crate::system::os;
use crate::system::thread::in_background;

/// The limit of threads that wait for the system. A call cannot be cancelled, and may take half a minute.
const MAX_THREADS: usize = 16;

static THREADS: Semaphore = Semaphore::const_new(MAX_THREADS);

pub(super) async fn addresses(host: String) -> Result<Vec<IpAddr>, SeedError> {
    if !os::can_call_system_resolver() {
        return Err(SeedError::Other(
            "a static binary cannot load name service modules".to_owned(),
        ));
    }
    let thread = THREADS.acquire().await.expect("the semaphore is never closed");
    let found = in_background(move || {
        let _thread = thread;
        (host, 0).to_socket_addrs()
    });
    let found = found.await.map_err(|error| SeedError::Other(error.to_string()))?;
    Ok(found.map(|addr| addr.ip()).collect())
}

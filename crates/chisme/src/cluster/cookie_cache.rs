//! Derives keys from cookies. Stretching takes tens of milliseconds, so a process stretches each
//! cookie only once.

use std::sync::{Mutex, PoisonError};

use chisme_proto::{ClusterName, Cookie, KeyRing, MAX_KEPT_KEYS, StretchedCookie};

use crate::error::Error;

/// The maximum number of cached cookies. A process rarely has more than one.
const CACHE_CAPACITY: usize = 8;

static CACHE: Mutex<Vec<(Cookie, StretchedCookie)>> = Mutex::new(Vec::new());

/// Fails if a key ring cannot hold that many cookies.
pub(super) fn check_count(accepted: &[Cookie]) -> Result<(), Error> {
    let count = accepted.len();
    if count > MAX_KEPT_KEYS {
        let message = format!("a node accepts at most {MAX_KEPT_KEYS} other cookies, not {count}");
        return Err(Error::invalid(message));
    }
    Ok(())
}

/// Builds a key ring that seals with `cookie` and also accepts the cookies in `accepted`. May block
/// in [`stretch`].
pub(super) fn key_ring(cookie: &Cookie, accepted: &[Cookie], cluster: &ClusterName) -> KeyRing {
    let mut ring = KeyRing::new(&stretch(cookie), cluster);
    for cookie in accepted {
        ring = ring.accepting(&stretch(cookie));
    }
    ring
}

/// Returns the stretched form of `cookie`. Blocks for about 25 ms on a cache miss.
pub(super) fn stretch(cookie: &Cookie) -> StretchedCookie {
    // Keep the lock while stretching, so that two nodes that start at the same time do the work
    // only once.
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((_, stretched)) = cache.iter().find(|(known, _)| known == cookie) {
        return stretched.clone();
    }
    let stretched = StretchedCookie::stretch(cookie);
    if cache.len() == CACHE_CAPACITY {
        cache.remove(0);
    }
    cache.push((cookie.clone(), stretched.clone()));
    stretched
}

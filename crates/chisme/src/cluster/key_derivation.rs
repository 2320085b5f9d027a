//! Stretches each cookie only once per process, because it takes tens of milliseconds.

use std::sync::{Mutex, PoisonError};

use chisme_proto::{Cookie, StretchedCookie};

/// The maximum number of cached cookies. A process rarely has more than one.
const MAX_REMEMBERED: usize = 8;

static REMEMBERED: Mutex<Vec<(Cookie, StretchedCookie)>> = Mutex::new(Vec::new());

/// Returns the stretched form of `cookie`. Blocks for about 30 ms the first time.
pub(crate) fn stretch(cookie: &Cookie) -> StretchedCookie {
    // Keep the lock while stretching, so that two nodes that start at the same time do the work
    // only once.
    let mut remembered = REMEMBERED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((_, stretched)) = remembered.iter().find(|(known, _)| known == cookie) {
        return stretched.clone();
    }
    let stretched = StretchedCookie::stretch(cookie);
    if remembered.len() == MAX_REMEMBERED {
        remembered.remove(0);
    }
    remembered.push((cookie.clone(), stretched.clone()));
    stretched
}

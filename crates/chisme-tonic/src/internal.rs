//! The hook through which `chisme-faults` puts channels on its simulated network.
//!
//! **Anything here may change in any release.** That crate pins this crate's version.

use std::sync::OnceLock;

use tonic::transport::{Channel, Endpoint};

pub use crate::keepalive::{KEEPALIVE, Keepalive};

/// Returns a simulated channel, or `None` outside of a simulation.
pub type ConnectHook = fn(&Endpoint) -> Option<Channel>;

static HOOK: OnceLock<ConnectHook> = OnceLock::new();

/// Lets `hook` replace the connections of all channels. Only the first call has an effect.
pub fn set_connect_hook(hook: ConnectHook) {
    _ = HOOK.set(hook);
}

pub(crate) fn connect(endpoint: &Endpoint) -> Option<Channel> {
    HOOK.get()?(endpoint)
}

//! Runs chisme's `quota` example, unchanged, under faults.

#![cfg(all(target_os = "linux", target_env = "gnu", not(chisme_portable)))]

mod callers;
mod search;

use chisme_examples::quota;
use chisme_faults::net::lookup_host;
use chisme_libc as _;

const PORT: u16 = 8080;

/// Sends a request to the instance with this number.
async fn call(instance: u64, request: &str) -> chisme_faults::Result<String> {
    let addr =
        lookup_host((format!("quota-{instance}"), PORT)).await?.next().ok_or("no address")?;
    Ok(quota::call(addr, request).await?)
}

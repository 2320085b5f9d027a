//! Asks the resolver of the operating system for addresses. It knows the hosts file, mDNS and other name services, but no SRV
//! records.

use std::net::{IpAddr, ToSocketAddrs};

use tokio::sync::Semaphore;

use super::SeedError;
use crate::system::thread::in_background;

/// The limit of threads that wait for the system. A call cannot be cancelled, and may take half a minute.
const MAX_THREADS: usize = 16;

static THREADS: Semaphore = Semaphore::const_new(MAX_THREADS);

pub(super) async fn addresses(host: String) -> Result<Vec<IpAddr>, SeedError> {
    if !is_safe_to_call() {
        return Err(SeedError::Other(
            "a static program cannot load name service modules".to_owned(),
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

/// A program with a static glibc may crash when it loads a module that belongs to another version of glibc.
fn is_safe_to_call() -> bool {
    if !cfg!(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static")) {
        return true;
    }
    !needs_modules(&std::fs::read_to_string("/etc/nsswitch.conf").unwrap_or_default())
}

/// Returns whether the text of nsswitch.conf names a service for hosts that glibc has not built in.
fn needs_modules(nsswitch: &str) -> bool {
    for line in nsswitch.lines() {
        let line = line.split('#').next().unwrap_or_default();
        if let Some(services) = line.trim_start().strip_prefix("hosts:") {
            return services.split_whitespace().any(|word| !matches!(word, "files" | "dns"));
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_and_dns_are_built_in() {
        assert!(!needs_modules(""));
        assert!(!needs_modules("passwd: systemd\nhosts:  files dns # mdns\n"));
        assert!(needs_modules("hosts: files mdns4_minimal [NOTFOUND=return] dns\n"));
    }
}

//! Reads `/etc/hosts` and `/etc/resolv.conf`, and reads them again when they change.
//!
//! `dns` decides which of them to use.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use hickory_resolver::Hosts;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RecordType};

use super::SeedError;
use super::name_servers::NameServers;

const HOSTS_FILE: &str = "/etc/hosts";
const RESOLVER_FILE: &str = "/etc/resolv.conf";

/// The name servers and the hosts file.
pub(super) struct SystemFiles {
    chosen: Vec<SocketAddr>,
    hosts_path: PathBuf,
    name_servers: Mutex<Option<Cached<NameServers>>>,
    hosts: Mutex<Option<Cached<Arc<Hosts>>>>,
}

/// The parsed content of a file, and the time of the file's last change.
struct Cached<T> {
    value: T,
    modified: Option<SystemTime>,
}

impl SystemFiles {
    /// Uses `nameservers`, or those of the system if the list is empty. Reads nothing yet.
    pub(super) fn new(nameservers: &[SocketAddr]) -> Self {
        Self {
            chosen: nameservers.to_vec(),
            hosts_path: PathBuf::from(HOSTS_FILE),
            name_servers: Mutex::new(None),
            hosts: Mutex::new(None),
        }
    }

    /// Returns the addresses of `host` in the hosts file.
    pub(super) fn hosts_file(&self, host: &str) -> Vec<IpAddr> {
        let Ok(name) = host.parse::<Name>() else { return Vec::new() };
        let hosts = read_if_changed(&self.hosts, &self.hosts_path, || Ok(self.read_hosts()));
        let Ok(hosts) = hosts else { return Vec::new() };
        let mut found = Vec::new();
        for family in [RecordType::A, RecordType::AAAA] {
            let query = Query::query(name.clone(), family);
            let Some(lookup) = hosts.lookup_static_host(&query) else { continue };
            for record in lookup.answers() {
                found.extend(record.data.ip_addr());
            }
        }
        found
    }

    /// Names that cannot be read are resolved by DNS.
    fn read_hosts(&self) -> Arc<Hosts> {
        let mut hosts = Hosts::default();
        // hickory would stop at a byte that is not UTF-8, for example in a comment.
        let text = std::fs::read(&self.hosts_path).unwrap_or_default();
        _ = hosts.read_hosts_conf(String::from_utf8_lossy(&text).as_bytes());
        Arc::new(hosts)
    }

    /// Returns the current name servers. A node may start before the network has configured them.
    pub(super) fn name_servers(&self) -> Result<NameServers, SeedError> {
        read_if_changed(&self.name_servers, Path::new(RESOLVER_FILE), || {
            if !self.chosen.is_empty() {
                return NameServers::new(&self.chosen);
            }
            // The C library treats a missing file like an empty one.
            NameServers::parse(&std::fs::read(RESOLVER_FILE).unwrap_or_default())
        })
    }
}

/// Returns the content of `file` from the cache. Calls `read` first if the file has changed.
fn read_if_changed<T: Clone>(
    cache: &Mutex<Option<Cached<T>>>,
    file: &Path,
    read: impl FnOnce() -> Result<T, SeedError>,
) -> Result<T, SeedError> {
    let modified = file.metadata().and_then(|metadata| metadata.modified()).ok();
    let mut cache = cache.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(cached) = &*cache
        && cached.modified == modified
    {
        return Ok(cached.value.clone());
    }
    // If the file cannot be read, its old content does not count any more.
    *cache = None;
    let value = read()?;
    *cache = Some(Cached { value: value.clone(), modified });
    Ok(value)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::Duration;

    use super::*;

    /// A temporary file, removed on drop.
    struct Scratch(PathBuf);

    impl Scratch {
        fn new(name: &str) -> Self {
            Self(std::env::temp_dir().join(format!("chisme-{name}-{}", std::process::id())))
        }

        /// Writes the file. `age` in seconds gives each change its own modification time.
        fn write(&self, text: &str, age: u64) {
            std::fs::write(&self.0, text).expect("written");
            let file = File::options().write(true).open(&self.0).expect("there");
            file.set_modified(SystemTime::now() - Duration::from_secs(age)).expect("set");
        }
    }

    impl Drop for Scratch {
        fn drop(&mut self) {
            _ = std::fs::remove_file(&self.0);
        }
    }

    #[test]
    fn file_is_read_only_after_changes() {
        let file = Scratch::new("fresh");
        let kept = Mutex::new(None);
        let mut reads = 0;
        let mut look = || {
            let read = || {
                reads += 1;
                std::fs::read_to_string(&file.0).map_err(|e| SeedError::Other(e.to_string()))
            };
            read_if_changed(&kept, &file.0, read)
        };
        assert!(look().is_err(), "not there yet");
        for (text, age) in [("one", 20), ("two", 10)] {
            file.write(text, age);
            assert_eq!(look().as_deref(), Ok(text));
            assert_eq!(look().as_deref(), Ok(text), "kept");
        }
        std::fs::remove_file(&file.0).expect("removed");
        assert!(look().is_err(), "gone");
        assert_eq!(reads, 4);
    }

    #[test]
    fn hosts_file_gives_both_families_and_reloads() {
        let file = Scratch::new("hosts");
        let system = SystemFiles { hosts_path: file.0.clone(), ..SystemFiles::new(&[]) };
        let ips = |host: &str| {
            system.hosts_file(host).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(ips("db"), [""; 0], "there is no file");
        file.write("10.0.0.1 db db.example\nfd00::1 db\nnonsense\n", 20);
        assert_eq!(ips("db"), ["10.0.0.1", "fd00::1"]);
        assert_eq!(ips("DB.example."), ["10.0.0.1"]);
        file.write("10.0.0.2 db\n", 10);
        assert_eq!(ips("db"), ["10.0.0.2"]);
    }
}

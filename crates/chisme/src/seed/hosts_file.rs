//! Looks up names in the hosts file, which a blocklist can grow to megabytes.
//!
//! A temporary thread scans the file, so the node keeps answering probes. One scan serves all names
//! that are waiting, such as the targets of an SRV record. Nothing is cached.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::mem::{replace, take};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chisme_proto::MAX_SEEDS;
use tokio::sync::oneshot;

use crate::system::os;

/// A handle to the system's hosts file. Clones share their scans.
#[derive(Clone, Debug, Default)]
pub(super) struct HostsFile(Arc<Mutex<Queue>>);

#[derive(Debug, Default)]
struct Queue {
    /// The lookups for the next scan. Cancelled ones are removed, so the callers' limits apply.
    waiting: Vec<(Key, oneshot::Sender<Vec<IpAddr>>)>,
    is_scanning: bool,
}

/// A host name in lower case, without a final dot.
type Key = Vec<u8>;

impl HostsFile {
    /// Returns the addresses that the file lists for `host`, IPv4 first. As in glibc, a file that
    /// cannot be read lists nothing. Cancel safe.
    pub(super) async fn addresses(&self, host: &str) -> Vec<IpAddr> {
        let key = without_final_dot(host.as_bytes()).to_ascii_lowercase();
        let found = self.enqueue(key);
        // Let lookups that have started together share a scan.
        tokio::task::yield_now().await;
        self.start_scanning();
        found.await.unwrap_or_default()
    }

    fn enqueue(&self, key: Key) -> oneshot::Receiver<Vec<IpAddr>> {
        let (answer, found) = oneshot::channel();
        let mut queue = self.queue();
        queue.waiting.retain(|(_, answer)| !answer.is_closed());
        queue.waiting.push((key, answer));
        found
    }

    fn start_scanning(&self) {
        let mut queue = self.queue();
        if queue.waiting.is_empty() || replace(&mut queue.is_scanning, true) {
            return;
        }
        drop(queue);
        let file = self.clone();
        if std::thread::Builder::new().spawn(move || file.answer_all()).is_err() {
            // Skipping the file would change what a name means.
            self.answer_all();
        }
    }

    /// Scans the file until no lookup is waiting.
    fn answer_all(&self) {
        loop {
            let mut queue = self.queue();
            let lookups = take(&mut queue.waiting);
            if lookups.is_empty() {
                queue.is_scanning = false;
                return;
            }
            drop(queue);

            let mut found = lookups.iter().map(|(key, _)| (key.clone(), Vec::new())).collect();
            if let Ok(file) = File::open(os::hosts_path()) {
                scan(BufReader::new(file), &mut found);
            }
            for (key, answer) in lookups {
                _ = answer.send(found[&key].clone());
            }
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds up to [`MAX_SEEDS`] addresses to each name in `found`. See hosts(5) for the format.
fn scan(mut file: impl BufRead, found: &mut BTreeMap<Key, Vec<IpAddr>>) {
    let mut line = Vec::new();
    while let Ok(1..) = file.read_until(b'\n', &mut line) {
        line.make_ascii_lowercase();
        let entry = line.split(|byte| *byte == b'#').next().unwrap_or_default();
        let mut words = entry.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        let address = words.next().unwrap_or_default();
        for name in words {
            let Some(ips) = found.get_mut(without_final_dot(name)) else { continue };
            let Ok(ip) = String::from_utf8_lossy(address).parse() else { break };
            if ips.len() < MAX_SEEDS && !ips.contains(&ip) {
                ips.push(ip);
            }
        }
        line.clear();
    }
    for ips in found.values_mut() {
        ips.sort_by_key(IpAddr::is_ipv6);
    }
}

fn without_final_dot(name: &[u8]) -> &[u8] {
    name.trim_suffix(b".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scan_finds_names_and_aliases_and_skips_what_is_invalid() {
        let file = b"fd00::1 db\n\
            # 10.0.0.9 db\n\
            \xff\xfe\n\
            \n\
            nowhere db\n\
            10.0.0.1\tDB.example. db # web\r\n\
            10.0.0.1 db\n\
            10.0.0.2 db2 db";
        let mut found = ["db", "db.example", "web"].map(|name| (name.into(), Vec::new())).into();
        scan(&file[..], &mut found);
        let found: Vec<_> = found.values().map(|ips| format!("{ips:?}")).collect();
        assert_eq!(found, ["[10.0.0.1, 10.0.0.2, fd00::1]", "[10.0.0.1]", "[]"]);
    }
}

//! Discovers this user's other nodes on the same host through the runtime directory.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use chisme::NodeName;
use chisme::internal::Sibling;
use tokio::sync::watch;

use crate::runtime_dir::directory::RuntimeDir;
use crate::runtime_dir::node_file::NodeFile;

/// How long after a modification the directory is reread even if its mtime is unchanged. Two
/// changes in quick succession can have the same timestamp.
const MTIME_GRANULARITY: Duration = Duration::from_secs(5);

/// Scans the runtime directory for siblings, which are other agents on this host in the same
/// cluster.
///
/// Uses blocking I/O because a few system calls on an in-memory file system are cheaper than
/// handing the work to another thread.
pub(crate) struct Siblings {
    /// The `--runtime-dir` setting, if any.
    runtime_dir: Option<PathBuf>,
    name: NodeName,
    cluster: String,
    modified: Option<SystemTime>,
    files: Vec<NodeFile>,
}

impl Siblings {
    /// Returns a watcher for the siblings of `name` in `cluster`.
    pub(crate) const fn new(runtime_dir: Option<PathBuf>, name: NodeName, cluster: String) -> Self {
        Self { runtime_dir, name, cluster, modified: None, files: Vec::new() }
    }

    /// Returns the siblings that are currently running.
    pub(crate) fn scan(&mut self) -> Vec<Sibling> {
        // Reopen the directory on every scan because the default directory is removed at logout.
        let Ok(dir) = RuntimeDir::open(self.runtime_dir.as_deref()) else { return Vec::new() };
        let modified = dir.modified();
        if modified != self.modified || !is_settled(modified) {
            self.files = dir.node_files();
            self.files
                .retain(|node| node.name != self.name.as_str() && node.cluster == self.cluster);
            self.modified = modified;
        }
        self.files.retain(|node| dir.seems_live(node));
        self.files.iter().filter_map(sibling).collect()
    }

    /// Rescans the directory and updates `current` whenever `changes` is notified.
    pub(crate) async fn follow(
        mut self,
        mut changes: watch::Receiver<()>,
        current: watch::Sender<Vec<Sibling>>,
    ) {
        while changes.changed().await.is_ok() {
            let found = self.scan();
            current.send_if_modified(|known| {
                let changed = *known != found;
                *known = found;
                changed
            });
        }
    }
}

/// Returns whether `modified` is old enough that the next change will get a different mtime.
fn is_settled(modified: Option<SystemTime>) -> bool {
    let Some(modified) = modified else { return false };
    modified.elapsed().is_ok_and(|age| age > MTIME_GRANULARITY)
}

fn sibling(node: &NodeFile) -> Option<Sibling> {
    let name = NodeName::parse(&node.name).ok()?;
    Some(Sibling { name, port: node.addrs.first()?.port() })
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;
    use crate::runtime_dir::claim::Claim;

    fn runs(dir: &RuntimeDir, name: &str, cluster: &str, port: u16) -> (Claim, UnixListener) {
        let (claim, listener) =
            dir.claim(&name.parse().expect("valid")).expect("the name is unclaimed");
        claim
            .publish(NodeFile {
                name: name.to_owned(),
                pid: std::process::id(),
                session: "1".to_owned(),
                cluster: cluster.to_owned(),
                addrs: vec![([0, 0, 0, 0], port).into()],
                socket: String::new(),
                cookie_file: None,
            })
            .expect("written");
        (claim, listener)
    }

    #[test]
    fn siblings_of_same_cluster_are_found() {
        let temp = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
        let path = temp.path().join("run");
        let dir = RuntimeDir::open(Some(&path)).expect("opened");
        let _ourselves = runs(&dir, "n1@a", "default", 4747);
        let second = runs(&dir, "n2@a", "default", 4748);
        let _stranger = runs(&dir, "n3@a", "other", 4749);
        let name: NodeName = "n1@a".parse().expect("valid");
        let mut siblings = Siblings::new(Some(path), name, "default".to_owned());
        let n2 = Sibling { name: "n2@a".parse().expect("valid"), port: 4748 };
        assert_eq!(siblings.scan(), [n2]);
        drop(second);
        assert_eq!(siblings.scan(), []);
    }
}

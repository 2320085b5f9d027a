//! Detects a changed cookie file, and delays the key rotation until the members accept the new key.
//!
//! The cookie files of a cluster do not change at the same moment: Kubernetes takes up to two minutes to update a mounted Secret.
//! So an agent first only accepts a new cookie, and makes it the primary once all members accept it. The cookie is not sent to
//! other members, because the old one may have leaked.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use chisme::keys::{KeyId, MemberKeys};
use chisme::{Cluster, Cookie};
use tokio::time::{Instant, sleep};

/// After this time the agent seals with the new cookie even though some members lack it.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(180);

/// How often the members are asked for their keys. Each agent asks at most 20 members a second.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(50);

/// The inode and the modification time of some files. None for a missing file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileVersions(Vec<Option<(u64, SystemTime)>>);

impl FileVersions {
    pub(crate) fn of(files: &[PathBuf]) -> Self {
        let mut versions = Vec::new();
        for file in files {
            let metadata = file.metadata().ok();
            versions.push(metadata.and_then(|known| Some((known.ino(), known.modified().ok()?))));
        }
        Self(versions)
    }
}

/// Accepts a new cookie, and waits until all members that are up do so, too. Cancel safe.
pub(super) async fn accept_and_wait(cluster: &Cluster, cookie: &Cookie) {
    let key = cluster.keys().id_of(cookie.clone()).await;
    if cluster.keys().accept_cookie(cookie.clone()).await.is_err() {
        return;
    }
    tracing::info!(
        "the cookie file has changed: key {key} is accepted, and becomes the primary key once all members accept it"
    );
    let deadline = Instant::now() + SWITCH_TIMEOUT;
    loop {
        let members = cluster.keys().list().await.unwrap_or_default();
        let lacking = members.iter().find(|member| !accepts(member, key));
        match lacking {
            None if !members.is_empty() => return,
            _ if Instant::now() < deadline => {}
            None => return,
            Some(member) => {
                return tracing::warn!(
                    "{} still does not accept key {key}, and will lose contact: give it the new cookie",
                    member.name
                );
            }
        }
        let count = u32::try_from(members.len()).unwrap_or(u32::MAX);
        sleep(MIN_POLL_INTERVAL.max(POLL_INTERVAL_PER_MEMBER * count)).await;
    }
}

fn accepts(member: &MemberKeys, key: KeyId) -> bool {
    member.report.as_ref().is_some_and(|report| report.keys.contains(&key))
}

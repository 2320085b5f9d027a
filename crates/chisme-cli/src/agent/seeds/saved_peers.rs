//! Saves the addresses of a few peers, so that a restarted agent finds its cluster although its
//! seeds have gone.
//!
//! They are dialled only if no seed accepts the node. Unlike seeds, they never delay readiness,
//! because another host may have the address by now. They are valid only for the seeds and the
//! cluster name under which they were saved, so that a host which is moved does not merge two
//! clusters.

use std::io::{ErrorKind, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chisme::internal::{ClusterExt, DEFAULT_FORGET_AFTER, SeedOutcome, in_background};
use chisme::{Cluster, Member, MemberState, Snapshot};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::config::seed_setting::SeedSetting;
use crate::config::settings::Settings;
use crate::process::disk::replace_file;
use crate::runtime_dir::claim::hashed_stem;

const MAX_PEERS: usize = 8;

/// How long the seeds have to accept the node after their lookup, which allows for five Hellos.
const HEAD_START: Duration = Duration::from_secs(2);

/// The pauses between attempts double from [`HEAD_START`] up to this length, as for seeds.
const MAX_PAUSE: Duration = Duration::from_secs(15);

/// How often the agent asks whether the first lookup of the seeds has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The minimum time between two writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// How often the file is written during `--forget-after`, to show that its peers were still up.
const REFRESHES: u32 = 10;

/// The content of the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Saved {
    /// A hash of the cluster name and the seeds, whose commands may contain secrets.
    settings: String,
    saved_at: SystemTime,
    peers: Vec<Peer>,
    /// Set when a reload changes the seeds. The present members may be those of the old cluster, so
    /// none is saved until one of the new seeds is a member.
    #[serde(skip)]
    awaits_seed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Peer {
    name: String,
    addr: SocketAddr,
}

/// A cloneable handle to the file.
#[derive(Clone)]
pub(crate) struct SavedPeers {
    path: PathBuf,
    forget_after: Duration,
    /// What the file has, or `None` once the node leaves for good. Held during each write.
    saved: Arc<Mutex<Option<Saved>>>,
}

impl SavedPeers {
    /// Reads the file at `path`, and starts the tasks that dial its peers and keep it up to date.
    pub(crate) async fn start(path: PathBuf, settings: &Settings, cluster: &Cluster) -> Self {
        let forget_after = settings.args.forget_after.unwrap_or(DEFAULT_FORGET_AFTER);
        // A file that is missing or damaged only means that the agent depends on its seeds.
        let bytes = tokio::fs::read(&path).await.unwrap_or_default();
        let saved = serde_json::from_slice(&bytes).unwrap_or_else(|_| Saved::new(settings));
        let this = Self { path, forget_after, saved: Arc::new(Mutex::new(Some(saved))) };
        this.apply(settings).await;
        tokio::spawn(this.clone().rejoin(cluster.clone()));
        tokio::spawn(this.clone().follow(cluster.clone()));
        this
    }

    /// Discards the peers if they were saved for other seeds or another cluster name.
    pub(crate) async fn apply(&self, settings: &Settings) {
        let new = Saved::new(settings);
        if let Some(saved) = self.saved.lock().await.as_mut()
            && saved.settings != new.settings
        {
            *saved = Saved { awaits_seed: true, ..new };
            self.write(saved).await;
        }
    }

    /// Discards the peers, and saves no more.
    pub(crate) async fn close(&self) {
        if let Some(mut saved) = self.saved.lock().await.take() {
            saved.peers.clear();
            self.write(&saved).await;
        }
    }

    /// Dials the saved peers until one of them, or a seed, has accepted the node.
    async fn rejoin(self, cluster: Cluster) {
        // Keep a copy, because another restarted node may join this one, and so replace the file.
        let Some(former) = self.saved.lock().await.clone() else { return };
        let mut pause = HEAD_START;
        while !former.peers.is_empty() && former.age() < self.forget_after {
            let Ok(status) = cluster.status().await else { return };
            if status.seeds.iter().any(|seed| seed.last == SeedOutcome::NotAsked) {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            sleep(pause).await;
            pause = MAX_PAUSE.min(2 * pause);
            let settings = self.saved.lock().await.as_ref().map(|now| now.settings.clone());
            if settings.as_ref() != Some(&former.settings) || has_seed_accepted(&cluster).await {
                return;
            }
            let dials = former.peers.iter().map(|peer| dial(&cluster, peer.addr));
            if join_all(dials).await.contains(&true) {
                return;
            }
        }
    }

    /// Keeps the file up to date until the node stops.
    async fn follow(self, cluster: Cluster) {
        loop {
            // A new stream skips the events that were batched during the last pause.
            let mut events = cluster.events();
            let _snapshot = events.next().await;
            // Until the node has met its cluster, the peers of the last process are all it knows.
            if cluster.ready().await.is_ok() && cluster.state().has_joined() {
                self.update(&cluster.snapshot(), &cluster).await;
            }
            sleep(WRITE_INTERVAL).await;
            if matches!(timeout(self.forget_after / REFRESHES, events.next()).await, Ok(None)) {
                return;
            }
        }
    }

    async fn update(&self, snapshot: &Snapshot, cluster: &Cluster) {
        let mut saved = self.saved.lock().await;
        let Some(saved) = saved.as_mut() else { return };
        if saved.awaits_seed && !has_seed_accepted(cluster).await {
            return;
        }
        saved.awaits_seed = false;
        let peers = choose(&saved.peers, snapshot);
        let is_any_up = snapshot.others().next().is_some();
        let is_old = saved.age() >= self.forget_after / REFRESHES;
        if peers == saved.peers && !(is_any_up && is_old) {
            return;
        }
        saved.peers = peers;
        saved.saved_at = SystemTime::now();
        self.write(saved).await;
    }

    async fn write(&self, saved: &Saved) {
        let path = self.path.clone();
        let json = serde_json::to_vec(saved).ok().filter(|_| !saved.peers.is_empty());
        let result = in_background(move || match json {
            Some(json) => replace_file(&path, "addresses.new", |file| file.write_all(&json)),
            None => std::fs::remove_file(path),
        })
        .await;
        if let Err(error) = result
            && error.kind() != ErrorKind::NotFound
        {
            tracing::debug!("cannot update {}: {error}", self.path.display());
        }
    }
}

impl Saved {
    fn new(settings: &Settings) -> Self {
        let mut seeds = Vec::new();
        for seed in &settings.seeds {
            seeds.push(match seed {
                SeedSetting::Command(command) => format!("exec:{command}"),
                other => other.to_string(),
            });
        }
        seeds.sort();
        let settings = hashed_stem(&format!("{}\n{}", settings.args.cluster, seeds.join("\n")));
        Self { settings, saved_at: SystemTime::now(), peers: Vec::new(), awaits_seed: false }
    }

    /// Returns zero if the clock is behind, as it is on some hosts just after they have booted.
    fn age(&self) -> Duration {
        self.saved_at.elapsed().unwrap_or_default()
    }
}

async fn has_seed_accepted(cluster: &Cluster) -> bool {
    let Ok(status) = cluster.status().await else { return false };
    status.seeds.iter().flat_map(|seed| &seed.findings).any(|found| found.result.is_member())
}

async fn dial(cluster: &Cluster, addr: SocketAddr) -> bool {
    cluster.connect(&addr.to_string()).await.is_ok()
}

/// Returns the peers to save: those of `old` that are still up, so that the file rarely changes,
/// then other members, and then those of `old` that are down and may only be unreachable.
fn choose(old: &[Peer], snapshot: &Snapshot) -> Vec<Peer> {
    let still_up = old.iter().filter_map(|peer| snapshot.member(&peer.name));
    // Spread the choice, because members with similar names often fail together.
    let spread = snapshot.others().step_by((snapshot.members().len() / MAX_PEERS).max(1));
    let down = snapshot.departed().iter().filter(|member| {
        let was_saved = old.iter().any(|peer| peer.name == member.name.as_str());
        was_saved && member.state == MemberState::Down && !member.is_forgotten
    });
    let mut peers = Vec::new();
    for peer in still_up.chain(spread).chain(down).filter_map(peer_of) {
        if peers.len() < MAX_PEERS && !peers.contains(&peer) {
            peers.push(peer);
        }
    }
    peers
}

fn peer_of(member: &Member) -> Option<Peer> {
    Some(Peer { name: member.name.to_string(), addr: member.addr()? })
}

//! Reads the cookie files when they change and applies the resulting `CookieState` to the node.

use std::time::Duration;

use chisme::internal::ClusterExt;
use chisme::keyring::{KeyId, MemberKeys};
use chisme::{Cluster, Cookie, Stopped};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::file_versions::{FileVersions, until_written};
use super::origins::Origins;
use super::replaced::ReplacedKeys;
use super::state::{CookieState, NodeKey, Reading};
use super::timing::{SWITCH_TIMEOUT, poll_interval};
use crate::agent::AgentState;
use crate::api::member_names::names;
use crate::config::cookie::read::from_file;
use crate::config::settings::Settings;

/// How often to poll the files while a secondary cookie is accepted, in order to notice that
/// cookie's removal. Polling is needed because some changes, such as edits to a file mounted into a
/// container, raise no file system event.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often to retry reading the files after a problem, even if they have not changed.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// An event that may require changing the node's cookies.
pub(crate) enum CookieEvent {
    FilesChanged,
    /// All members have accepted the pending cookie, or the wait for them has timed out.
    MembersReady,
    /// The members have reported their keys, which decide whether a replaced cookie ends.
    KeysPolled(Vec<MemberKeys>),
}

/// Keeps the node's cookies in sync with the cookie files.
pub(crate) struct CookieWatcher {
    state: CookieState,
    /// The file versions at the time of the last read.
    versions: FileVersions,
    read_at: Instant,
    /// When the pending cookie was first read.
    pending_since: Instant,
    replaced: ReplacedKeys,
    /// Signals that a cookie file may have changed. Sending on this channel also refreshes the
    /// agent's entry in the runtime directory, which records the cookie file's path.
    dir_changes: watch::Sender<()>,
}

impl CookieWatcher {
    /// Creates a watcher from the node's initial cookies and the file versions they were read from.
    pub(crate) fn new(
        state: CookieState,
        versions: FileVersions,
        dir_changes: watch::Sender<()>,
    ) -> Self {
        let now = Instant::now();
        Self {
            state,
            versions,
            read_at: now,
            pending_since: now,
            replaced: ReplacedKeys::default(),
            dir_changes,
        }
    }

    /// Waits for the next event. Cancel safe.
    pub(crate) async fn next_event(&self, settings: &Settings, agent: &AgentState) -> CookieEvent {
        let changed = async {
            let mut changes = self.dir_changes.subscribe();
            while !self.have_files_changed(settings) {
                tokio::select! {
                    _ = changes.changed() => {}
                    () = sleep(FILE_POLL_INTERVAL), if self.state.others().next().is_some() => {}
                }
            }
        };
        let has_problems = !self.state.problems.is_empty();
        tokio::select! {
            () = changed => {}
            () = sleep_until(self.read_at + RETRY_INTERVAL), if has_problems => {}
            members = self.replaced.poll(&agent.cluster) => {
                if !self.have_files_changed(settings) {
                    return CookieEvent::KeysPolled(members);
                }
            }
            () = self.members_ready(agent) => {
                if !self.have_files_changed(settings) {
                    return CookieEvent::MembersReady;
                }
            }
        }
        for path in &settings.cookie_files() {
            until_written(path).await;
        }
        CookieEvent::FilesChanged
    }

    /// Returns whether the cookie files have changed since the last read.
    fn have_files_changed(&self, settings: &Settings) -> bool {
        FileVersions::of(&settings.cookie_files()) != self.versions
    }

    /// Applies the result of [`next_event`](Self::next_event).
    pub(crate) async fn handle(
        &mut self,
        event: CookieEvent,
        settings: &Settings,
        agent: &AgentState,
    ) -> Result<(), chisme::Error> {
        let next = match event {
            CookieEvent::FilesChanged => {
                // Record the versions before reading so that a concurrent write is not missed.
                self.versions = FileVersions::of(&settings.cookie_files());
                self.read_at = Instant::now();
                self.read(settings, agent).await?
            }
            CookieEvent::MembersReady => self.state.clone().switched(),
            CookieEvent::KeysPolled(members) => {
                self.replaced.handle_poll(members, &agent.cluster).await?;
                agent.cookie_laggards.lock().sending_with_old = self.replaced.senders();
                return Ok(());
            }
        };
        if self.apply(next, settings, agent, "changed file").await? {
            agent.cluster.refresh_seeds().await?;
        }
        Ok(())
    }

    /// Marks the cookie in each `--accept-cookie-file` added by a reload as explicitly configured.
    /// Like the cookies given at startup, it is then accepted even if it is weak.
    pub(crate) fn mark_new_files_explicit(&mut self, old: &Settings, new: &Settings) {
        for path in &new.args.accept_cookie_file {
            if !old.args.accept_cookie_file.contains(path)
                && let Ok(found) = from_file(path)
            {
                self.state.mark_explicit(found.cookie);
            }
        }
    }

    /// Reads the configured cookies and returns the next state without applying it.
    pub(crate) async fn read(
        &mut self,
        settings: &Settings,
        agent: &AgentState,
    ) -> Result<CookieState, Stopped> {
        let is_in_use = seals_with(&agent.cluster, &self.state.primary.cookie).await?;
        let node_key = if is_in_use { NodeKey::FromFile } else { NodeKey::FromMember };
        // Hold the lock so that the node cannot save a rotated cookie while we read. Adopt any
        // cookie that the node has already saved, so that we do not mistake that write for an edit
        // by the operator.
        let file = agent.cookie_file.lock();
        if let Some(cookie) = &file.cookie {
            self.state.primary.cookie = cookie.clone();
        }
        let accept_files = settings.args.accept_cookie_file.iter();
        let accepted = accept_files.map(|path| from_file(path)).collect();
        Ok(self.state.after(Reading { primary: settings.cookie.find(), accepted, node_key }))
    }

    /// Applies the cookies in `next` to the node. Returns whether the primary cookie or any
    /// `--accept-cookie-file` cookie changed. `cause` prefixes the log message.
    pub(crate) async fn apply(
        &mut self,
        mut next: CookieState,
        settings: &Settings,
        agent: &AgentState,
        cause: &str,
    ) -> Result<bool, chisme::Error> {
        let keys = agent.cluster.keyring();
        let others = next.others().map(|found| found.cookie.clone()).collect();
        // Compare with the file's previous cookie rather than the node's current key. Otherwise an
        // agent that could not save a rotated cookie would revert to the old cookie.
        if next.primary.cookie == self.state.primary.cookie {
            keys.set_accepted(others).await?;
        } else {
            keys.set_cookie(next.primary.cookie.clone(), others).await?;
            if seals_with(&agent.cluster, &next.primary.cookie).await? {
                agent.cookie_file.lock().cookie = Some(next.primary.cookie.clone());
                self.replaced.note_switch(&agent.cluster).await?;
            } else {
                next = next.refused(self.state.primary.clone());
            }
        }
        let mut configured = Vec::new();
        for found in next.others() {
            configured.push(keys.id_of(found.cookie.clone()).await);
        }
        self.replaced.set_configured(configured, &agent.cluster);
        agent.cookie_file.lock().locate(&settings.cookie);
        self.dir_changes.send_replace(());

        let before = agent.origins.lock().keys.clone();
        let origins = Origins::of(settings, &next, &agent.cluster, &before).await;
        *agent.origins.lock() = origins;
        agent.cookie_problems.lock().clone_from(&next.problems);

        let has_changed =
            next.primary != self.state.primary || next.accepted != self.state.accepted;
        if has_changed {
            next.log_origins();
            tracing::info!("{cause}: reloaded the cookies ({})", next.primary.origin);
        }
        self.log_changes(&next, &agent.cluster).await;
        if next.pending != self.state.pending {
            self.pending_since = Instant::now();
            agent.cookie_laggards.lock().lacking_new.clear();
        }
        self.state = next;
        Ok(has_changed)
    }

    /// Logs new problems, and any pending cookie that was added or withdrawn.
    async fn log_changes(&self, next: &CookieState, cluster: &Cluster) {
        for problem in &next.problems {
            if !self.state.problems.contains(problem) {
                tracing::error!("{problem}");
            }
        }
        if next.pending == self.state.pending {
            return;
        }
        if let Some(old) = &self.state.pending
            && old.cookie != next.primary.cookie
        {
            let key = cluster.keyring().id_of(old.cookie.clone()).await;
            tracing::warn!("key {key} has not become the primary key, and is withdrawn");
        }
        let Some(new) = &next.pending else { return };
        let key = cluster.keyring().id_of(new.cookie.clone()).await;
        tracing::info!(
            "the cookie file has changed: key {key} is accepted, and becomes the primary key once all members accept it"
        );
        for warning in new.warnings() {
            tracing::warn!("{warning}");
        }
    }

    /// Waits until the pending cookie can be promoted to primary. Never completes if no cookie is
    /// pending.
    async fn members_ready(&self, agent: &AgentState) {
        match &self.state.pending {
            Some(pending) => {
                until_accepted(agent, &pending.cookie, self.pending_since + SWITCH_TIMEOUT).await;
            }
            None => std::future::pending().await,
        }
    }
}

async fn seals_with(cluster: &Cluster, cookie: &Cookie) -> Result<bool, Stopped> {
    let key = cluster.keyring().id_of(cookie.clone()).await;
    Ok(cluster.status().await?.keys.iter().any(|known| known.seals && known.id == key))
}

/// Waits until all live members accept `cookie`, the cookie is revoked on this node, or the
/// deadline passes. Meanwhile, the status names the members that lack it.
async fn until_accepted(agent: &AgentState, cookie: &Cookie, deadline: Instant) {
    let cluster = &agent.cluster;
    let key = cluster.keyring().id_of(cookie.clone()).await;
    loop {
        let members = cluster.unchecked_keyring().list().await.unwrap_or_default();
        let own = members.iter().find(|member| member.name == *cluster.name());
        if own.is_some_and(|own| !accepts(own, key)) {
            return;
        }
        let mut lacking = Vec::new();
        for member in members.iter().filter(|member| !accepts(member, key)) {
            lacking.push(member.name.to_string());
        }
        let is_late = Instant::now() >= deadline;
        if lacking.is_empty() && (is_late || !members.is_empty()) {
            return;
        }
        if is_late {
            return tracing::warn!(
                "these members still do not accept key {key}, and will lose contact until they get the new cookie: {}",
                names(&lacking)
            );
        }
        agent.cookie_laggards.lock().lacking_new = lacking;
        sleep(poll_interval(members.len())).await;
    }
}

fn accepts(member: &MemberKeys, key: KeyId) -> bool {
    member.report.as_ref().is_some_and(|report| report.keys.contains(&key))
}

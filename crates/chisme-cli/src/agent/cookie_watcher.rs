//! Reads the cookie files when they change, and applies the resulting `CookieState` to the node.

use std::time::Duration;

use chisme::keys::{KeyId, MemberKeys};
use chisme::{Cluster, Cookie, Stopped};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::cookies::file_versions::{FileVersions, until_written};
use super::cookies::state::{CookieState, NodeKey, Reading};
use super::state::{AgentState, Origins};
use crate::config::cookie::generate::weakness;
use crate::config::cookie::read::from_file;
use crate::config::settings::Settings;

/// After this time the agent seals with a new cookie even though some members lack it.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(180);

/// How often the members are asked for their keys. Each agent asks at most 20 members a second.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(50);

/// How often the files are checked while a cookie could be withdrawn. Some changes cause no event,
/// such as that of a file that is mounted into a container.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often a file with a problem is read again although it has not changed.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Why the cookies of the node may have to change.
pub(crate) enum CookieEvent {
    FilesChanged,
    /// All members accept the pending cookie, or the time to wait for them is over.
    MembersReady,
}

/// Keeps the cookies of the node in line with the cookie files.
pub(crate) struct CookieWatcher {
    state: CookieState,
    /// The versions of the files that were read last, and when that was.
    versions: FileVersions,
    read_at: Instant,
    /// When the pending cookie was first read.
    pending_since: Instant,
    /// Signals that a cookie file may have changed. It also makes the agent check its description
    /// in the runtime directory, which names the cookie file.
    dir_changes: watch::Sender<()>,
}

impl CookieWatcher {
    /// Returns a watcher for a node that has started with `state`, read from files with `versions`.
    pub(crate) fn new(
        state: CookieState,
        versions: FileVersions,
        dir_changes: watch::Sender<()>,
    ) -> Self {
        let now = Instant::now();
        Self { state, versions, read_at: now, pending_since: now, dir_changes }
    }

    /// Waits for the next event. Cancel safe.
    pub(crate) async fn next_event(&self, settings: &Settings, cluster: &Cluster) -> CookieEvent {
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
            () = self.members_ready(cluster) => {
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

    /// Without `--cookie-file`, even the list of files depends on which default file exists.
    fn have_files_changed(&self, settings: &Settings) -> bool {
        FileVersions::of(&settings.cookie_files()) != self.versions
    }

    /// Applies the result of [`next_event`](Self::next_event).
    pub(crate) async fn handle(
        &mut self,
        event: CookieEvent,
        settings: &Settings,
        agent: &AgentState,
    ) -> Result<(), Stopped> {
        let next = match event {
            CookieEvent::FilesChanged => {
                // Before the files are read, so that no change is missed.
                self.versions = FileVersions::of(&settings.cookie_files());
                self.read_at = Instant::now();
                self.read(settings, agent).await?
            }
            CookieEvent::MembersReady => self.state.clone().switched(),
        };
        if self.apply(next, settings, agent, "changed file").await? {
            agent.cluster.refresh_seeds().await?;
        }
        Ok(())
    }

    /// Lets the accept files that a reload has added have weak cookies, as they could at the start.
    pub(crate) fn choose_new_files(&mut self, old: &Settings, new: &Settings) {
        for path in &new.args.accept_cookie_file {
            if !old.args.accept_cookie_file.contains(path)
                && let Ok(found) = from_file(path)
            {
                self.state.choose(found.cookie);
            }
        }
    }

    /// Reads the cookies that `settings` name, and returns the state that follows from them.
    pub(crate) async fn read(
        &mut self,
        settings: &Settings,
        agent: &AgentState,
    ) -> Result<CookieState, Stopped> {
        let is_in_use = seals_with(&agent.cluster, &self.state.primary.cookie).await?;
        let node_key = if is_in_use { NodeKey::FromFile } else { NodeKey::FromMember };
        // The lock keeps the node from saving a member's cookie meanwhile. One that it has saved
        // already is no change of the file.
        let file = agent.cookie_file.lock();
        if let Some(cookie) = &file.cookie {
            self.state.primary.cookie = cookie.clone();
        }
        let accept_files = settings.args.accept_cookie_file.iter();
        let accepted = accept_files.map(|path| from_file(path)).collect();
        Ok(self.state.after(Reading { primary: settings.cookie.find(), accepted, node_key }))
    }

    /// Makes the node use the cookies of `next`. Returns whether the primary cookie or those of
    /// `--accept-cookie-file` have changed. `cause` is for the log.
    pub(crate) async fn apply(
        &mut self,
        mut next: CookieState,
        settings: &Settings,
        agent: &AgentState,
        cause: &str,
    ) -> Result<bool, Stopped> {
        let keys = agent.cluster.keys();
        let others = next.others().map(|found| found.cookie.clone()).collect();
        // The file is compared with what it contained last, not with the node's key: an agent that
        // cannot save a member's cookie must not return to its old one.
        if next.primary.cookie == self.state.primary.cookie {
            keys.set_accepted(others).await?;
        } else {
            keys.set_cookie(next.primary.cookie.clone(), others).await?;
            if seals_with(&agent.cluster, &next.primary.cookie).await? {
                agent.cookie_file.lock().cookie = Some(next.primary.cookie.clone());
            } else {
                next = next.refused(self.state.primary.clone());
            }
        }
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
        }
        self.state = next;
        Ok(has_changed)
    }

    /// Logs new problems, and the start or the withdrawal of a pending cookie.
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
            let key = cluster.keys().id_of(old.cookie.clone()).await;
            tracing::warn!("key {key} has not become the primary key, and is withdrawn");
        }
        let Some(new) = &next.pending else { return };
        let key = cluster.keys().id_of(new.cookie.clone()).await;
        tracing::info!(
            "the cookie file has changed: key {key} is accepted, and becomes the primary key once all members accept it"
        );
        if let Some(warning) = weakness(new) {
            tracing::warn!("{warning}");
        }
    }

    /// Waits until the pending cookie can become the primary cookie. Without one, it waits for
    /// ever.
    async fn members_ready(&self, cluster: &Cluster) {
        match &self.state.pending {
            Some(pending) => {
                until_accepted(cluster, &pending.cookie, self.pending_since + SWITCH_TIMEOUT).await;
            }
            None => std::future::pending().await,
        }
    }
}

async fn seals_with(cluster: &Cluster, cookie: &Cookie) -> Result<bool, Stopped> {
    let key = cluster.keys().id_of(cookie.clone()).await;
    Ok(cluster.status().await?.keys.iter().any(|known| known.seals && known.id == key))
}

/// Waits until all members that are up accept a cookie, until a member revokes it here, or until
/// the deadline.
async fn until_accepted(cluster: &Cluster, cookie: &Cookie, deadline: Instant) {
    let key = cluster.keys().id_of(cookie.clone()).await;
    loop {
        let members = cluster.keys().list().await.unwrap_or_default();
        let own = members.iter().find(|member| member.name == *cluster.name());
        if own.is_some_and(|own| !accepts(own, key)) {
            return;
        }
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

//! Handles SIGHUP: reads the settings again and applies the changes to the running node.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use chisme::{Cluster, ClusterName, Cookie, Encryption, Record, RecordEdit};
use chisme_terminal::{UsageError, system};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::state::{AgentState, Origins};
use crate::config::cookie::sources::{self, Found};
use crate::config::settings::Settings;
use crate::process::home_dir::tilde;
use crate::runtime_dir::directory::RuntimeDir;

/// If a file has not changed for this time, nobody is writing it any more.
const WRITTEN_AFTER: Duration = Duration::from_millis(300);

/// How often the age of a file is checked. One that changes for longer is read as it is: a reload is refused if it is
/// incomplete.
const MAX_AGE_CHECKS: usize = 10;

/// The cookies of an agent.
#[derive(Clone, Debug)]
pub(crate) struct Cookies {
    /// The cookie that seals and opens datagrams.
    pub(crate) primary: Found,
    /// The cookies that only open datagrams.
    pub(crate) accepted: Vec<Found>,
    /// Where a new cookie is saved. All copies of this share it.
    pub(crate) file: Arc<Mutex<CookieFile>>,
}

/// The file for a new cookie.
#[derive(Debug, Default)]
pub(crate) struct CookieFile {
    /// Its path, if the agent can write it.
    pub(crate) path: Option<PathBuf>,
    /// The file from which the cookie comes, even if the agent cannot write it.
    pub(crate) used: Option<PathBuf>,
    /// The cookie that the agent has saved there since it last read the file.
    saved: Option<Cookie>,
    /// The runtime directory that the user has named.
    runtime_dir: Option<PathBuf>,
    cluster: ClusterName,
}

impl CookieFile {
    fn of(settings: &Settings) -> Self {
        Self {
            path: settings.cookie.writable_file(),
            used: settings.cookie.used_file(),
            saved: None,
            runtime_dir: settings.args.runtime_dir.clone(),
            cluster: settings.args.cluster.clone(),
        }
    }

    /// Returns why the file must stay as it is, if it must: another cluster would lose its cookie.
    pub(crate) fn other_use(&self) -> Option<String> {
        let path = self.path.as_ref()?;
        // Other agents may use the default directory.
        for dir in [self.runtime_dir.as_deref(), None] {
            let Ok(dir) = RuntimeDir::find(dir) else { continue };
            if let Some(other) = dir.other_user_of(path, self.cluster.as_str()) {
                return Some(format!(
                    "{} is also the cookie of {} in the cluster {}",
                    tilde(path),
                    other.name,
                    other.cluster
                ));
            }
        }
        None
    }

    /// Replaces the cookie in the file.
    ///
    /// # Errors
    /// Why the file still has the old one.
    pub(crate) fn save(&mut self, cookie: &Cookie) -> Result<(), String> {
        if let Some(why) = self.other_use() {
            return Err(why);
        }
        let path = self.path.as_ref().ok_or("this agent has no file for it")?;
        sources::replace(path, cookie)
            .map_err(|error| format!("{}: {}", path.display(), system(&error)))?;
        self.saved = Some(cookie.clone());
        Ok(())
    }
}

impl Cookies {
    /// Reads the cookies from the places that `settings` names.
    pub(crate) fn read(settings: &Settings) -> Result<Self, UsageError> {
        let primary = settings.cookie.find()?;
        let mut accepted = Vec::new();
        for path in &settings.args.accept_cookie_file {
            accepted.push(sources::from_file(path)?);
        }
        let file = CookieFile::of(settings);
        Ok(Self { primary, accepted, file: Arc::new(Mutex::new(file)) })
    }

    /// Returns a warning for each weak cookie. An accepted cookie lets a node in just as the primary one does.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let all = [&self.primary].into_iter().chain(&self.accepted);
        all.filter_map(sources::weakness).collect()
    }

    /// Logs where the cookies came from, and which of them are weak.
    pub(crate) fn log_origins(&self) {
        tracing::info!("using the cookie from {}", self.primary.origin);
        for found in &self.accepted {
            tracing::info!("also accepting the cookie from {}", found.origin);
        }
        for warning in self.warnings() {
            tracing::warn!("{warning}");
        }
    }
}

/// Compares the settings in use with the new ones.
pub(crate) struct Reloader {
    settings: Settings,
    cookies: Cookies,
    /// Makes the agent check its description in the runtime directory, which names the cookie file.
    dir_changes: watch::Sender<()>,
}

impl Reloader {
    /// Returns a reloader. `settings` and `cookies` are those in use.
    pub(crate) const fn new(
        settings: Settings,
        cookies: Cookies,
        dir_changes: watch::Sender<()>,
    ) -> Self {
        Self { settings, cookies, dir_changes }
    }

    /// Applies the settings of [`RELOADED`](crate::config::flags::RELOADED), and the tags and services of the file. If anything is
    /// invalid, nothing changes and the error is logged.
    pub(crate) async fn reload(&mut self, state: &AgentState) {
        for path in self.settings.files() {
            until_written(&path).await;
        }
        if let Err(problem) = self.try_reload(state).await {
            tracing::error!("SIGHUP: nothing is changed: {problem:#}");
        }
    }

    async fn try_reload(&mut self, state: &AgentState) -> anyhow::Result<()> {
        let settings = Settings::load(&self.settings.sources.words)?;
        if let Some(lost) = settings.sources.file.lost_since(&self.settings.sources.file) {
            bail!(
                "the configuration file has lost {lost}: complete it, or restart the agent if this is on purpose"
            );
        }
        // Compare the file with what it contained last, not with the key in use: an agent that cannot save cookies must not
        // return to its old one when other settings change. This comes before reading, because a member may change the
        // cookie at any time.
        let saved = self.cookies.file.lock().saved.take();
        if let Some(saved) = saved {
            self.cookies.primary.cookie = saved;
        }
        let cookies = Cookies::read(&settings)?;

        let cluster = &state.cluster;
        // The record comes first, because the node rejects tags and services that are too large.
        let has_new_record = self.apply_record(&settings, state).await?;
        let has_new_cookies = self.apply_cookies(&cookies, cluster).await?;
        let has_new_encryption = settings.args.encrypt != self.settings.args.encrypt;
        if has_new_encryption {
            cluster.set_encryption(settings.args.encrypt).await?;
            let now = match settings.args.encrypt {
                Encryption::Off => "datagrams are no longer encrypted",
                Encryption::On => "datagrams are encrypted, and plain ones are accepted",
                Encryption::Required => "datagrams are encrypted, and plain ones are dropped",
            };
            tracing::info!("SIGHUP: {now}");
        }
        let has_new_seeds = settings.seeds != self.settings.seeds;
        if has_new_seeds {
            cluster.set_seeds(&settings.seeds).await?;
            tracing::info!("SIGHUP: the seeds are now {:?}", settings.seeds);
        }
        if !(has_new_record || has_new_cookies || has_new_encryption || has_new_seeds) {
            tracing::info!(
                "SIGHUP: neither cookie nor encryption, seeds, tags or services have changed"
            );
        }
        for key in self.settings.restart_needed(&settings) {
            tracing::warn!("SIGHUP: `{key}` has changed, too: restart the agent to use it");
        }
        cluster.refresh_seeds().await?;

        let before = state.origins.lock().keys.clone();
        let origins = Origins::of(&settings, &cookies, cluster, &before).await;
        *state.origins.lock() = origins;
        state.services.set_file(&settings).await;
        self.settings = settings;
        // The node saves its cookies by this copy.
        let file = Arc::clone(&self.cookies.file);
        *file.lock() = CookieFile::of(&self.settings);
        self.cookies = Cookies { file, ..cookies };
        self.dir_changes.send_replace(());
        Ok(())
    }

    /// Applies the tags and services of the configuration file. Returns whether any have changed.
    async fn apply_record(&self, settings: &Settings, state: &AgentState) -> anyhow::Result<bool> {
        let cluster = &state.cluster;
        let mut edits = edits(&self.settings.record, &settings.record, &cluster.record());
        // A service that has got a check stays registered.
        edits.retain(|edit| match edit {
            RecordEdit::Deregister(name) => !settings.checked.contains_key(name),
            _ => true,
        });
        let mut has_changed = !edits.is_empty();
        if has_changed {
            cluster.edit_record(RecordEdit::All(edits)).await?;
        }
        let services = added_or_changed(&self.settings.record.services, &settings.record.services);
        for (name, _) in services {
            // The lease of a program must not end a service of the file.
            state.services.release(&name).await;
        }
        has_changed |= self.apply_checked_services(settings, state).await;
        if has_changed {
            tracing::info!("SIGHUP: the tags and services of the file are read anew");
        }
        Ok(has_changed)
    }

    /// Applies the cookies. Returns whether they differ from those that the agent has read last.
    async fn apply_cookies(&self, cookies: &Cookies, cluster: &Cluster) -> anyhow::Result<bool> {
        let has_new_primary = cookies.primary != self.cookies.primary;
        if !has_new_primary && cookies.accepted == self.cookies.accepted {
            return Ok(false);
        }
        if !has_new_primary && self.is_replaced(cluster).await {
            tracing::warn!(
                "SIGHUP: the accepted cookies stay as they are: a member has changed the cookie, and the {} still has the old one; put the new one there first",
                cookies.primary.origin
            );
            return Ok(true);
        }
        // The node still accepts the previous cookie, because other nodes get the new one later.
        let accepted = cookies.accepted.iter().map(|found| found.cookie.clone()).collect();
        cluster.set_cookie(cookies.primary.cookie.clone(), accepted).await?;
        cookies.log_origins();
        tracing::info!("SIGHUP: the cookies are read anew ({})", cookies.primary.origin);
        Ok(true)
    }

    /// Returns whether the node uses another cookie than the one that this agent has read: a member has changed it, and
    /// this agent could not save it.
    async fn is_replaced(&self, cluster: &Cluster) -> bool {
        let read = cluster.key_id(self.cookies.primary.cookie.clone()).await;
        let Ok(status) = cluster.status().await else { return false };
        status.keys.iter().any(|key| key.seals && key.id != read)
    }

    /// Registers the services of the file that have a health check, and ends those that are gone. Returns whether any
    /// has changed.
    async fn apply_checked_services(&self, settings: &Settings, state: &AgentState) -> bool {
        let mut has_changed = false;
        for name in missing(&self.settings.checked, &settings.checked) {
            has_changed = true;
            if settings.record.services.contains_key(&name) {
                state.services.release(&name).await;
            } else {
                // It may have been deregistered at run time.
                let _ = state.services.deregister(&name, None).await;
            }
        }
        for (name, offer) in added_or_changed(&self.settings.checked, &settings.checked) {
            has_changed = true;
            if let Err(problem) = state.services.register_from_file(&name, offer).await {
                tracing::error!(
                    "SIGHUP: the service {name} of the file is not registered: {problem}"
                );
            }
        }
        has_changed
    }
}

/// Waits until a file has not changed for a moment.
async fn until_written(path: &Path) {
    for _ in 0..MAX_AGE_CHECKS {
        let Ok(modified) = fs::metadata(path).and_then(|metadata| metadata.modified()) else {
            return;
        };
        // A time in the future is no reason to wait.
        let Ok(age) = modified.elapsed() else { return };
        let Some(rest) = WRITTEN_AFTER.checked_sub(age) else { return };
        tokio::time::sleep(rest).await;
    }
}

/// Returns the edits for a file that contained `was` and now contains `is`. Tags and services that
/// were set at run time under other names are in neither, so they stay. A service that was removed
/// at run time is missing in `present` and is not removed again.
pub(crate) fn edits(was: &Record, is: &Record, present: &Record) -> Vec<RecordEdit> {
    let mut edits = Vec::new();
    let gone = missing(&was.tags, &is.tags);
    if !gone.is_empty() {
        edits.push(RecordEdit::RemoveTags(gone));
    }
    for name in missing(&was.services, &is.services) {
        if present.services.contains_key(&name) {
            edits.push(RecordEdit::Deregister(name));
        }
    }
    let tags = added_or_changed(&was.tags, &is.tags);
    if !tags.is_empty() {
        edits.push(RecordEdit::MergeTags(tags));
    }
    for (name, mut service) in added_or_changed(&was.services, &is.services) {
        // A status that was set at run time stays, unless the status in the file has changed.
        if let (Some(before), Some(now)) = (was.services.get(&name), present.services.get(&name))
            && before.status == service.status
        {
            service.status = now.status;
        }
        edits.push(RecordEdit::Put(service));
    }
    edits
}

/// Returns the keys that are only in `was`.
pub(crate) fn missing<V>(was: &BTreeMap<String, V>, is: &BTreeMap<String, V>) -> Vec<String> {
    was.keys().filter(|key| !is.contains_key(*key)).cloned().collect()
}

/// Returns the entries of `is` that are not the same in `was`.
pub(crate) fn added_or_changed<V: Clone + PartialEq>(
    was: &BTreeMap<String, V>,
    is: &BTreeMap<String, V>,
) -> BTreeMap<String, V> {
    let mut entries = is.clone();
    entries.retain(|key, value| was.get(key) != Some(value));
    entries
}

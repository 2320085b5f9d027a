//! Configuration reload: applies the reloadable settings on SIGHUP, and the cookies when their files change.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use chisme::{Cluster, Encryption};
use tokio::sync::watch;

use super::cookie_change::{FileVersions, accept_and_wait};
use super::registry::restore::configuration;
use super::state::{AgentState, Origins};
use crate::config::cookie::in_use::Cookies;
use crate::config::cookie::save::CookieFile;
use crate::config::settings::Settings;

/// If a file has not changed for this time, nobody is writing it any more.
const FILE_SETTLE_TIME: Duration = Duration::from_millis(300);

/// How often the age of a file is checked. One that changes for longer is read as it is: a reload is refused if it is
/// incomplete.
const MAX_AGE_CHECKS: usize = 10;

/// Compares the settings in use with the new ones.
pub(crate) struct Reloader {
    settings: Settings,
    cookies: Cookies,
    /// The versions of the cookie files that were read last.
    cookie_versions: FileVersions,
    /// Signals that a cookie file may have changed. It also makes the agent check its description in the runtime directory,
    /// which names the cookie file.
    dir_changes: watch::Sender<()>,
}

impl Reloader {
    /// Returns a reloader. `settings` and `cookies` are those in use.
    pub(crate) const fn new(
        settings: Settings,
        cookies: Cookies,
        cookie_versions: FileVersions,
        dir_changes: watch::Sender<()>,
    ) -> Self {
        Self { settings, cookies, cookie_versions, dir_changes }
    }

    /// Waits until the cookie files have other cookies, and the members are ready for them. Cancel safe.
    pub(crate) async fn changed_cookies(&mut self, cluster: &Cluster) -> Cookies {
        let mut changes = self.dir_changes.subscribe();
        let files = self.settings.cookie_files();
        loop {
            let versions = FileVersions::of(&files);
            if versions == self.cookie_versions {
                // The sender is in `self`.
                _ = changes.changed().await;
                continue;
            }
            for path in &files {
                until_written(path).await;
            }
            self.adopt_saved_cookie();
            let read = Cookies::read(&self.settings.cookie, &self.settings.args);
            if let Ok(cookies) = &read
                && cookies.primary != self.cookies.primary
            {
                accept_and_wait(cluster, &cookies.primary.cookie).await;
            }
            self.cookie_versions = versions;
            match read {
                // The files have changed again meanwhile.
                _ if self.cookie_versions != FileVersions::of(&files) => {}
                Ok(cookies) => return cookies,
                Err(problem) => tracing::error!("keeping the current cookie: {problem}"),
            }
        }
    }

    /// Applies the result of [`changed_cookies`](Self::changed_cookies).
    pub(crate) async fn use_cookies(&mut self, cookies: Cookies, state: &AgentState) {
        // This fails only if the node has stopped.
        if let Ok(true) = self.apply_cookies(&cookies, &state.cluster, "changed file").await {
            _ = state.cluster.refresh_seeds().await;
            self.keep_cookies(cookies, state).await;
        }
    }

    /// The cookie file is compared with what it contained last, not with the key in use: an agent that cannot save cookies must
    /// not return to its old one when other settings change. Call this before reading, because a member may change the cookie at
    /// any time.
    fn adopt_saved_cookie(&mut self) {
        let saved = self.cookies.file.lock().saved.take();
        if let Some(saved) = saved {
            self.cookies.primary.cookie = saved;
        }
    }

    /// Remembers the cookies that were read, and their origins.
    async fn keep_cookies(&mut self, cookies: Cookies, state: &AgentState) {
        let before = state.origins.lock().keys.clone();
        let origins = Origins::of(&self.settings, &cookies, &state.cluster, &before).await;
        *state.origins.lock() = origins;
        // The node saves its cookies by this copy.
        let file = Arc::clone(&self.cookies.file);
        *file.lock() = CookieFile::of(&self.settings.cookie, &self.settings.args);
        self.cookies = Cookies { file, ..cookies };
        self.dir_changes.send_replace(());
    }

    /// Applies the settings of [`RELOADABLE_SETTINGS`](crate::config::flags::RELOADABLE_SETTINGS), and the tags and services of the file. If anything is
    /// invalid, nothing changes and the error is logged.
    pub(crate) async fn reload(&mut self, state: &AgentState) {
        for path in self.settings.files() {
            until_written(&path).await;
        }
        if let Err(problem) = self.try_reload(state).await {
            tracing::error!("SIGHUP: reload failed, keeping the current settings: {problem:#}");
        }
    }

    async fn try_reload(&mut self, state: &AgentState) -> anyhow::Result<()> {
        let settings = Settings::load(&self.settings.sources.words)?;
        if let Some(lost) = settings.sources.file.lost_since(&self.settings.sources.file) {
            bail!(
                "the configuration file no longer has {lost}: fix the file, or restart the agent if this is intended"
            );
        }
        self.adopt_saved_cookie();
        let cookies = Cookies::read(&settings.cookie, &settings.args)?;

        let cluster = &state.cluster;
        // The record comes first, because the node rejects tags and services that are too large.
        // A restart would apply the file again, so the reload need not wait for the disk.
        state.registry.submit(configuration(&settings)?).await?;
        let has_new_record = settings.services != self.settings.services
            || settings.sources.file.tags != self.settings.sources.file.tags;
        if has_new_record {
            tracing::info!("SIGHUP: reloaded the tags and services from the configuration file");
        }
        let has_new_cookies = self.apply_cookies(&cookies, cluster, "SIGHUP").await?;
        let has_new_encryption = settings.args.encrypt != self.settings.args.encrypt;
        if has_new_encryption {
            cluster.keys().set_encryption(settings.args.encrypt).await?;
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
            tracing::info!("SIGHUP: no changes to the cookie, encryption, seeds, tags or services");
        }
        for key in self.settings.restart_needed(&settings) {
            tracing::warn!(
                "SIGHUP: `{key}` has changed, but cannot be reloaded: restart the agent to apply it"
            );
        }
        cluster.refresh_seeds().await?;

        self.settings = settings;
        self.keep_cookies(cookies, state).await;
        Ok(())
    }

    /// Applies the cookies. Returns whether they differ from those that the agent has read last. `cause` is for the log.
    async fn apply_cookies(
        &self,
        cookies: &Cookies,
        cluster: &Cluster,
        cause: &str,
    ) -> anyhow::Result<bool> {
        let has_new_primary = cookies.primary != self.cookies.primary;
        if !has_new_primary && cookies.accepted == self.cookies.accepted {
            return Ok(false);
        }
        if !has_new_primary && self.is_replaced(cluster).await {
            tracing::warn!(
                "{cause}: keeping the accepted cookies: a member has changed the cookie, and the {} still has the old one; put the new one there first",
                cookies.primary.origin
            );
            return Ok(true);
        }
        // The node still accepts the previous cookie, because other nodes get the new one later.
        let accepted = cookies.accepted.iter().map(|found| found.cookie.clone()).collect();
        cluster.keys().set_cookie(cookies.primary.cookie.clone(), accepted).await?;
        cookies.log_origins();
        tracing::info!("{cause}: reloaded the cookies ({})", cookies.primary.origin);
        Ok(true)
    }

    /// Returns whether the node uses another cookie than the one that this agent has read: a member has changed it, and
    /// this agent could not save it.
    async fn is_replaced(&self, cluster: &Cluster) -> bool {
        let read = cluster.keys().id_of(self.cookies.primary.cookie.clone()).await;
        let Ok(status) = cluster.status().await else { return false };
        status.keys.iter().any(|key| key.seals && key.id != read)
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
        let Some(rest) = FILE_SETTLE_TIME.checked_sub(age) else { return };
        tokio::time::sleep(rest).await;
    }
}

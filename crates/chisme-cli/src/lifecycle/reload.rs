//! Configuration reload: applies the reloadable settings on `chisme reload` or SIGHUP, and the
//! cookies when their files change.

use anyhow::bail;

use super::configuration::Configuration;
use crate::agent::AgentState;
use crate::agent::cookies::file_versions::until_written;
use crate::agent::cookies::watcher::{CookieEvent, CookieWatcher};
use crate::agent::reload::Outcome;
use crate::agent::seeds::sources::SeedSources;
use crate::api::reload::Reloaded;
use crate::config::seed_setting;
use crate::config::settings::{Settings, StartupValues};

/// Holds the current settings and applies the differences on reload.
pub(super) struct Reloader {
    settings: Settings,
    at_startup: StartupValues,
    cookies: CookieWatcher,
    seeds: SeedSources,
}

impl Reloader {
    pub(super) fn new(settings: Settings, cookies: CookieWatcher, seeds: SeedSources) -> Self {
        Self { at_startup: settings.startup_values(), settings, cookies, seeds }
    }

    /// Waits for an event that may require changing the node's cookies. Cancel safe.
    pub(super) async fn next_cookie_event(&self, state: &AgentState) -> CookieEvent {
        self.cookies.next_event(&self.settings, state).await
    }

    /// Applies the result of [`next_cookie_event`](Self::next_cookie_event).
    pub(super) async fn handle_cookie_event(&mut self, event: CookieEvent, state: &AgentState) {
        // Ignore the error, which only occurs if the node has stopped.
        _ = self.cookies.handle(event, &self.settings, state).await;
    }

    /// Reloads the [`RELOADABLE_SETTINGS`](crate::config::flags::RELOADABLE_SETTINGS) and the
    /// configured tags and services. If anything is invalid, logs the error and changes nothing.
    pub(super) async fn reload(&mut self, state: &AgentState) -> Outcome {
        for path in self.settings.files() {
            until_written(&path).await;
        }
        let outcome = self.try_reload(state).await.map_err(|error| format!("{error:#}"));
        match &outcome {
            Ok(reloaded) => {
                for warning in reloaded.describe_restarts().iter().chain(&reloaded.warnings) {
                    tracing::warn!("reload: {warning}");
                }
            }
            Err(error) => tracing::error!("reload failed, keeping the current settings: {error}"),
        }
        state.reload.record(outcome.clone());
        outcome
    }

    async fn try_reload(&mut self, state: &AgentState) -> anyhow::Result<Reloaded> {
        let mut settings = Settings::load(&self.settings.sources.argv)?;
        settings.sources.config.keep_definitions_of(&self.settings.sources.config);
        if let Some(lost) = settings.sources.config.lost_since(&self.settings.sources.config) {
            bail!(
                "{lost}, so it may be incomplete: fix the file, or restart the agent if this is intended"
            );
        }
        let Configuration { change, mut warnings } = Configuration::of(&settings)?;
        self.cookies.mark_new_files_explicit(&self.settings, &settings);
        // An explicit reload switches to a new cookie without waiting for all members to accept it.
        let cookies = self.cookies.read(&settings, state).await?.switched();
        if let Some(problem) = cookies.problems.first() {
            bail!("{problem}");
        }

        let cluster = &state.cluster;
        // Apply the tags and services first, so that the reload changes nothing if they are
        // rejected as too large. There is no need to wait until they are saved, since a restart
        // applies the configuration file again.
        state.registry.submit(change).await?;
        let has_new_record = settings.services != self.settings.services
            || settings.tags != self.settings.tags
            || settings.sources.config.json_files != self.settings.sources.config.json_files;
        if has_new_record {
            tracing::info!("reload: reloaded the tags and services from the configuration file");
        }
        let has_new_cookies = self.cookies.apply(cookies, &settings, state, "reload").await?;
        let has_new_seeds = settings.seeds != self.settings.seeds;
        if has_new_seeds {
            if let Some(peers) = &state.saved_peers {
                peers.apply(&settings).await;
            }
            let names = seed_setting::names(&settings.seeds);
            let sources = self.seeds.replace(&settings.seeds);
            cluster.set_seeds(&names, sources).await?;
            let shown: Vec<String> = settings.seeds.iter().map(ToString::to_string).collect();
            tracing::info!("reload: the seeds are now {shown:?}");
        }
        if !(has_new_record || has_new_cookies || has_new_seeds) {
            tracing::info!("reload: no changes to the cookie, seeds, tags or services");
        }
        cluster.refresh_seeds().await?;

        let restart_needed = settings.restart_needed(&self.at_startup);
        let desired = state.registry.state();
        for id in desired.deregistered_from_file() {
            warnings.push(format!(
                "the service {id} stays deregistered: change its entry in the configuration, or register it again"
            ));
        }
        // Only now does the agent know whether the node has refused a cookie as revoked.
        warnings.extend(state.cookie_problems.lock().clone());
        state.reload.set_file_problems(settings.sources.config.problems());
        self.settings = settings;
        Ok(Reloaded { restart_needed, warnings })
    }
}

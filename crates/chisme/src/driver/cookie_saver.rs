//! Saves the cookie from a key rotation in the background.

use std::sync::Arc;

use chisme_proto::{Cookie, KeyId};
use tokio::task::JoinSet;
use tracing::Instrument;

use crate::platform::Platform;

/// A callback that saves a new cookie for the node's next start.
pub(crate) type SaveCookie = Arc<dyn Fn(Cookie) -> std::io::Result<()> + Send + Sync>;

pub(super) struct CookieSaver {
    save: Option<SaveCookie>,
    /// Only one task runs at a time, so that the newest cookie is written last.
    running: JoinSet<Option<KeyId>>,
    unsaved: Option<(KeyId, Cookie)>,
}

impl CookieSaver {
    pub(super) fn new(save: Option<SaveCookie>) -> Self {
        Self { save, running: JoinSet::new(), unsaved: None }
    }

    pub(super) const fn is_enabled(&self) -> bool {
        self.save.is_some()
    }

    pub(super) fn request(&mut self, key: KeyId, cookie: Cookie) {
        self.unsaved = Some((key, cookie));
    }

    /// Starts saving the newest cookie, unless a save is already in progress.
    pub(super) fn start_if_idle(&mut self, platform: &Arc<dyn Platform>) {
        if !self.running.is_empty() {
            return;
        }
        let Some((key, cookie)) = self.unsaved.take() else { return };
        let Some(save) = self.save.clone() else {
            tracing::warn!(
                "a member has changed the cookie, but Builder::save_cookie is not set: this process needs the new cookie to rejoin after a restart"
            );
            return;
        };
        let saved = platform.unblock(move || save(cookie));
        let saving = async move {
            let Err(error) = saved.await else { return Some(key) };
            tracing::error!(
                "a member has changed the cookie, and this node cannot save it: {error}"
            );
            None
        };
        self.running.spawn(saving.in_current_span());
    }

    /// Waits for the running save, whose result is the key id on success. Returns `None` if no save
    /// is running. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Option<KeyId>> {
        let saved = self.running.join_next().await?;
        Some(saved.unwrap_or_default())
    }
}

//! Serves the control socket and recreates it if it is deleted.
//!
//! A user's runtime directory, including the socket, is removed at logout and created again at the
//! next login.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::UnixListener;
use tokio::sync::watch;

use crate::config::cookie::save::CookieFile;
use crate::http::server::Server;
use crate::runtime_dir::claim::Claim;
use crate::runtime_dir::directory::RuntimeDir;
use crate::runtime_dir::node_file::NodeFile;
use crate::services::registry::handle::Registry;

/// The agent's control socket.
pub(super) struct ControlSocket {
    /// The `--runtime-dir` setting, if any.
    pub(super) runtime_dir: Option<PathBuf>,
    /// Signals that the directory or the cookie file may have changed.
    pub(super) changes: watch::Receiver<()>,
    pub(super) node: NodeFile,
    pub(super) claim: Claim,
    pub(super) registry: Registry,
    pub(super) cookie_file: Arc<Mutex<CookieFile>>,
}

impl ControlSocket {
    /// Serves `api` until `stop` becomes true, then removes the agent's socket and node file.
    pub(super) async fn serve(
        mut self,
        mut listener: UnixListener,
        api: Server,
        stop: watch::Receiver<bool>,
    ) {
        loop {
            let served = api.clone().serve(listener, stop.clone());
            listener = tokio::select! {
                () = served => return,
                new_listener = self.replaced() => new_listener,
            };
        }
    }

    /// Waits until the socket is deleted or the runtime directory moves, and returns a new
    /// listener.
    async fn replaced(&mut self) -> UnixListener {
        let mut logged_problem = String::new();
        loop {
            if self.changes.changed().await.is_err() {
                // The agent is shutting down, so let `serve` finish through its other branch.
                std::future::pending::<()>().await;
            }
            match self.replace_if_gone() {
                Ok(None) => {
                    logged_problem.clear();
                    self.describe();
                    self.registry.keep_saved_at(self.claim.store_path());
                }
                Ok(Some(listener)) => {
                    let path = self.claim.socket().display();
                    tracing::warn!(
                        "the control socket was deleted, or the runtime directory has changed: recreated it at {path}"
                    );
                    return listener;
                }
                Err(error) => {
                    let problem = format!("{error:#}");
                    if logged_problem != problem {
                        tracing::error!("commands cannot reach this agent: {problem}");
                        logged_problem = problem;
                    }
                }
            }
        }
    }

    /// Creates a new socket if the current socket is no longer in the runtime directory.
    fn replace_if_gone(&mut self) -> anyhow::Result<Option<UnixListener>> {
        let dir = RuntimeDir::open(self.runtime_dir.as_deref())?;
        if self.claim.is_in(&dir) {
            return Ok(None);
        }
        let listener = self.move_to(&dir)?;
        Ok(Some(listener))
    }

    /// Rewrites the node file if it is missing, or if the agent has switched cookie files.
    fn describe(&mut self) {
        let used = self.cookie_file.lock().used.clone();
        // The node file can go missing because some systems clean up old files in /tmp.
        if used != self.node.cookie_file || !self.claim.has_node_file() {
            self.node.cookie_file = used;
            if let Err(error) = self.claim.publish(self.node.clone()) {
                tracing::warn!("{error:#}");
            }
        }
    }

    fn move_to(&mut self, dir: &RuntimeDir) -> anyhow::Result<UnixListener> {
        let (claim, listener) = dir.claim(&self.node.name.parse()?)?;
        listener.set_nonblocking(true)?;
        claim.publish(self.node.clone())?;
        let listener = UnixListener::from_std(listener)?;
        self.registry.keep_saved_at(claim.store_path());
        let old = std::mem::replace(&mut self.claim, claim);
        if old.socket() == self.claim.socket() {
            // Both claims use the same paths, so dropping the old claim would delete the new files.
            std::mem::forget(old);
        }
        Ok(listener)
    }
}

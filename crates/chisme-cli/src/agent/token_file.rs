//! Re-reads `--http-token-file` for each request that needs a token, so edits apply immediately.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::config::tokens::Tokens;

/// How long to wait for the file to be read before refusing the request.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The file containing the tokens that authorize writes.
pub(crate) struct TokenFile {
    path: PathBuf,
    /// Held during a read so that a hanging disk blocks only one thread.
    reading: Arc<tokio::sync::Mutex<()>>,
    /// The problems found by the last read, kept to avoid logging them again.
    logged: Mutex<Vec<String>>,
}

impl TokenFile {
    /// Creates the handle and reads the file once so that problems are logged at startup.
    pub(crate) async fn open(path: PathBuf) -> Self {
        let file = Self { path, reading: Arc::default(), logged: Mutex::default() };
        file.read().await;
        file
    }

    /// Reads the current tokens and logs any new problems. Cancel safe.
    pub(crate) async fn read(&self) -> Tokens {
        let read = async {
            let reading = Arc::clone(&self.reading).lock_owned().await;
            let path = self.path.clone();
            let task = spawn_blocking(move || {
                let _reading = reading;
                Tokens::read(&path)
            });
            task.await
        };
        let tokens = match timeout(READ_TIMEOUT, read).await {
            Ok(Ok(tokens)) => tokens,
            _ => Tokens::unreadable(&self.path, "reading it takes too long"),
        };
        let mut logged = self.logged.lock();
        for problem in tokens.problems.iter().filter(|problem| !logged.contains(problem)) {
            tracing::warn!("{problem}");
        }
        logged.clone_from(&tokens.problems);
        tokens
    }
}

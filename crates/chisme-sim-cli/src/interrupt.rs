//! Ctrl-C handling: cancels the simulations and lets the command print the results so far.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;

/// The exit status after Ctrl-C.
pub(crate) const EXIT_INTERRUPTED: u8 = 130;

/// Returns a flag that is set on the first Ctrl-C, so that the caller can stop and print partial
/// results. A second Ctrl-C exits immediately.
pub(crate) fn stop_on_interrupt() -> anyhow::Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&stop);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new()
        .spawn(move || runtime.block_on(wait(&flag)))
        .context("cannot start a thread")?;
    Ok(stop)
}

async fn wait(stop: &AtomicBool) {
    if tokio::signal::ctrl_c().await.is_ok() {
        stop.store(true, Ordering::Relaxed);
        if tokio::signal::ctrl_c().await.is_ok() {
            std::process::exit(EXIT_INTERRUPTED.into());
        }
    }
}

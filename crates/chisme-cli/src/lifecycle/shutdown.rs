//! Handles signals until the node stops, then chooses the exit status.

use std::io;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chisme::{NodeName, StopReason};

use super::reload;
use crate::agent::AgentState;
use crate::agent::reload::ReloadRequests;
use crate::process::signals::{SignalRequest, Signals};
use crate::process::systemd;
use crate::services::desired::state::Departure;

/// The window within which repeated signals are treated as one. `timeout(1)` signals both the
/// process and its process group, so the agent receives the signal twice.
const REPEATED_SIGNAL_WINDOW: Duration = Duration::from_millis(100);

pub(super) fn exit_code(ended: Result<(), Ended>, name: &NodeName) -> anyhow::Result<ExitCode> {
    match ended {
        Ok(()) => {
            tracing::info!("{name} has left the cluster");
            Ok(ExitCode::SUCCESS)
        }
        Err(Ended::Forced(code)) => Ok(ExitCode::from(code)),
        Err(Ended::Moved(addr)) => anyhow::bail!(
            "the --bind address is gone, and the host now has {addr}: the agent has stopped so that it can restart on the new address"
        ),
        Err(Ended::Unknown(reason)) => anyhow::bail!("the node has stopped: {reason}"),
    }
}

/// Why the agent stopped without leaving gracefully.
pub(super) enum Ended {
    /// A second signal arrived. Contains the exit status.
    Forced(u8),
    /// The bound address disappeared. Contains the host's new address.
    Moved(SocketAddr),
    /// The node stopped unexpectedly.
    Unknown(StopReason),
}

/// Handles signals and reloads until the node stops.
pub(super) async fn until_stopped(
    state: &Arc<AgentState>,
    signals: &mut Signals,
    reloader: &mut reload::Reloader,
    mut reload_requests: ReloadRequests,
) -> Result<(), Ended> {
    let stopped = state.cluster.stopped();
    tokio::pin!(stopped);
    let mut leaving_since: Option<Instant> = None;
    loop {
        let request = tokio::select! {
            reason = &mut stopped => return match reason {
                StopReason::Left => Ok(()),
                reason => Err(Ended::Unknown(reason)),
            },
            request = signals.next() => request,
            Some(answer) = reload_requests.recv() => {
                _ = answer.send(reloader.reload(state).await);
                continue;
            }
            event = reloader.next_cookie_event(state) => {
                reloader.handle_cookie_event(event, state).await;
                continue;
            }
        };
        match (request, leaving_since) {
            (SignalRequest::Reload, _) => _ = reloader.reload(state).await,
            (SignalRequest::TerminalClosed, None) => {
                leaving_since = Some(Instant::now());
                leave(state, Departure::MayReturn, "the terminal was closed");
            }
            // Ignore a repeated hangup, since both the shell and the kernel send SIGHUP.
            (SignalRequest::TerminalClosed, Some(_)) => {}
            (SignalRequest::Leave { signal, .. }, None) => {
                leaving_since = Some(Instant::now());
                let why = format!("{signal} (send it again to stop immediately)");
                leave(state, Departure::MayReturn, &why);
            }
            (SignalRequest::Leave { .. }, Some(since))
                if since.elapsed() < REPEATED_SIGNAL_WINDOW => {}
            (SignalRequest::Leave { signal, status }, Some(_)) => {
                tracing::warn!("{signal} again: stopping immediately, without a graceful leave");
                return Err(Ended::Forced(status));
            }
        }
    }
}

/// Discards standard input until EOF, then leaves the cluster.
pub(super) fn leave_when_stdin_closes(state: Arc<AgentState>) -> io::Result<()> {
    let runtime = tokio::runtime::Handle::current();
    // Use a plain thread because a `spawn_blocking` read of stdin would block runtime shutdown.
    std::thread::Builder::new().name("stdin".to_owned()).spawn(move || {
        _ = io::copy(&mut io::stdin(), &mut io::sink());
        // The program that owns this agent has exited, and its services with it.
        runtime
            .spawn(async move { leave(&state, Departure::ForGood, "standard input was closed") });
    })?;
    Ok(())
}

/// Starts a graceful leave. The node stops once the leave completes.
fn leave(state: &Arc<AgentState>, departure: Departure, why: &str) {
    systemd::report_leave();
    tracing::info!("leaving the cluster: {why}");
    let state = Arc::clone(state);
    tokio::spawn(async move { state.leave(departure).await });
}

//! The agent's signal handling: SIGTERM and Ctrl-C trigger a graceful leave, and SIGHUP a reload.

use std::io;
use std::time::Duration;

use rustix::fd::OwnedFd;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::os;

/// When a terminal closes, SIGHUP comes a moment before it is gone, or after.
const TERMINAL_CLOSE_DELAY: Duration = Duration::from_millis(100);

/// How often an agent checks its terminal if it cannot watch the leader of its session.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often it checks otherwise, because a leader may outlive its terminal.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// The signals that an agent handles. They are registered before anything else starts.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    /// Whether the agent leaves when its terminal closes: it has one, and was not started by `nohup`.
    ends_with_terminal: bool,
}

/// The action requested by a signal.
pub(crate) enum SignalRequest {
    /// Leave the cluster. `status` is the exit status for this signal, as shells define it.
    Leave { signal: &'static str, status: u8 },
    /// Leave the cluster, because nobody can stop the agent by Ctrl-C any more.
    TerminalClosed,
    /// Read the settings again.
    Reload,
}

impl Signals {
    pub(crate) fn listen() -> io::Result<Self> {
        // Look at this first: a signal with a handler is not ignored any more.
        let ends_with_terminal = open_terminal().is_ok() && !os::ignores_hangup();
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            ends_with_terminal,
        })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> SignalRequest {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => {
                    return SignalRequest::Leave { signal: "SIGTERM", status: 128 + 15 };
                }
                _ = self.interrupt.recv() => {
                    return SignalRequest::Leave { signal: "Ctrl-C", status: 128 + 2 };
                }
                _ = self.hangup.recv() => {
                    if self.ends_with_terminal {
                        sleep(TERMINAL_CLOSE_DELAY).await;
                        if is_terminal_gone() {
                            return SignalRequest::TerminalClosed;
                        }
                    }
                    return SignalRequest::Reload;
                }
                () = until_terminal_is_gone(), if self.ends_with_terminal => {
                    if timeout(TERMINAL_CLOSE_DELAY, self.hangup.recv()).await.is_ok() {
                        return SignalRequest::TerminalClosed;
                    }
                    // Its shell has ended without a signal, so the agent goes on. A later SIGHUP asks it to reload.
                    tracing::info!("the terminal has closed; the agent keeps running");
                    self.ends_with_terminal = false;
                }
            }
        }
    }
}

/// Waits until this process has lost its terminal. That happens when the leader of its session, usually a shell, exits.
async fn until_terminal_is_gone() {
    while !is_terminal_gone() {
        let Ok(exited) = timeout(SLOW_POLL_INTERVAL, os::session_leader_exit()).await else {
            continue;
        };
        if exited.is_ok() && is_terminal_gone() {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn is_terminal_gone() -> bool {
    matches!(open_terminal(), Err(Errno::NXIO | Errno::IO))
}

/// Opens the terminal that controls this process. Fails if there is none.
fn open_terminal() -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::NOCTTY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    rustix::fs::open("/dev/tty", flags, Mode::empty())
}

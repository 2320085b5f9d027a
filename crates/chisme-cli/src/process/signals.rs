//! Signal handling for the agent, and for commands that must clean up before exiting.
//!
//! In the agent, SIGTERM and Ctrl-C trigger a graceful leave, and SIGHUP a reload.

use std::io;
use std::time::Duration;

use rustix::fd::OwnedFd;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::Pid;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::os;

/// The maximum expected time between the terminal closing and SIGHUP arriving. Either can happen
/// first.
const TERMINAL_CLOSE_DELAY: Duration = Duration::from_millis(100);

/// How often to poll the terminal if the session leader cannot be watched.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often to poll the terminal while the session leader is being watched. Polling is still
/// needed because the terminal can close without the leader exiting.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// The agent's signal streams, which are registered before the node starts.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    /// Whether to leave when the terminal closes. False without a terminal, or under `nohup`.
    ends_with_terminal: bool,
}

/// The action requested by a signal.
pub(crate) enum SignalRequest {
    /// Leave the cluster. `status` is the conventional exit status: 128 plus the signal number.
    Leave { signal: &'static str, status: u8 },
    /// Leave the cluster because the controlling terminal has closed.
    TerminalClosed,
    /// Reload the settings.
    Reload,
}

impl Signals {
    pub(crate) fn listen() -> io::Result<Self> {
        // Check for `nohup` first because installing a handler overwrites SIGHUP's disposition.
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
                    // The shell exited without sending SIGHUP, so keep running, and treat any later
                    // SIGHUP as a reload.
                    tracing::info!("the terminal has closed; the agent keeps running");
                    self.ends_with_terminal = false;
                }
            }
        }
    }
}

/// Waits until this process loses its controlling terminal, which happens when the session leader
/// (usually a shell) exits.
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

/// Opens the controlling terminal. Fails if there is none.
fn open_terminal() -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::NOCTTY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    rustix::fs::open("/dev/tty", flags, Mode::empty())
}

/// Returns a future that waits for SIGINT, SIGTERM or SIGHUP, and yields the matching exit status.
pub(crate) fn interrupted() -> io::Result<impl Future<Output = u8>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => 128 + 2,
            _ = terminate.recv() => 128 + 15,
            _ = hangup.recv() => 128 + 1,
        }
    })
}

/// The environment variable through which the demo passes its PID to its agents.
pub(crate) const PARENT_VARIABLE: &str = "CHISME_DEMO_PARENT";

/// Arranges for this process to be killed when its parent exits, if [`PARENT_VARIABLE`] is set.
pub(crate) fn die_with_parent() {
    if let Ok(parent) = std::env::var(PARENT_VARIABLE) {
        let armed = os::signal_on_parent_exit(rustix::process::Signal::KILL);
        // Check the parent's PID, in case the demo exited before the signal was set up.
        let current_parent = rustix::process::getppid().map(Pid::as_raw_pid);
        if armed.is_err() || current_parent != parent.parse().ok() {
            std::process::exit(1);
        }
    }
}

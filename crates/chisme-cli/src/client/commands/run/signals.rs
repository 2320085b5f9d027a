//! Passes signals on to the program, and holds a termination back while the service drains.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

use crate::client::candidacy::Phase;
use crate::client::connection::MAX_WAIT_TIMEOUT;
use crate::client::lease::{Drain, Registration};
use crate::process::os;
use crate::process::supervisor::{Program, SIGNAL_EXIT_BASE, TERMINATING_SIGNALS, forwarded};

/// The minimum drain time. A signal that is sent to both this process and its process group arrives
/// twice. Waiting this long lets us discard the duplicate instead of forwarding it.
const REPEATED_SIGNAL_WINDOW: Duration = Duration::from_millis(50);

/// Sending the same signal a second time skips the rest of the drain, but only if the two signals
/// are at least this far apart.
const SECOND_SIGNAL_DELAY: Duration = Duration::from_millis(500);

/// The capacity of the signal queue.
const MAX_SIGNALS: usize = 16;

/// What signals this process has received, including those that a terminal has sent to the program
/// too.
#[derive(Default)]
pub(super) struct Received {
    /// Set by a termination signal.
    pub(super) must_exit: Arc<AtomicBool>,
    last_signal: Arc<AtomicUsize>,
}

impl Received {
    pub(super) fn record() -> std::io::Result<Self> {
        let received = Self::default();
        for signal in TERMINATING_SIGNALS {
            signal_hook::flag::register(signal.as_raw(), Arc::clone(&received.must_exit))?;
        }
        for signal in forwarded() {
            let last_signal = Arc::clone(&received.last_signal);
            signal_hook::flag::register_usize(signal, last_signal, signal as usize)?;
        }
        Ok(received)
    }

    /// Returns whether the program has ended with `status` because somebody has asked it to.
    pub(super) fn explains(&self, status: u8) -> bool {
        let signal = self.last_signal.load(Ordering::SeqCst);
        let was_forwarded =
            signal > 0 && usize::from(status) == usize::from(SIGNAL_EXIT_BASE) + signal;
        was_forwarded || self.must_exit.load(Ordering::SeqCst)
    }
}

/// Like [`pass_on_until_end`], but also returns SIGTERM when the agent asks for a handover.
pub(super) async fn pass_on_until_stop(
    signals: &mut mpsc::Receiver<Signal>,
    supervisor: Pid,
    phase: &watch::Sender<Phase>,
) -> Signal {
    let mut phases = phase.subscribe();
    let signal = tokio::select! {
        signal = pass_on_until_end(signals, supervisor) => signal,
        _ = phases.wait_for(|phase| *phase != Phase::Running) => return Signal::TERM,
    };
    phase.send_replace(Phase::Exiting);
    signal
}

/// Forwards signals to the program until a termination signal arrives, and returns that signal
/// without forwarding it.
pub(super) async fn pass_on_until_end(
    signals: &mut mpsc::Receiver<Signal>,
    supervisor: Pid,
) -> Signal {
    while let Some(signal) = signals.recv().await {
        if TERMINATING_SIGNALS.contains(&signal) {
            return signal;
        }
        // Ignore errors because the program may have already exited.
        _ = kill_process(supervisor, signal);
    }
    std::future::pending().await
}

/// Drains the service for `time`, unless another program takes over its requests.
pub(super) async fn drain(
    registration: &Registration<'_>,
    time: Duration,
    signal: Signal,
    signals: &mut mpsc::Receiver<Signal>,
    supervisor: Pid,
) {
    let mut drain = registration.drain().await;
    if drain == Drain::Undecided && !time.is_zero() {
        drain = tokio::select! {
            decided = registration.retry_drain() => decided,
            () = wait_for_drain(Duration::MAX, signal, signals, supervisor) => return,
        };
    }
    let time = if drain == Drain::Started { time } else { Duration::ZERO };
    wait_for_drain(time, signal, signals, supervisor).await;
}

/// Waits until the drain time has elapsed or the user repeats `signal`. Other signals are
/// forwarded.
async fn wait_for_drain(
    drain: Duration,
    signal: Signal,
    signals: &mut mpsc::Receiver<Signal>,
    supervisor: Pid,
) {
    let started = Instant::now();
    let end = started + drain.clamp(REPEATED_SIGNAL_WINDOW, MAX_WAIT_TIMEOUT);
    while let Ok(Some(other)) = timeout_at(end, signals.recv()).await {
        if other != signal {
            _ = kill_process(supervisor, other);
        } else if started.elapsed() > SECOND_SIGNAL_DELAY {
            return;
        }
    }
}

/// Returns a channel of the signals that must be forwarded to the program.
pub(super) fn listen(kind: Program) -> anyhow::Result<mpsc::Receiver<Signal>> {
    let (sender, signals) = mpsc::channel(MAX_SIGNALS);
    let mut received = SignalsInfo::<WithOrigin>::new(forwarded())?;
    let has_terminal = kind.shares_terminal(Some(getpid()));
    std::thread::spawn(move || {
        for origin in received.forever() {
            // Skip terminal signals such as Ctrl-C, which a foreground program receives directly.
            if has_terminal && os::is_from_terminal(&origin) {
                continue;
            }
            if let Some(signal) = Signal::from_named_raw(origin.signal) {
                _ = sender.blocking_send(signal);
            }
        }
    });
    Ok(signals)
}

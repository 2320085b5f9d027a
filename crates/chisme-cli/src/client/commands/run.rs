//! `chisme run`: runs a program, and keeps its service registered while the program works.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::Context;
use chisme::in_background;
use rustix::process::{Pid, Signal, getpid, kill_process};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::api::health_check::{Check, CheckPlan};
use crate::api::services::Offer;
use crate::client::connection::MAX_WAIT_TIMEOUT;
use crate::client::lease::{LEASE_TTL, Registration, validate};
use crate::config::flags::{RunArgs, Target};
use crate::config::secret_variables;
use crate::process::pid1::wait_for;
use crate::process::supervisor::{FORWARDED_SIGNALS, TERMINATING_SIGNALS, forwarded, has_terminal};

/// How long the program still gets requests after the service drains, besides the TTL of DNS. Traefik applies a change at most
/// every 2 s: with 0.5 s it loses requests in a rolling restart, and with 4 s none.
const DEFAULT_DRAIN: Duration = Duration::from_secs(5);

/// A process that signals a whole group may send the signal to this one again. Those within this time count as one.
const REPEATED_SIGNAL_WINDOW: Duration = Duration::from_millis(50);

/// After this time, the same signal comes from a user who does not want to wait.
const SECOND_SIGNAL_DELAY: Duration = Duration::from_millis(500);

/// The maximum number of signals that wait.
const MAX_SIGNALS: usize = 16;

/// `chisme run`
pub(crate) async fn run(args: &RunArgs, target: &Target) -> anyhow::Result<ExitCode> {
    let (name, port) = &args.service;
    let service = args.instance.service(name, *port)?;
    let check = args.check.plan().unwrap_or_else(|| CheckPlan::from(Check::Port));
    let offer = Offer { ttl: Some(LEASE_TTL), check: Some(check), ..Offer::of(&service) };
    validate(&service)?;

    let signals = listen()?;
    let supervisor = start_supervisor(&args.command)?;
    let registration = Registration::new(&service.id, &offer, target);
    let status = tokio::select! {
        // As process 1 of a container, this also collects orphans.
        status = in_background(move || wait_for(supervisor)) => status,
        never = pass_on(signals, supervisor, &registration, args.drain) => match never {},
        never = registration.keep() => match never {},
    };
    registration.end().await;
    Ok(ExitCode::from(status))
}

/// Starts the program below a supervisor, which ends it if this process is killed. Returns the supervisor.
fn start_supervisor(program: &[String]) -> anyhow::Result<Pid> {
    let this = std::env::current_exe().context("cannot find the program chisme")?;
    let mut supervisor = Command::new(this);
    secret_variables::remove_secrets(&mut supervisor);
    supervisor.args(["guard", &std::process::id().to_string(), "--"]).args(program);
    if !has_terminal(Some(getpid())) {
        // A signal that kills the group of this process must not kill the supervisor.
        supervisor.process_group(0);
    }
    let supervisor = supervisor.spawn().context("cannot start a process")?;
    Pid::from_raw(supervisor.id().cast_signed()).context("the process has no id")
}

/// Passes signals on to the program. If one asks it to end, the service drains before.
async fn pass_on(
    mut signals: mpsc::Receiver<Signal>,
    supervisor: Pid,
    registration: &Registration<'_>,
    drain: Option<Duration>,
) -> std::convert::Infallible {
    let mut is_draining = false;
    while let Some(signal) = signals.recv().await {
        if TERMINATING_SIGNALS.contains(&signal) && !is_draining {
            is_draining = true;
            let has_drained = registration.drain().await;
            let mut drain = drain.unwrap_or(DEFAULT_DRAIN + registration.dns_ttl());
            if !has_drained {
                drain = Duration::ZERO;
            }
            wait_for_drain(drain, signal, &mut signals, supervisor).await;
        }
        // The program may have ended meanwhile.
        _ = kill_process(supervisor, signal);
    }
    std::future::pending().await
}

/// Waits until the drain time is over, or the user repeats `signal`. Passes other signals on meanwhile.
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

/// Returns the signals that the program does not get by itself.
fn listen() -> anyhow::Result<mpsc::Receiver<Signal>> {
    let (sender, signals) = mpsc::channel(MAX_SIGNALS);
    let mut received = SignalsInfo::<WithOrigin>::new(forwarded())?;
    let has_terminal = has_terminal(Some(getpid()));
    std::thread::spawn(move || {
        for origin in received.forever() {
            // Ctrl-C has no sender. The terminal sends it to the program as well, if that is in the foreground.
            if origin.process.is_none() && has_terminal {
                continue;
            }
            if let Some(signal) =
                FORWARDED_SIGNALS.into_iter().find(|one| one.as_raw() == origin.signal)
            {
                _ = sender.blocking_send(signal);
            }
        }
    });
    Ok(signals)
}

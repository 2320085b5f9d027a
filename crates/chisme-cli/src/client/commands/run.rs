//! `chisme run`: runs a program and keeps its service registered while the program is healthy. With
//! `--leader`, the program runs only while this node is the job's leader.

use std::cell::Cell;
use std::io::{IsTerminal, stdin};
use std::os::unix::process::CommandExt;
use std::pin::pin;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use chisme::{in_background, shutdown_signal};
use chisme_terminal::UsageError;
use rustix::process::{Pid, Signal, getpid, kill_process};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::health_check::{Check, CheckPlan};
use crate::api::leaders::CandidacyRequest;
use crate::api::services::Offer;
use crate::client::candidacy::{Candidacy, NOT_RENEWED, Term};
use crate::client::connection::MAX_WAIT_TIMEOUT;
use crate::client::lease::{LEASE_TTL, Registration, validate};
use crate::client::notice::notice;
use crate::config::flags::{RunArgs, Target};
use crate::config::secret_variables;
use crate::process::deadline::DeadlineSender;
use crate::process::orphans::Orphans;
use crate::process::os;
use crate::process::pid1::wait_for;
use crate::process::supervisor::{
    FORWARDED_SIGNALS, KILL_TIMEOUT, Program, SIGNAL_EXIT_BASE, TERMINATING_SIGNALS, forwarded,
    this_program,
};

/// How long the program still gets requests after the service drains, besides the TTL of DNS. Traefik applies a change at most
/// every 2 s: with 0.5 s it loses requests in a rolling restart, and with 4 s none.
const DEFAULT_DRAIN: Duration = Duration::from_secs(5);

/// A process that signals a whole group may send the signal to this one again. Those within this time count as one.
const REPEATED_SIGNAL_WINDOW: Duration = Duration::from_millis(50);

/// After this time, the same signal comes from a user who does not want to wait.
const SECOND_SIGNAL_DELAY: Duration = Duration::from_millis(500);

/// The variable in which a leader's program gets its term, the fencing token.
const TERM_VARIABLE: &str = "CHISME_LEADER_TERM";

/// The maximum number of signals that wait.
const MAX_SIGNALS: usize = 16;

/// `chisme run`
pub(crate) async fn run(args: &RunArgs, target: &Target) -> anyhow::Result<ExitCode> {
    let offer = offer(args)?;
    let registration = offer.as_ref().map(|(id, offer)| Registration::new(id, offer, target));
    let kind = if args.leader.is_some() { Program::Leader } else { Program::Service };
    let is_stopping = &Cell::new(false);
    let mut runner = Runner {
        args,
        registration,
        is_stopping,
        signals: listen(kind)?,
        orphans: Orphans::adopt()?,
    };
    let status = match args.leader.as_deref().zip(args.max_candidates) {
        Some((job, max_candidates)) => {
            let service = offer.as_ref().map(|(id, _)| id.clone());
            let request = CandidacyRequest { max_candidates, lease: args.lease, service };
            let mut candidacy = Candidacy::new(job, request, is_stopping, target);
            let status = runner.run_as_leader(&mut candidacy).await;
            tokio::join!(candidacy.resign(None), runner.deregister());
            status?
        }
        None => runner.run_as_service().await?,
    };
    Ok(ExitCode::from(status))
}

/// Returns the id of the service and its offer, if there is one.
fn offer(args: &RunArgs) -> anyhow::Result<Option<(String, Offer)>> {
    let Some((name, port)) = &args.service else {
        if !args.check.plans().is_empty() {
            return Err(UsageError::new(
                "--check needs --service: the agent runs checks only for services",
            )
            .into());
        }
        return Ok(None);
    };
    let service = args.instance.service(name, *port)?;
    validate(&service)?;
    let mut checks = args.check.plans();
    if checks.is_empty() {
        checks.push(CheckPlan::from(Check::Port));
    }
    let offer = Offer { ttl: Some(LEASE_TTL), checks, ..Offer::of(&service) };
    Ok(Some((service.id, offer)))
}

struct Runner<'a> {
    args: &'a RunArgs,
    registration: Option<Registration<'a>>,
    /// Whether a signal has asked the program to end.
    is_stopping: &'a Cell<bool>,
    signals: mpsc::Receiver<Signal>,
    /// If the supervisor is killed, this process ends the program.
    orphans: Orphans,
}

/// How the term of a leader has ended.
enum Outcome {
    /// With this exit status of the program.
    Finished(u8),
    /// For this reason.
    Deposed(String),
}

impl Runner<'_> {
    /// Runs the program once, and returns its exit status.
    async fn run_as_service(&mut self) -> anyhow::Result<u8> {
        let (supervisor, group) =
            start_supervisor(this_program()?, Program::Service, &self.args.command)?;
        let status = tokio::select! {
            // As process 1 of a container, this also collects orphans.
            status = in_background(move || wait_for(supervisor)) => status,
            // The program of a service may take as long as it likes to end.
            () = self.attend(supervisor, MAX_WAIT_TIMEOUT) => 1,
        };
        self.deregister().await;
        if status > SIGNAL_EXIT_BASE {
            self.orphans.terminate(&[group], KILL_TIMEOUT);
        }
        Ok(status)
    }

    /// Runs the program whenever this node leads, until it ends by itself or by a signal.
    async fn run_as_leader(&mut self, candidacy: &mut Candidacy<'_>) -> anyhow::Result<u8> {
        // Ctrl-Z would stop the renewals, but not the program.
        signal_hook::flag::register(Signal::TSTP.as_raw(), Arc::default())?;
        let has_terminal = stdin().is_terminal();
        // Unlike `signals`, this remembers a signal that came during a term.
        let mut shutdown = pin!(shutdown_signal());
        loop {
            let term = tokio::select! {
                biased;
                () = &mut shutdown => return Ok(0),
                Some(signal) = self.signals.recv() => match signal {
                    Signal::QUIT => return Ok(0),
                    // Without a terminal, it asks the program to reload.
                    Signal::HUP if has_terminal => return Ok(0),
                    _ => continue,
                },
                elected = candidacy.elected() => elected?,
            };
            notice(&format!(
                "this node is the leader in term {}: starting the program",
                term.number
            ));
            match self.run_term(candidacy, term).await? {
                Outcome::Finished(status) => return Ok(status),
                Outcome::Deposed(why) => {
                    notice(&format!("this node lost leadership and stopped the program: {why}"));
                    tokio::join!(candidacy.resign(Some(term.number)), self.deregister());
                }
            }
        }
    }

    /// Runs the program for one term. None of its processes remains afterwards.
    async fn run_term(
        &mut self,
        candidacy: &mut Candidacy<'_>,
        mut term: Term,
    ) -> anyhow::Result<Outcome> {
        let (deadlines, input) = DeadlineSender::open(term.deadline)?;
        let mut command = this_program()?;
        command.stdin(input).env(TERM_VARIABLE, term.number.to_string());
        let (supervisor, group) = start_supervisor(command, Program::Leader, &self.args.command)?;
        let mut exit = pin!(in_background(move || wait_for(supervisor)));
        let outcome = tokio::select! {
            status = &mut exit => {
                if deadlines.has_stopped_program() {
                    Outcome::Deposed(NOT_RENEWED.to_owned())
                } else {
                    Outcome::Finished(status)
                }
            }
            () = self.attend(supervisor, self.args.stop_timeout) => {
                os::kill_supervisor(supervisor);
                Outcome::Finished(exit.await)
            }
            why = candidacy.deposed(&mut term, |deadline| deadlines.extend(deadline)) => {
                deadlines.end_term();
                // The supervisor kills the program in time, unless the supervisor itself hangs.
                if timeout(term.deadline.time_to_stop(), &mut exit).await.is_err() {
                    os::kill_supervisor(supervisor);
                    exit.await;
                }
                Outcome::Deposed(why)
            }
        };
        self.orphans.terminate(&[group], Duration::ZERO);
        Ok(outcome)
    }

    /// Keeps the service registered, and passes signals on. Returns `stop_timeout` after the program was asked to end.
    async fn attend(&mut self, supervisor: Pid, stop_timeout: Duration) {
        let registration = self.registration.as_ref();
        let keep = async {
            match registration {
                Some(registration) => registration.keep().await,
                None => std::future::pending().await,
            }
        };
        let signals = &mut self.signals;
        let forward = async {
            let signal = pass_on_until_end(signals, supervisor).await;
            self.is_stopping.set(true);
            if let Some(registration) = registration {
                let has_drained = registration.drain().await;
                let drain = self.args.drain.unwrap_or(DEFAULT_DRAIN + registration.dns_ttl());
                let drain = if has_drained { drain } else { Duration::ZERO };
                wait_for_drain(drain, signal, signals, supervisor).await;
            }
            // The program may have ended meanwhile.
            _ = kill_process(supervisor, signal);
            let end = Instant::now() + stop_timeout.min(MAX_WAIT_TIMEOUT);
            while let Ok(signal) = timeout_at(end, pass_on_until_end(signals, supervisor)).await {
                _ = kill_process(supervisor, signal);
            }
        };
        tokio::select! {
            never = keep => match never {},
            () = forward => {}
        }
    }

    async fn deregister(&self) {
        if let Some(registration) = &self.registration {
            registration.end().await;
        }
    }
}

/// Starts the program below a supervisor, which ends it if this process is killed. Returns the supervisor and its process group.
fn start_supervisor(
    mut supervisor: Command,
    kind: Program,
    program: &[String],
) -> anyhow::Result<(Pid, Pid)> {
    secret_variables::remove_secrets(&mut supervisor);
    supervisor.args(["guard", &std::process::id().to_string()]).args(kind.flags());
    supervisor.arg("--").args(program);
    let shares_group = kind.shares_terminal(Some(getpid()));
    if !shares_group {
        // A signal to the group of this process must neither kill the supervisor, nor reach the program before the drain.
        supervisor.process_group(0);
    }
    let supervisor = supervisor.spawn().context("cannot start a process")?;
    let id = Pid::from_raw(supervisor.id().cast_signed()).context("the process has no id")?;
    Ok((id, if shares_group { getpid() } else { id }))
}

/// Passes signals on to the program, until one asks it to end. Returns that one.
async fn pass_on_until_end(signals: &mut mpsc::Receiver<Signal>, supervisor: Pid) -> Signal {
    while let Some(signal) = signals.recv().await {
        if TERMINATING_SIGNALS.contains(&signal) {
            return signal;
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
fn listen(kind: Program) -> anyhow::Result<mpsc::Receiver<Signal>> {
    let (sender, signals) = mpsc::channel(MAX_SIGNALS);
    let mut received = SignalsInfo::<WithOrigin>::new(forwarded())?;
    let has_terminal = kind.shares_terminal(Some(getpid()));
    std::thread::spawn(move || {
        for origin in received.forever() {
            // The terminal sends Ctrl-C to the program as well, if that is in the foreground.
            if has_terminal && os::is_from_terminal(&origin) {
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

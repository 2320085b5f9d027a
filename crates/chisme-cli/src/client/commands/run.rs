//! `chisme run`: runs a program and keeps its service registered while the program is healthy. With
//! `--leader`, the program runs only while this node is the job's leader.

use std::io::{IsTerminal, stdin};
use std::os::unix::process::CommandExt;
use std::pin::pin;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Context;
use chisme::internal::in_background;
use chisme_terminal::UsageError;
use rustix::process::{Pid, Signal, getpid, kill_process};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::health_check::{CheckPlan, CheckTarget};
use crate::api::leaders::CandidacyRequest;
use crate::api::services::{ServiceSpec, Supervisor};
use crate::client::candidacy::{Candidacy, NOT_RENEWED, Phase, Term};
use crate::client::connection::MAX_WAIT_TIMEOUT;
use crate::client::lease::{Drain, LEASE_TTL, Registration, validate};
use crate::config::flags::{RunArgs, Target, remove_secrets};
use crate::logging::notices::{notice, warn};
use crate::process::deadline::DeadlineSender;
use crate::process::orphans::{GiveUp, Orphans, Survivors, kill_until_gone};
use crate::process::pid1::wait_for;
use crate::process::supervisor::{
    KILL_TIMEOUT, Program, SIGNAL_EXIT_BASE, TERMINATING_SIGNALS, forwarded, this_program,
};
use crate::process::{os, systemd};

/// How long the program keeps serving after a drain starts, on top of the DNS TTL. Proxies need
/// this time to catch up: Traefik, for example, applies changes at most every 2 s. In a rolling
/// restart behind Traefik, a 0.5 s drain lost requests and a 4 s drain did not.
const DEFAULT_DRAIN: Duration = Duration::from_secs(5);

/// The interval of the default check while it passes. Many servers log each connection, and this
/// process sees a crash anyway. With the default `max_freeze`, a hung program fails within 15 s.
const DEFAULT_CHECK_INTERVAL: Duration = Duration::from_secs(4);

/// The minimum drain time. A signal that is sent to both this process and its process group arrives
/// twice. Waiting this long lets us discard the duplicate instead of forwarding it.
const REPEATED_SIGNAL_WINDOW: Duration = Duration::from_millis(50);

/// Sending the same signal a second time skips the rest of the drain, but only if the two signals
/// are at least this far apart.
const SECOND_SIGNAL_DELAY: Duration = Duration::from_millis(500);

/// The environment variable that passes the term number (the fencing token) to a leader's program.
const TERM_VARIABLE: &str = "CHISME_LEADER_TERM";

/// Warns the user who expects that a leader's program runs only once.
const FINISHED: &str = "the program has exited with status 0, so another candidate will now start it: \
    to do the work only once, keep the program running, and record what it has finished";

/// The capacity of the signal queue.
const MAX_SIGNALS: usize = 16;

/// Runs `chisme run`.
pub(crate) async fn run(args: &RunArgs, target: &Target) -> anyhow::Result<ExitCode> {
    let spec = spec(args)?;
    let registration = spec.as_ref().map(|(id, spec)| Registration::new(id, spec, target));
    let kind = if args.leader.is_some() { Program::Leader } else { Program::Service };
    let mut runner = Runner {
        args,
        registration,
        signals: listen(kind)?,
        received: Received::record()?,
        crash: None,
        orphans: Orphans::adopt()?,
    };
    let status = match &args.leader {
        Some(job) => {
            let service = spec.as_ref().map(|(id, _)| id.clone());
            let request = CandidacyRequest {
                max_candidates: args.max_candidates,
                allow_split_brain: args.allow_split_brain,
                lease: args.lease,
                service,
                start_timeout: args.start_timeout,
            };
            let mut candidacy = Candidacy::new(job, request, target);
            let status = runner.run_as_leader(&mut candidacy).await;
            // A withdrawal reports that the work has stopped. Without it, the term expires.
            if !status.as_ref().is_err_and(anyhow::Error::is::<Survivors>) {
                tokio::join!(candidacy.withdraw(), runner.deregister());
            }
            status?
        }
        None => runner.run_as_service().await?,
    };
    Ok(ExitCode::from(status))
}

/// Builds the service ID and registration request, or returns `None` without `--service`.
fn spec(args: &RunArgs) -> anyhow::Result<Option<(String, ServiceSpec)>> {
    let Some((name, port)) = &args.service else {
        if !args.check.plans().is_empty() || args.check.interval.is_some() {
            return Err(UsageError::new(
                "--check and --interval need --service: the agent runs checks only for services",
            )
            .into());
        }
        return Ok(None);
    };
    let service = args.instance.service(name, *port)?;
    validate(&service)?;
    let mut checks = args.check.plans();
    if checks.is_empty() {
        let interval = args.check.interval.unwrap_or(DEFAULT_CHECK_INTERVAL);
        checks.push(CheckPlan { interval, quiet: true, ..CheckPlan::from(CheckTarget::Port) });
    }
    let supervisor = Some(Supervisor { job: args.leader.clone() });
    let spec =
        ServiceSpec { ttl: Some(LEASE_TTL), supervisor, checks, ..ServiceSpec::of(&service) };
    Ok(Some((service.id().to_owned(), spec)))
}

struct Runner<'a> {
    args: &'a RunArgs,
    registration: Option<Registration<'a>>,
    signals: mpsc::Receiver<Signal>,
    received: Received,
    /// The program's exit status, once it has failed without being asked to stop.
    crash: Option<u8>,
    /// Lets this process terminate the program if the supervisor is killed.
    orphans: Orphans,
}

/// What signals this process has received, including those that a terminal has sent to the program
/// too.
#[derive(Default)]
struct Received {
    /// Set by a termination signal.
    must_exit: Arc<AtomicBool>,
    last_signal: Arc<AtomicUsize>,
}

impl Received {
    fn record() -> std::io::Result<Self> {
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
    fn explains(&self, status: u8) -> bool {
        let signal = self.last_signal.load(Ordering::SeqCst);
        let was_forwarded =
            signal > 0 && usize::from(status) == usize::from(SIGNAL_EXIT_BASE) + signal;
        was_forwarded || self.must_exit.load(Ordering::SeqCst)
    }
}

/// How a leadership term ended.
struct Outcome {
    /// The program's exit status.
    status: u8,
    /// Why leadership was lost or handed over, unless the program ended first.
    lost: Option<String>,
}

impl Runner<'_> {
    /// Runs the program once and returns its exit status.
    async fn run_as_service(&mut self) -> anyhow::Result<u8> {
        let (supervisor, group) =
            start_supervisor(this_program()?, Program::Service, &self.args.command)?;
        let phase = watch::Sender::new(Phase::Running);
        let status = tokio::select! {
            // When running as PID 1 in a container, this also reaps orphaned processes.
            status = in_background(move || wait_for(supervisor)) => status,
            // Unlike a leader, a plain service has effectively no stop timeout.
            () = self.manage_program(supervisor, &phase, MAX_WAIT_TIMEOUT) => 1,
        };
        self.note_exit(status);
        self.deregister().await;
        if status > SIGNAL_EXIT_BASE {
            _ = self.orphans.terminate(&[group], KILL_TIMEOUT);
        }
        Ok(status)
    }

    /// Runs the program whenever this node is the leader, until the program exits or a termination
    /// signal arrives.
    async fn run_as_leader(&mut self, candidacy: &mut Candidacy<'_>) -> anyhow::Result<u8> {
        // Ignore Ctrl-Z, which would suspend lease renewal while the program keeps running.
        signal_hook::flag::register(Signal::TSTP.as_raw(), Arc::default())?;
        let has_terminal = stdin().is_terminal();
        // `run_term` consumes the signals of its term, but they must also prevent the next term.
        let must_exit = Arc::clone(&self.received.must_exit);
        loop {
            let term = tokio::select! {
                biased;
                Some(signal) = self.signals.recv() => match signal {
                    _ if TERMINATING_SIGNALS.contains(&signal) => return Ok(0),
                    // Exit on a terminal hang-up. Without a terminal, SIGHUP only means "reload".
                    Signal::HUP if has_terminal => return Ok(0),
                    _ => continue,
                },
                term = candidacy.elected() => term,
            };
            notice(&format!(
                "this node is the leader in term {}: starting the program",
                term.number
            ));
            let (Outcome { status, lost }, groups) =
                self.run_term(candidacy, term, &must_exit).await?;
            if lost.is_none() {
                self.note_exit(status);
                let was_stopped = must_exit.swap(true, Ordering::SeqCst);
                if status == 0 && !was_stopped {
                    warn(FINISHED);
                }
            }
            let orphans = self.orphans.clone();
            self.kill_all(move || orphans.running(&groups), &must_exit).await?;
            let Some(why) = lost else { return Ok(status) };
            warn(&format!("this node lost leadership and stopped the program: {why}"));
            if must_exit.load(Ordering::SeqCst) {
                return Ok(status);
            }
            tokio::join!(candidacy.resign(term.number), self.deregister());
        }
    }

    /// Runs the program for one term. Also returns the process groups in which the program may have
    /// left processes behind.
    async fn run_term(
        &mut self,
        candidacy: &mut Candidacy<'_>,
        mut term: Term,
        must_exit: &Arc<AtomicBool>,
    ) -> anyhow::Result<(Outcome, Vec<Pid>)> {
        let (deadlines, input) = DeadlineSender::open(term.deadline)?;
        let mut command = this_program()?;
        command.stdin(input).env(TERM_VARIABLE, term.number.to_string());
        let (supervisor, group) = start_supervisor(command, Program::Leader, &self.args.command)?;
        let mut exit = pin!(in_background(move || wait_for(supervisor)));
        let phase = watch::Sender::new(Phase::Running);
        let outcome = tokio::select! {
            status = &mut exit => {
                let expired = deadlines.has_stopped_program().then(|| NOT_RENEWED.to_owned());
                Outcome { status, lost: expired.or(phase.borrow().handover_reason()) }
            }
            () = self.manage_program(supervisor, &phase, self.args.stop_timeout) => {
                self.kill_supervisor(supervisor, must_exit).await?;
                Outcome { status: exit.await, lost: phase.borrow().handover_reason() }
            }
            why = candidacy.renew_until_lost(&mut term, &phase, |new| deadlines.extend(new)) => {
                deadlines.end_term();
                // The supervisor should stop the program by the deadline. If the supervisor hangs,
                // kill it.
                let status = match timeout(term.deadline.time_to_stop(), &mut exit).await {
                    Ok(status) => status,
                    Err(_) => {
                        self.kill_supervisor(supervisor, must_exit).await?;
                        exit.await
                    }
                };
                Outcome { status, lost: Some(why) }
            }
        };
        // The supervisor may have been killed before it cleaned up the program's own process group.
        let mut groups = vec![group];
        groups.extend(deadlines.group_to_clean_up());
        Ok((outcome, groups))
    }

    /// Kills the supervisor and the program's processes, until the supervisor is gone. It may wait
    /// for the same hung disk as the program, and adopts the program's workers meanwhile.
    async fn kill_supervisor(
        &self,
        supervisor: Pid,
        must_exit: &Arc<AtomicBool>,
    ) -> Result<(), Survivors> {
        // Do not wait for the list of orphans, which is slow on macOS.
        os::kill_trees(&[supervisor]);
        let orphans = self.orphans.clone();
        let find_roots = move || {
            let roots = orphans.list(&[supervisor]);
            if roots.contains(&supervisor) { roots } else { Vec::new() }
        };
        self.kill_all(find_roots, must_exit).await
    }

    /// Kills the processes that `find_roots` returns, and waits until they are gone. Meanwhile, the
    /// candidate votes without campaigning. Gives up only if `must_exit` is set.
    async fn kill_all(
        &self,
        find_roots: impl Fn() -> Vec<Pid> + Send + 'static,
        must_exit: &Arc<AtomicBool>,
    ) -> Result<(), Survivors> {
        let must_exit = Arc::clone(must_exit);
        let mut killed = pin!(in_background(move || {
            kill_until_gone(find_roots, GiveUp::AfterTimeoutIf(&must_exit))
        }));
        tokio::select! {
            biased;
            result = &mut killed => result,
            // A survivor may keep its port open, so do not leave the service registered meanwhile.
            () = self.deregister() => killed.await,
        }
    }

    /// Keeps the service registered and forwards signals, draining the service before termination.
    /// Completes once `stop_timeout` has elapsed since the termination signal was forwarded.
    async fn manage_program(
        &mut self,
        supervisor: Pid,
        phase: &watch::Sender<Phase>,
        stop_timeout: Duration,
    ) {
        let registration = self.registration.as_ref();
        let keep = async {
            match registration {
                // A candidate has reported its start already, because it may never lead.
                Some(registration) if self.args.leader.is_some() => registration.keep().await,
                Some(registration) => {
                    tokio::join!(registration.keep(), registration.report_startup()).0
                }
                None => std::future::pending().await,
            }
        };
        let signals = &mut self.signals;
        let forward = async {
            let signal = pass_on_until_stop(signals, supervisor, phase).await;
            if let Some(registration) = registration {
                let time = drain_time(self.args, registration);
                drain(registration, time, signal, signals, supervisor).await;
            }
            // Ignore errors because the program may have already exited.
            _ = kill_process(supervisor, signal);
            let end = Instant::now() + stop_timeout.min(MAX_WAIT_TIMEOUT);
            while let Ok(signal) = timeout_at(end, pass_on_until_end(signals, supervisor)).await {
                // A handover has already sent SIGTERM, and many programs abort on a second one.
                if phase.send_replace(Phase::Exiting) == Phase::Exiting {
                    _ = kill_process(supervisor, signal);
                }
            }
        };
        tokio::select! {
            never = keep => match never {},
            () = forward => {}
        }
    }

    fn note_exit(&mut self, status: u8) {
        if status != 0 && !self.received.explains(status) {
            self.crash = Some(status);
        }
    }

    /// Deregisters the service, or reports the crash of its program.
    async fn deregister(&self) {
        let Some(registration) = &self.registration else { return };
        match self.crash {
            Some(status) => registration.end_as_crashed(status).await,
            None => registration.end().await,
        }
    }
}

/// Starts the program under a supervisor, which terminates the program if this process is killed.
/// Returns the supervisor's PID and process group ID.
fn start_supervisor(
    mut supervisor: Command,
    kind: Program,
    program: &[String],
) -> anyhow::Result<(Pid, Pid)> {
    remove_secrets(&mut supervisor);
    // This process reports readiness. systemd would reject the program's own reports with warnings.
    supervisor.env_remove(systemd::SOCKET_VARIABLE);
    supervisor.args(["supervise", &std::process::id().to_string()]).args(kind.flags());
    supervisor.arg("--").args(program);
    let shares_group = kind.shares_terminal(Some(getpid()));
    if !shares_group {
        // Use a separate process group, so that a signal sent to our group neither kills the
        // supervisor nor reaches the program before the drain.
        supervisor.process_group(0);
    }
    let supervisor = supervisor.spawn().context("cannot start a process")?;
    let id = Pid::from_raw(supervisor.id().cast_signed()).context("the process has no id")?;
    Ok((id, if shares_group { getpid() } else { id }))
}

fn drain_time(args: &RunArgs, registration: &Registration<'_>) -> Duration {
    match args.drain {
        Some(drain) => drain,
        // Clients have no other instance to turn to until the successor has started.
        None if args.leader.is_some() => Duration::ZERO,
        None => DEFAULT_DRAIN + registration.dns_ttl(),
    }
}

/// Like [`pass_on_until_end`], but also returns SIGTERM when the agent asks for a handover.
async fn pass_on_until_stop(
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
async fn pass_on_until_end(signals: &mut mpsc::Receiver<Signal>, supervisor: Pid) -> Signal {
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
async fn drain(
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
fn listen(kind: Program) -> anyhow::Result<mpsc::Receiver<Signal>> {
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

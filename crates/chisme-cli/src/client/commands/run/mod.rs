//! `chisme run`: runs a program and keeps its service registered while the program is healthy.

mod leader; // runs the program only while this node leads a job
mod signals; // forwards signals, and drains before a termination

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::Context;
use chisme::internal::in_background;
use chisme_terminal::UsageError;
use rustix::process::{Pid, Signal, getpid, kill_process};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

use self::signals::{Received, drain, listen, pass_on_until_end, pass_on_until_stop};
use crate::api::health_check::{CheckPlan, CheckTarget};
use crate::api::leaders::CandidacyRequest;
use crate::api::services::{ServiceSpec, Supervisor};
use crate::client::candidacy::{Candidacy, Phase};
use crate::client::connection::MAX_WAIT_TIMEOUT;
use crate::client::lease::{LEASE_TTL, Registration, validate};
use crate::config::flags::{RunArgs, Target, remove_secrets};
use crate::process::orphans::{Orphans, Survivors};
use crate::process::pid1::wait_for;
use crate::process::supervisor::{KILL_TIMEOUT, Program, SIGNAL_EXIT_BASE, this_program};
use crate::process::systemd;

/// How long the program keeps serving after a drain starts, on top of the DNS TTL. Proxies need
/// this time to catch up: Traefik, for example, applies changes at most every 2 s. In a rolling
/// restart behind Traefik, a 0.5 s drain lost requests and a 4 s drain did not.
const DEFAULT_DRAIN: Duration = Duration::from_secs(5);

/// The interval of the default check while it passes. Many servers log each connection, and this
/// process sees a crash anyway. With the default `max_freeze`, a hung program fails within 15 s.
const DEFAULT_CHECK_INTERVAL: Duration = Duration::from_secs(4);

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

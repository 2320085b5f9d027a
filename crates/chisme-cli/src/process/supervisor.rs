//! The supervisor process, `chisme supervise`, which sits between `chisme run` and its program.
//!
//! `chisme run` may be killed, and its program may be a shell with children. The supervisor is
//! therefore a separate process that forwards signals and terminates the program when `chisme run`
//! exits. If a signal terminated the program, the supervisor also terminates the program's
//! remaining processes. If the supervisor itself is killed, `chisme run` does this cleanup.
//!
//! A leader's supervisor also enforces the term's deadline, and stops the program unless the
//! deadline is extended.
//!
//! | process group of | a service on a terminal | otherwise on Linux | otherwise on macOS |
//! |---|---|---|---|
//! | the supervisor | that of `chisme run` | its own | its own |
//! | the program | that of `chisme run` | its own | that of the supervisor |
//!
//! A program may also create its own group, so a leader's supervisor reports the program's PID to
//! `chisme run`.

use std::io::stdin;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{sleep, spawn};
use std::time::Duration;

use anyhow::Context;
use chisme_terminal::UsageError;
use rustix::process::{Pid, Signal, getppid, kill_process};
use rustix::termios::tcgetpgrp;
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;

use super::deadline::DeadlineReceiver;
use super::orphans::{GiveUp, Orphans, kill_until_gone};
use super::os::{self, ignores_hangup, process_group};
use super::pid1::wait_for;
use crate::logging::notices::notice;

/// The signals that `chisme run` forwards to the program.
const FORWARDED_SIGNALS: [Signal; 6] =
    [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];

/// The signals that ask the program to exit.
pub(crate) const TERMINATING_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];

/// How long to wait before sending SIGKILL. Used when cleaning up orphaned processes, and when
/// stopping a service after `chisme run` has been killed.
pub(crate) const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// An exit status above this value means that the program was killed by a signal.
pub(crate) const SIGNAL_EXIT_BASE: u8 = 128;

/// Whether the program has been sent a terminating signal.
static IS_ENDING: AtomicBool = AtomicBool::new(false);

/// Whether the program has been reaped. If so, its PID may be reused and must not be signalled.
static HAS_ENDED: AtomicBool = AtomicBool::new(false);

/// The role of a supervised program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Service,
    /// A leader, whose processes must all be gone before its successor starts.
    Leader,
}

impl Program {
    /// Returns the `chisme supervise` flags that select this role.
    pub(crate) const fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Service => &[],
            Self::Leader => &["--leader"],
        }
    }

    /// Returns whether the program receives Ctrl-C and Ctrl-Z directly from the terminal. A leader
    /// never does, because it must stop even if it ignores them. `run` is the PID of `chisme run`.
    pub(crate) fn shares_terminal(self, run: Option<Pid>) -> bool {
        self == Self::Service && has_terminal(run)
    }
}

/// Returns whether `chisme run`, whose PID is `run`, is the terminal's foreground job. If so, a
/// service runs in the same process group so that it can read from the terminal and receive Ctrl-C.
fn has_terminal(run: Option<Pid>) -> bool {
    run.is_some() && run == process_group() && tcgetpgrp(stdin()).ok() == run
}

/// Returns the signals to forward. SIGHUP is excluded when running under `nohup`.
///
/// SIGINT is included even if this process started with it ignored, as a shell's background jobs
/// do. A SIGINT sent explicitly to `chisme run` is still meant for the program.
pub(crate) fn forwarded() -> Vec<i32> {
    let mut signals = FORWARDED_SIGNALS.map(Signal::as_raw).to_vec();
    if ignores_hangup() {
        signals.retain(|signal| *signal != Signal::HUP.as_raw());
    }
    signals
}

/// Returns a command that re-executes the `chisme` binary.
pub(crate) fn this_program() -> anyhow::Result<Command> {
    Ok(Command::new(os::own_executable().context("cannot find the program chisme")?))
}

/// Runs and supervises a program for `chisme run` (PID `parent`). Returns the program's exit
/// status.
pub(crate) fn supervise(
    parent: u32,
    kind: Program,
    command: &[String],
) -> anyhow::Result<ExitCode> {
    let parent = i32::try_from(parent).ok().and_then(Pid::from_raw);
    let received = SignalsInfo::<WithOrigin>::new(forwarded())?;
    // Catch SIGTTIN and SIGTTOU so that they do not suspend the supervisor. If the program accesses
    // the terminal from the background, the kernel sends these signals to the program's whole
    // process group, which may include the supervisor.
    for signal in [Signal::TTIN, Signal::TTOU] {
        signal_hook::flag::register(signal.as_raw(), Arc::default())?;
    }
    if kind == Program::Service {
        // Only a service needs the parent-death signal. A leader's supervisor notices the parent's
        // exit when its deadline channel closes.
        os::signal_on_parent_exit(Signal::TERM)?;
    }
    let orphans = Orphans::adopt()?;
    if getppid() != parent {
        // `chisme run` has already exited, so do not start the program.
        return Ok(ExitCode::FAILURE);
    }
    let mut program = this_program()?;
    program.args(["supervise", "--exec", &std::process::id().to_string()]).args(kind.flags());
    program.arg("--").args(command);
    if !kind.shares_terminal(parent) {
        os::set_program_group(&mut program);
    }
    let mut term = None;
    if kind == Program::Leader {
        let (receiver, input) =
            DeadlineReceiver::from_stdin().context("cannot read the deadline")?;
        if receiver.deadline().time_left().is_zero() {
            receiver.report_stop();
            return Ok(ExitCode::FAILURE);
        }
        program.stdin(input);
        term = Some(Arc::new(receiver));
    }
    let child = program.spawn().context("cannot start a process")?;
    let program = Pid::from_raw(child.id().cast_signed()).context("the program has no id")?;
    spawn(move || forward(received, program, parent));
    if let Some(term) = term.clone() {
        term.report_start(program);
        let orphans = orphans.clone();
        spawn(move || stop_after_term(&term, program, &orphans));
    }
    let status = wait_for(program);
    HAS_ENDED.store(true, Ordering::Relaxed);
    let groups = orphan_groups(program);
    let was_signalled = status > SIGNAL_EXIT_BASE;
    let was_ended = was_signalled || IS_ENDING.load(Ordering::Relaxed);
    let is_in_background = !was_ended && !orphans.running(&groups).is_empty();
    if let Some(term) = term {
        if orphans.terminate(&groups, term.deadline().time_to_stop()).is_ok() {
            term.report_cleanup();
        }
    } else if was_ended {
        _ = orphans.terminate(&groups, KILL_TIMEOUT);
    }
    if is_in_background {
        notice(
            "the program has moved to the background, where `chisme run` cannot supervise it: run it in the foreground",
        );
    }
    Ok(ExitCode::from(status))
}

/// Replaces this process with the program. On Linux, the program is signalled when `supervisor`
/// exits.
pub(crate) fn exec_program(
    supervisor: u32,
    kind: Program,
    command: &[String],
) -> anyhow::Result<ExitCode> {
    let [program, arguments @ ..] = command else {
        return Err(UsageError::new("the program is missing").into());
    };
    os::signal_on_parent_exit(match kind {
        Program::Service => Signal::TERM,
        Program::Leader => Signal::KILL,
    })?;
    if getppid().map(Pid::as_raw_pid) != i32::try_from(supervisor).ok() {
        return Ok(ExitCode::FAILURE);
    }
    // `exec` only returns on failure.
    Err(Command::new(program).args(arguments).exec()).with_context(|| program.clone())
}

/// Returns the process groups in which the program's orphans may be.
fn orphan_groups(program: Pid) -> Vec<Pid> {
    process_group().into_iter().chain([program]).collect()
}

/// Stops a leader's program when its term ends: sends SIGTERM to its main process, and SIGKILL to
/// all of its processes after the grace period.
fn stop_after_term(term: &DeadlineReceiver, program: Pid, orphans: &Orphans) {
    term.wait_for_end_of_term();
    if HAS_ENDED.load(Ordering::Relaxed) {
        return;
    }
    IS_ENDING.store(true, Ordering::Relaxed);
    term.report_stop();
    _ = kill_process(program, Signal::TERM);
    term.wait_for_stop_time();
    if !HAS_ENDED.load(Ordering::Relaxed) {
        // Do not wait for the list of orphans, which is slow on macOS.
        os::kill_trees(&[program]);
    }
    _ = kill_until_gone(|| program_and_orphans(program, orphans), GiveUp::Never);
}

/// Returns no processes once the program has been reaped, because the main thread then takes over.
fn program_and_orphans(program: Pid, orphans: &Orphans) -> Vec<Pid> {
    let mut processes = orphans.list(&orphan_groups(program));
    if HAS_ENDED.load(Ordering::Relaxed) {
        return Vec::new();
    }
    if !processes.contains(&program) {
        processes.push(program);
    }
    processes
}

/// Forwards signals from `chisme run` to the program and stops the program if `chisme run` exits.
fn forward(mut received: SignalsInfo<WithOrigin>, program: Pid, parent: Option<Pid>) {
    let shares_terminal = parent == process_group();
    for origin in received.forever() {
        let Some(signal) = FORWARDED_SIGNALS.into_iter().find(|one| one.as_raw() == origin.signal)
        else {
            continue;
        };
        let is_orphan = getppid() != parent;
        // Do not forward Ctrl-C, which the program gets directly from the terminal.
        let is_on_command_line = shares_terminal && os::is_from_terminal(&origin);
        // Forward only signals sent by `chisme run`. A signal sent to the whole process group also
        // arrives here, and forwarding it would stop the service before it has drained.
        if !is_orphan && (is_on_command_line || !os::may_be_from(&origin, parent)) {
            continue;
        }
        if TERMINATING_SIGNALS.contains(&signal) {
            IS_ENDING.store(true, Ordering::Relaxed);
        }
        // Signal only the main process, since many servers stop their own workers gracefully.
        _ = kill_process(program, signal);
        if is_orphan {
            sleep(KILL_TIMEOUT);
            if !HAS_ENDED.load(Ordering::Relaxed) {
                os::kill_trees(&[program]);
            }
            return;
        }
    }
}

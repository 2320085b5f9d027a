//! The supervisor process, `chisme guard`, which sits between `chisme run` and its program.
//!
//! `chisme run` may be killed, and its program may be a shell with children. The supervisor is
//! therefore a separate process that forwards signals and terminates the program when `chisme run`
//! exits. If a signal terminated the program, the supervisor also terminates the program's
//! remaining processes. If the supervisor itself is killed, `chisme run` does this cleanup.
//!
//! The supervisor of a leader also holds the term's deadline, and ends the program when nobody
//! extends it.
//!
//! | process group of | a service on a terminal | otherwise on Linux | otherwise on macOS |
//! |---|---|---|---|
//! | the supervisor | that of `chisme run` | its own | its own |
//! | the program | that of `chisme run` | its own | that of the supervisor |

use std::io::stdin;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{sleep, spawn};
use std::time::Duration;

use anyhow::Context;
use chisme_terminal::{UsageError, complain};
use rustix::process::{Pid, Signal, getppid, kill_process};
use rustix::termios::tcgetpgrp;
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;

use super::deadline::DeadlineReceiver;
use super::orphans::Orphans;
use super::os::{self, ignores_hangup, process_group};
use super::pid1::wait_for;

/// The signals that reach the program through `chisme run`.
pub(crate) const FORWARDED_SIGNALS: [Signal; 6] =
    [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];

/// The signals that ask the program to end.
pub(crate) const TERMINATING_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];

/// How long a service's program may take to end if `chisme run` was killed, and how long its other
/// processes may take when it has ended. Then they are killed.
pub(crate) const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// A higher exit status means that a signal has ended the program.
pub(crate) const SIGNAL_EXIT_BASE: u8 = 128;

/// Whether a signal has asked the program to end.
static IS_ENDING: AtomicBool = AtomicBool::new(false);

/// Whether the program has ended. Another process may have its id by now.
static HAS_ENDED: AtomicBool = AtomicBool::new(false);

/// What a program is run as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Service,
    /// None of its processes may remain when its successor starts.
    Leader,
}

impl Program {
    /// Returns the arguments of `chisme guard` that select this kind.
    pub(crate) const fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Service => &[],
            Self::Leader => &["--leader"],
        }
    }

    /// Returns whether the program gets Ctrl-C and Ctrl-Z from the terminal of `chisme run`, which has this process id. A leader
    /// does not, because it must end even if it ignores them.
    pub(crate) fn shares_terminal(self, run: Option<Pid>) -> bool {
        self == Self::Service && has_terminal(run)
    }
}

/// Returns whether an interactive shell has started `chisme run`, with this process id, in the foreground of its terminal.
/// Then the program belongs to the same process group: it can read from the terminal, and gets Ctrl-C from there.
fn has_terminal(run: Option<Pid>) -> bool {
    run.is_some() && run == process_group() && tcgetpgrp(stdin()).ok() == run
}

/// Returns the signals to pass on. SIGHUP is none after `nohup`. Shells start programs in the background with SIGINT ignored,
/// but who sends that to `chisme run` alone means the program.
pub(crate) fn forwarded() -> Vec<i32> {
    let mut signals = FORWARDED_SIGNALS.map(Signal::as_raw).to_vec();
    if ignores_hangup() {
        signals.retain(|signal| *signal != Signal::HUP.as_raw());
    }
    signals
}

/// Returns a command that runs `chisme` again.
pub(crate) fn this_program() -> anyhow::Result<Command> {
    Ok(Command::new(os::own_executable().context("cannot find the program chisme")?))
}

/// Runs a program for the process `parent`, which is `chisme run`. Returns the exit status of the program.
pub(crate) fn supervise(
    parent: u32,
    kind: Program,
    command: &[String],
) -> anyhow::Result<ExitCode> {
    let parent = i32::try_from(parent).ok().and_then(Pid::from_raw);
    let received = SignalsInfo::<WithOrigin>::new(forwarded())?;
    // A program that uses the terminal from the background stops its whole group, which may contain this process.
    for signal in [Signal::TTIN, Signal::TTOU] {
        signal_hook::flag::register(signal.as_raw(), Arc::default())?;
    }
    if kind == Program::Service {
        // The supervisor of a leader learns that from the channel of its deadline.
        os::signal_on_parent_exit(Signal::TERM)?;
    }
    let orphans = Orphans::adopt()?;
    if getppid() != parent {
        // It was killed in this moment.
        return Ok(ExitCode::FAILURE);
    }
    let mut program = this_program()?;
    program.args(["guard", "--become", &std::process::id().to_string()]).args(kind.flags());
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
        spawn(move || stop_after_term(&term, program));
    }
    let status = wait_for(program);
    HAS_ENDED.store(true, Ordering::Relaxed);
    // The program may have started a process group of its own.
    let groups = Vec::from_iter(process_group().into_iter().chain([program]));
    let was_signalled = status > SIGNAL_EXIT_BASE;
    let was_ended = was_signalled || IS_ENDING.load(Ordering::Relaxed);
    let is_in_background = !was_ended && !orphans.running(&groups).is_empty();
    if let Some(term) = term {
        orphans.terminate(&groups, term.deadline().time_to_stop());
    } else if was_ended {
        orphans.terminate(&groups, KILL_TIMEOUT);
    }
    if is_in_background {
        complain(
            "the program has moved to the background, where `chisme run` cannot supervise it: run it in the foreground",
        );
    }
    Ok(ExitCode::from(status))
}

/// Becomes the program. On Linux, it ends with the supervisor, which has the process id `supervisor`.
pub(crate) fn become_program(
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
    // This returns only if the program cannot start.
    Err(Command::new(program).args(arguments).exec()).with_context(|| program.clone())
}

/// Ends a leader's program when its term ends: first with SIGTERM, and after the stop time with
/// SIGKILL.
fn stop_after_term(term: &DeadlineReceiver, program: Pid) {
    term.wait_for_end_of_term();
    if HAS_ENDED.load(Ordering::Relaxed) {
        return;
    }
    IS_ENDING.store(true, Ordering::Relaxed);
    term.report_stop();
    _ = kill_process(program, Signal::TERM);
    term.wait_for_stop_time();
    if !HAS_ENDED.load(Ordering::Relaxed) {
        _ = kill_process(program, Signal::KILL);
    }
}

/// Passes the signals of `chisme run` on. Ends the program if `chisme run` has ended.
fn forward(mut received: SignalsInfo<WithOrigin>, program: Pid, parent: Option<Pid>) {
    let shares_terminal = parent == process_group();
    for origin in received.forever() {
        let Some(signal) = FORWARDED_SIGNALS.into_iter().find(|one| one.as_raw() == origin.signal)
        else {
            continue;
        };
        let is_orphan = getppid() != parent;
        // The program gets Ctrl-C from the terminal itself.
        let is_typed = shares_terminal && os::is_from_terminal(&origin);
        // Others may signal the whole group, but the service has to drain before the program hears of it.
        if !is_orphan && (is_typed || !os::may_be_from(&origin, parent)) {
            continue;
        }
        if TERMINATING_SIGNALS.contains(&signal) {
            IS_ENDING.store(true, Ordering::Relaxed);
        }
        // Only the program: many end their other processes themselves, after the last request.
        _ = kill_process(program, signal);
        if is_orphan {
            sleep(KILL_TIMEOUT);
            if !HAS_ENDED.load(Ordering::Relaxed) {
                _ = kill_process(program, Signal::KILL);
            }
            return;
        }
    }
}

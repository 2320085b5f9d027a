//! `chisme run --leader`: runs the program only while this node is the job's leader.

use std::io::{IsTerminal, stdin};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chisme::internal::in_background;
use rustix::process::{Pid, Signal};
use tokio::sync::watch;
use tokio::time::timeout;

use super::{Runner, start_supervisor};
use crate::client::candidacy::{Candidacy, NOT_RENEWED, Phase, Term};
use crate::logging::notices::{notice, warn};
use crate::process::deadline::DeadlineSender;
use crate::process::orphans::{GiveUp, Survivors, kill_until_gone};
use crate::process::os;
use crate::process::pid1::wait_for;
use crate::process::supervisor::{Program, TERMINATING_SIGNALS, this_program};

/// The environment variable that passes the term number (the fencing token) to a leader's program.
const TERM_VARIABLE: &str = "CHISME_LEADER_TERM";

/// Warns the user who expects that a leader's program runs only once.
const FINISHED: &str = "the program has exited with status 0, so another candidate will now start it: \
    to do the work only once, keep the program running, and record what it has finished";

/// How a leadership term ended.
struct Outcome {
    /// The program's exit status.
    status: u8,
    /// Why leadership was lost or handed over, unless the program ended first.
    lost: Option<String>,
}

impl Runner<'_> {
    /// Runs the program whenever this node is the leader, until the program exits or a termination
    /// signal arrives.
    pub(super) async fn run_as_leader(
        &mut self,
        candidacy: &mut Candidacy<'_>,
    ) -> anyhow::Result<u8> {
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
}

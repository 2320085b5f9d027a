//! The answer of a search: what fails under which faults, the timeline, and a regression test.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::error::Cause;
use crate::escape::Notice;
use crate::fault::{Address, Effect, Fault, FaultKind};
use crate::kernel::has_signal_handler;
use crate::run::Outcome;
use crate::run::schedule::Begun;
use crate::world::timeline::Breakdown;
use crate::world::{Role, print_uncaptured};

/// The environment variable that selects the full timeline.
const TIMELINE_VARIABLE: &str = "CHISME_SIM_TIMELINE";

/// How many lines of a panic message a short report shows.
const MAX_MESSAGE_LINES: usize = 8;

const CAUSES_OF_NONDETERMINISM: &str = "\
The usual causes are `tokio::select!` without `biased;`, the order of a `HashMap`, random numbers
that are not from `Process::random`, the clocks of `std::time`, threads, and state in a `static`.
Libraries count too: axum's graceful shutdown, or a `watch` channel that wakes several tasks.
On Linux, `use chisme_libc as _;` removes most of these causes.";

const CAUSES_WITH_LIBC: &str = "\
The usual cause is `tokio::select!`, also in libraries: set RUSTFLAGS=\"--cfg tokio_unstable\" to
seed it. Other causes are state in a `static`, threads, files, fastrand, ahash and UUID version 7.";

const DEAD_CONNECTION_ADVICE: &str = "\
A connection can vanish without a reset, as behind a NAT or when a host loses power. TCP then needs
15 minutes or more to notice. Give each call a timeout, and close the connection when it expires. Or
set TCP keepalive and TCP_USER_TIMEOUT, shorter than the time to recover. If a longer outage is fine,
raise `Simulation::recover_within`.";

const HANG_ADVICE: &str = "\
A fault can swallow a request or its answer, so each call needs a timeout. And a killed process does
not release a lock that it shares with others.";

/// The notices of several runs, each with the host that has caused it first.
pub(crate) type Notices = BTreeMap<Notice, String>;

/// The faults that break a service. `Display` and `Debug` print the report.
pub struct Failure {
    rng_seed: u64,
    faults: Vec<Fault>,
    run_for: Option<Duration>,
    paragraphs: Vec<String>,
}

impl Failure {
    /// Returns the random seed of the failed run.
    pub const fn rng_seed(&self) -> u64 {
        self.rng_seed
    }

    /// Returns the faults that are left after shrinking.
    pub fn faults(&self) -> &[Fault] {
        &self.faults
    }

    /// Returns the time that a replay must pass to [`run_for`](crate::Simulation::run_for), if the
    /// failure shows only after a run with these faults would have ended.
    pub const fn run_for(&self) -> Option<Duration> {
        self.run_for
    }

    /// `earlier` has the notices of earlier runs. A `static` starts its thread only in the first.
    pub(crate) fn new(failed: &Outcome, earlier: &Notices) -> Self {
        let breakdown = failed.timeline.breakdown.as_ref().expect("the run has failed");
        let mut paragraphs = vec![headline(failed, breakdown)];
        paragraphs.extend(advice(failed, breakdown));
        let mut notices = earlier.clone();
        // These say nothing about any other run than their own.
        for notice in [Notice::LockRace, Notice::Signal] {
            notices.remove(&notice);
        }
        notices.extend(failed.notices.clone());
        paragraphs.extend(notices.iter().map(|(notice, host)| notice.to_note(host)));
        paragraphs.push(timeline(failed));
        let faults = failed.faults.iter().map(|begun| begun.fault.clone()).collect();
        Self { rng_seed: failed.rng_seed, faults, run_for: None, paragraphs }
    }

    /// Adds a warning unless all replays have failed exactly like the original.
    pub(crate) fn compare_replays(&mut self, failed: &Outcome, replays: &[Outcome]) {
        if replays.iter().all(|replay| replay.timeline.breakdown == failed.timeline.breakdown) {
            return;
        }
        let similar = replays.iter().filter(|replay| replay.fails_like(failed)).count();
        let causes =
            if failed.is_libc_replaced { CAUSES_WITH_LIBC } else { CAUSES_OF_NONDETERMINISM };
        self.paragraphs.push(format!(
            "This run does not repeat exactly. The failure has recurred in {similar} of {} replays.\n{causes}",
            replays.len()
        ));
    }

    /// Adds the code that replays the failure. `describe` is the name of the user's function.
    pub(crate) fn add_regression_test(
        &mut self,
        failed: &Outcome,
        describe: &str,
        run_for: Option<Duration>,
    ) {
        self.run_for = run_for;
        let seed = self.rng_seed;
        let mut lines = vec![
            format!("To repeat the search, set CHISME_SIM_SEED={seed}. As a regression test:\n"),
            "#[test]".to_owned(),
            format!("fn {describe}_survives_seed_{seed}() {{"),
        ];
        if !self.faults.is_empty() {
            lines.push("    use {chisme_faults::Fault, std::time::Duration};".to_owned());
        }
        // A `static` that holds a `HashMap` changes the order of all later maps of its first run.
        if failed.is_libc_replaced && !self.faults.is_empty() {
            lines.push(format!("    chisme_faults::replay({describe}, 0, &[]); // fills the statics, as the search does"));
        }
        let system = match run_for.map(|time| time.as_secs()) {
            Some(secs) => format!(
                "|sim| {{ {describe}(sim); sim.run_for(std::time::Duration::from_secs({secs})) }}"
            ),
            None => describe.to_owned(),
        };
        lines.push(format!("    chisme_faults::replay({system}, {seed}, &["));
        lines.extend(self.faults.iter().map(|fault| format!("        {fault:?},")));
        lines.push("    ]);\n}".to_owned());
        self.paragraphs.push(lines.join("\n"));
    }
}

/// Prints a failure at once, because shrinking can take longer than a CI job may run.
pub(crate) fn print_first_failure(failed: &Outcome) {
    let breakdown = failed.timeline.breakdown.as_ref().expect("the run has failed");
    let thread = std::thread::current();
    print_uncaptured(&format!(
        "{}: seed {} fails. Before shrinking:\n{}",
        thread.name().unwrap_or("fault search"),
        failed.rng_seed,
        headline(failed, breakdown)
    ));
}

/// Prints the notices of a run that has passed, once for each test.
pub(crate) fn print_notices(outcome: &Outcome) {
    thread_local!(static PRINTED: RefCell<BTreeSet<Notice>> = RefCell::default());
    for (notice, host) in &outcome.notices {
        if is_worth_printing(notice)
            && PRINTED.with_borrow_mut(|printed| printed.insert(notice.clone()))
        {
            print_uncaptured(&notice.to_note(host));
        }
    }
}

/// Returns whether a notice matters although its run has passed.
fn is_worth_printing(notice: &Notice) -> bool {
    match notice {
        Notice::LockRace => false,
        Notice::Signal => has_signal_handler(),
        _ => true,
    }
}

fn headline(failed: &Outcome, breakdown: &Breakdown) -> String {
    let Breakdown { host, cause, .. } = breakdown;
    let mut cause = cause.to_string();
    if !wants_everything()
        && let Some((end, _)) = cause.match_indices('\n').nth(MAX_MESSAGE_LINES - 1)
    {
        cause.replace_range(end.., " …");
    }
    if failed.faults.is_empty() {
        return format!("Without any scheduled fault, {host} {cause}");
    }
    let faults: Vec<String> = failed.faults.iter().map(Begun::describe).collect();
    let mut text = format!("{},\nand {host} {cause}", faults.join(",\n"));
    text[..1].make_ascii_uppercase();
    text
}

fn advice(failed: &Outcome, breakdown: &Breakdown) -> Vec<String> {
    let is_outage = matches!(
        breakdown.cause,
        Cause::Exit(_)
            | Cause::CrashLoop { .. }
            | Cause::NoRecovery { .. }
            | Cause::CheckHangs { .. }
            | Cause::ClientHangs { .. }
    );
    let mut remedies = Vec::from_iter(failed.abandoned_lock.clone());
    if let Some((host, peer)) = &failed.dead_connection {
        let fact = format!("{host} still has a connection to {peer} open, although it is dead.");
        remedies.push(format!("{fact}\n{DEAD_CONNECTION_ADVICE}{}", advice_to_leave_out(failed)));
    }
    // The general advice would be to turn the fault off, which hides these bugs.
    if is_outage && !remedies.is_empty() {
        return remedies;
    }
    let hangs = matches!(breakdown.cause, Cause::CheckHangs { .. } | Cause::ClientHangs { .. });
    let on_hang = (hangs && !failed.faults.is_empty()).then_some(HANG_ADVICE);
    let all = [on_hang, breakdown.cause.advice(), advice_on_faults(failed, breakdown)];
    all.into_iter().flatten().map(str::to_owned).collect()
}

/// Returns a line on how to leave out the fault that has killed a connection, if there is one.
fn advice_to_leave_out(failed: &Outcome) -> String {
    let kind = failed.faults.iter().find_map(|begun| match begun.fault.effect {
        Effect::Blackhole => Some(FaultKind::Blackhole),
        Effect::PowerOff => Some(FaultKind::PowerOff),
        _ => None,
    });
    let Some(kind) = kind else { return String::new() };
    format!("\nTo look for other bugs first, add `.without(FaultKind::{kind:?})`.")
}

/// Returns what to do if a failure may be due to a fault that the user has not expected.
fn advice_on_faults(failed: &Outcome, breakdown: &Breakdown) -> Option<&'static str> {
    if breakdown.cause == Cause::Stuck && !failed.faults.is_empty() {
        return Some("The faults are not shrunk, because each attempt would take 30 s.");
    }
    if let Cause::MainPanic(_) = breakdown.cause {
        return Some(
            "If this panic only ends a process that production would restart, as with `connect().await.expect(..)`, call `Simulation::restart_after_panic`.",
        );
    }
    if failed.faults.iter().any(|begun| begun.fault.address == Address::New) {
        return Some(
            "If your instances keep their addresses, set them with `Simulation::address`, or leave out `FaultKind::NewAddress`.",
        );
    }
    if failed.faults.is_empty() || !matches!(breakdown.cause, Cause::Exit(_)) {
        return None;
    }
    let host = failed.profile.hosts.iter().find(|host| host.name == breakdown.host)?;
    Some(match host.role {
        Role::Service => {
            "An instance is restarted after an error only between the first fault and the recovery. If a long timeout has delayed the error, raise `Simulation::time_scale`."
        }
        Role::Dependency | Role::Client => {
            "Only the instances of a service are restarted after an error, and faults may begin with the run. Retry this call, move it into `Process::check`, or leave out `FaultKind::DuringStartup`."
        }
    })
}

fn timeline(failed: &Outcome) -> String {
    let full = failed.timeline.full();
    if wants_everything() {
        return full.join("\n");
    }
    let mut lines = failed.timeline.excerpt();
    if lines.len() < full.len() {
        lines.push(format!("({TIMELINE_VARIABLE}=full shows all {} lines)", full.len()));
    }
    lines.join("\n")
}

fn wants_everything() -> bool {
    std::env::var_os(TIMELINE_VARIABLE).is_some_and(|value| value == "full")
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.paragraphs.join("\n\n"))
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}

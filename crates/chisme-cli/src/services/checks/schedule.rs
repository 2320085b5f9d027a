//! Repeats a health check at its interval and applies the `rise` and `fall` thresholds.
//!
//! A silent program is treated like a silent node. A check's first timeout only marks it as slow,
//! and the check fails once the silence has lasted for the node's `max_freeze`.

use std::time::Duration;

use humantime::format_duration;
use tokio::time::{Instant, MissedTickBehavior, sleep};

use super::excerpt::Excerpt;
use super::probe::{self, Prober};
use super::tcp::{Failure, is_resource_exhaustion};
use crate::api::health_check::{CheckPlan, CheckTarget};
use crate::services::clock::within;
use crate::services::desired::check::{CheckResult, Finding, Health, Reaction};

/// The lower bound to which [`CheckPlan::interval`] is clamped.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

const MAX_CHECK_INTERVAL: Duration = Duration::from_hours(24);

/// How often a [quiet](CheckPlan::quiet) check runs while it is slow or fails.
const QUIET_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A failure reason is truncated to this many characters.
const MAX_REASON_CHARS: usize = 256;

/// How long a check keeps its last result while the agent is out of file descriptors or other
/// resources. A brief overload should not fail healthy services, but a stale result cannot be
/// trusted forever.
const MAX_UNCHECKED_TIME: Duration = Duration::from_secs(30);

/// A check that sets no timeout gets its interval, within these bounds. Checking more often should
/// not make a check stricter, and Consul's default timeout is 10 s.
const MIN_DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a check waits for an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Patience {
    /// An answer within this time is timely.
    timeout: Duration,
    /// A silence of this length fails the check. Equal to `timeout` if that is a hard limit.
    max_silence: Duration,
}

/// How the service has answered the previous run.
#[derive(Clone, Copy)]
enum Pace {
    Timely,
    /// It answered after this long.
    Late(Duration),
    Silent,
}

/// One run of a check.
struct Run {
    /// `None` if there was no answer.
    outcome: Option<Result<CheckResult, Failure>>,
    output: Excerpt,
    pace: Pace,
}

/// Runs a check periodically and calls `changed` whenever the result changes, or the service
/// becomes slow. Switching between passing and failing takes `rise` consecutive successes or `fall`
/// consecutive failures.
pub(crate) async fn repeat(
    mut prober: Prober,
    max_freeze: Duration,
    mut changed: impl AsyncFnMut(Finding),
) {
    let patience = Patience::new(&prober.plan, max_freeze);
    let mut begin = tokio::time::interval(interval(&prober.plan));
    begin.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut streak = Streak::default();
    let mut reported: Option<CheckResult> = None;
    let mut pace = Pace::Timely;
    let mut unchecked_since = None;
    loop {
        let known = prober.hangs.reaction();
        tokio::select! {
            biased;
            () = prober.hangs.changed() => {
                // A first reaction is worth saving, but is no reason for another run.
                if known == Reaction::Unknown {
                    if let Some(result) = &mut reported {
                        result.reaction = prober.hangs.reaction();
                        changed(Finding::Result(result.clone())).await;
                    }
                    continue;
                }
            }
            _ = begin.tick() => {}
        }
        let spare = prober.fresh_copy();
        let on_timeout = async {
            match pace {
                Pace::Timely => {
                    // Forget the last result, so that the next one is reported and clears the mark.
                    reported = None;
                    changed(Finding::Slow(no_response(patience.timeout))).await;
                }
                // Further requests would only add to the load of a server that is known to be slow.
                Pace::Late(delay) => sleep(delay * 2).await,
                Pace::Silent => {}
            }
            retry_until_passed(spare, patience.timeout).await
        };
        let run = run_once(&mut prober, patience, on_timeout).await;
        pace = run.pace;
        if run.outcome.is_none() && patience.tolerates_slowness() {
            // The silence has lasted for `fall` intervals already.
            streak = Streak::failing();
        }
        let Some(result) = run.into_result(&prober, patience, &mut unchecked_since) else {
            continue;
        };
        if prober.plan.quiet && (result.health != Health::Passing || result.slow.is_some()) {
            begin.reset_after(interval_in_doubt(&prober.plan));
        }
        if streak.add(result.health, &prober.plan) && reported.as_ref() != Some(&result) {
            reported = Some(result.clone());
            changed(Finding::Result(result)).await;
        }
    }
}

fn interval(plan: &CheckPlan) -> Duration {
    plan.interval.clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL)
}

/// Returns the interval while a check is slow or fails.
fn interval_in_doubt(plan: &CheckPlan) -> Duration {
    if plan.quiet { interval(plan).min(QUIET_RETRY_INTERVAL) } else { interval(plan) }
}

impl Patience {
    fn new(plan: &CheckPlan, max_freeze: Duration) -> Self {
        let default = interval_in_doubt(plan).clamp(MIN_DEFAULT_TIMEOUT, MAX_DEFAULT_TIMEOUT);
        let timeout = plan.timeout.unwrap_or(default).min(MAX_CHECK_INTERVAL);
        // A timeout that the user has set is a hard limit. The `port` check has its own way of
        // waiting for `max_freeze`: see `hang`.
        if plan.timeout.is_some() || plan.target == CheckTarget::Port {
            return Self { timeout, max_silence: timeout };
        }
        let intervals = interval(plan) * u32::from(plan.fall.get());
        let max_silence = max_freeze.max(intervals).clamp(timeout, MAX_CHECK_INTERVAL);
        Self { timeout, max_silence }
    }

    fn tolerates_slowness(self) -> bool {
        self.max_silence > self.timeout
    }
}

/// Runs a check once. If it waits beyond its timeout, `on_timeout` runs meanwhile, and
/// whichever finishes first is the result.
async fn run_once(
    prober: &mut Prober,
    patience: Patience,
    on_timeout: impl Future<Output = Run>,
) -> Run {
    let dialer = prober.dialer.clone();
    let _permit = dialer.permit(&prober.plan.target).await;
    let started = Instant::now();
    let mut output = Excerpt::default();
    let mut request = Box::pin(prober.run(&mut output));
    let mut outcome = within(patience.timeout, &mut request).await;
    let is_late = outcome.is_none();
    if is_late && patience.tolerates_slowness() {
        tokio::select! {
            biased;
            retry = on_timeout => return retry,
            late = within(patience.max_silence - patience.timeout, &mut request) => outcome = late,
        }
    }
    drop(request);
    let pace = match outcome {
        None => Pace::Silent,
        Some(_) if is_late => Pace::Late(started.elapsed()),
        Some(_) => Pace::Timely,
    };
    Run { outcome, output, pace }
}

/// Sends a request every `timeout`, until one passes in time. The request that is still open may be
/// lost or unlucky, and would then hide that the service works.
///
/// A failure does not count, because the open request may cause it, for example by holding a lock.
async fn retry_until_passed(mut prober: Prober, timeout: Duration) -> Run {
    let dialer = prober.dialer.clone();
    let mut begin = tokio::time::interval(timeout);
    begin.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        begin.tick().await;
        let _permit = dialer.permit(&prober.plan.target).await;
        let mut output = Excerpt::default();
        let outcome = within(timeout, Box::pin(prober.run(&mut output))).await;
        if matches!(&outcome, Some(Ok(result)) if result.health != Health::Critical) {
            return Run { outcome, output, pace: Pace::Timely };
        }
    }
}

impl Run {
    /// Returns `None` if the agent lacks the resources to run the check for now.
    fn into_result(
        self,
        prober: &Prober,
        patience: Patience,
        unchecked_since: &mut Option<Instant>,
    ) -> Option<CheckResult> {
        let is_silent = self.outcome.is_none();
        let reaction = match prober.hangs.reaction() {
            // A connection times out if a busy or hung server's queue is full. That is silence,
            // too.
            Reaction::Reacts if is_silent => Reaction::Silent,
            Reaction::Unknown if is_silent && prober.plan.target == CheckTarget::Port => {
                Reaction::QueueFull
            }
            reaction => reaction,
        };
        let outcome = self.outcome.unwrap_or_else(|| Err(no_response(patience.max_silence).into()));
        let mut result = CheckResult { reaction, ..result_of(outcome, unchecked_since)? };
        if result.health != Health::Passing {
            result.output = self.output.into_text();
        }
        if matches!(self.pace, Pace::Late(_)) && result.health != Health::Critical {
            result.slow = Some(no_response(patience.timeout));
        }
        Some(result)
    }
}

fn no_response(time: Duration) -> String {
    format!("no response within {}", format_duration(time))
}

/// Converts the outcome of a run into a check result. Returns `None`, keeping the previous result,
/// if the agent has been out of resources for less than [`MAX_UNCHECKED_TIME`].
fn result_of(
    outcome: Result<CheckResult, Failure>,
    unchecked_since: &mut Option<Instant>,
) -> Option<CheckResult> {
    match outcome {
        Err(error) if is_resource_exhaustion(&*error) => {
            if unchecked_since.get_or_insert_with(Instant::now).elapsed() < MAX_UNCHECKED_TIME {
                return None;
            }
            Some(critical(&format!("the agent cannot run the check: {}", probe::reason(&*error))))
        }
        outcome => {
            *unchecked_since = None;
            Some(outcome.unwrap_or_else(|error| critical(&probe::reason(&*error))))
        }
    }
}

fn critical(reason: &str) -> CheckResult {
    CheckResult::new(Health::Critical, reason.chars().take(MAX_REASON_CHARS).collect::<String>())
}

/// Counts consecutive successes or failures.
#[derive(Debug, Default)]
struct Streak {
    works: Option<bool>,
    count: u32,
    /// The outcome of the last streak that reached its `rise` or `fall` threshold.
    known: Option<bool>,
}

impl Streak {
    /// Returns a streak of failures that has reached its threshold.
    const fn failing() -> Self {
        Self { works: Some(false), count: 0, known: Some(false) }
    }

    /// Records a result and returns whether the `rise` and `fall` thresholds allow reporting it. A
    /// warning counts as a success.
    fn add(&mut self, health: Health, plan: &CheckPlan) -> bool {
        let works = health != Health::Critical;
        self.count = if self.works == Some(works) { self.count.saturating_add(1) } else { 1 };
        self.works = Some(works);
        let needed = if works { plan.rise } else { plan.fall };
        if self.count >= u32::from(needed.get()) {
            self.known = self.works;
        }
        self.known == self.works
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use chisme::internal::{Resolver, ResolverSettings};
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
    use tokio::time::timeout;

    use super::*;
    use crate::services::checks::hang::HangWatch;
    use crate::services::checks::tcp::Dialer;
    use crate::services::desired::check::ExitOne;

    fn prober(plan: CheckPlan) -> Prober {
        let dialer = Dialer::new(Resolver::new(ResolverSettings::default()));
        let hangs = HangWatch::new(Reaction::Unknown, Duration::from_secs(10));
        Prober { plan, exit_one: ExitOne::Fails, dialer, port: None, hangs }
    }

    const MAX_FREEZE: Duration = Duration::from_secs(10);

    /// Repeats a check until `expect`, which gets its findings, has finished.
    async fn follow(
        plan: CheckPlan,
        max_freeze: Duration,
        expect: impl AsyncFnOnce(&mut UnboundedReceiver<Finding>),
    ) {
        let (sender, mut findings) = unbounded_channel();
        tokio::select! {
            () = repeat(prober(plan), max_freeze, async |finding| _ = sender.send(finding)) => {}
            () = expect(&mut findings) => {}
        }
    }

    fn script(command: &str) -> CheckPlan {
        CheckPlan::from(CheckTarget::Command(command.to_owned()))
    }

    #[tokio::test(start_paused = true)]
    async fn silence_marks_the_service_as_slow_and_fails_it_after_max_freeze_or_fall_intervals() {
        for (interval, fall, slow_after, fails_after) in [
            (200, 1, 1, 10),
            (1_000, 3, 1, 10),
            (1_000, 20, 1, 20),
            (5_000, 1, 5, 10),
            (30_000, 1, 10, 30),
        ] {
            let mut plan = script("sleep 600");
            plan.interval = Duration::from_millis(interval);
            plan.fall = fall.try_into().expect("above 0");
            let started = Instant::now();
            follow(plan, MAX_FREEZE, async |findings| {
                let slow = Finding::Slow(format!("no response within {slow_after}s"));
                assert_eq!(findings.recv().await, Some(slow));
                assert_eq!(started.elapsed().as_secs(), slow_after);
                let failure = critical(&format!("no response within {fails_after}s"));
                assert_eq!(findings.recv().await, Some(Finding::Result(failure)));
                assert_eq!(started.elapsed().as_secs(), fails_after);
            })
            .await;
        }
    }

    #[tokio::test]
    async fn late_answer_keeps_the_mark_and_a_timely_one_clears_it() {
        let slow = tempfile::NamedTempFile::new().expect("a temporary file").into_temp_path();
        let plan = script(&format!("if test -e '{}'; then sleep 1.2; fi", slow.display()));
        follow(plan, Duration::from_secs(600), async |findings| {
            let reason = "no response within 1s".to_owned();
            assert_eq!(findings.recv().await, Some(Finding::Slow(reason.clone())));
            let passing = CheckResult::new(Health::Passing, "");
            let late = CheckResult { slow: Some(reason), ..passing.clone() };
            assert_eq!(findings.recv().await, Some(Finding::Result(late)));
            slow.close().expect("removed");
            assert_eq!(findings.recv().await, Some(Finding::Result(passing)));
        })
        .await;
    }

    #[tokio::test]
    async fn first_request_stays_open_beside_the_retries() {
        // The first run takes 1.2 s, and all later ones fail.
        let dir = tempfile::tempdir().expect("a temporary directory");
        let once = format!("mkdir '{}/first' && sleep 1.2", dir.path().display());
        follow(script(&once), Duration::from_secs(600), async |findings| {
            assert_matches!(findings.recv().await, Some(Finding::Slow(_)));
            let late = timeout(Duration::from_secs(60), findings.recv()).await;
            assert!(
                matches!(late, Ok(Some(Finding::Result(late))) if late.health == Health::Passing)
            );
        })
        .await;
    }

    #[tokio::test]
    async fn lost_requests_do_not_keep_the_service_slow() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let twice =
            format!("cd '{}'; if mkdir 1 || mkdir 2; then sleep 600; fi", dir.path().display());
        follow(script(&twice), Duration::from_secs(600), async |findings| {
            assert_matches!(findings.recv().await, Some(Finding::Slow(_)));
            let passing = Finding::Result(CheckResult::new(Health::Passing, ""));
            let cleared = async { while findings.recv().await.as_ref() != Some(&passing) {} };
            timeout(Duration::from_secs(60), cleared).await.expect("the mark is cleared");
        })
        .await;
    }

    #[test]
    fn rise_and_fall_count_consecutive_results() {
        let mut plan = CheckPlan::from(CheckTarget::Command("true".to_owned()));
        (plan.rise, plan.fall) = (2.try_into().expect("above 0"), 3.try_into().expect("above 0"));
        let mut streak = Streak::default();
        let mut changes = String::new();
        for result in "--+---+-++--+-++---".chars() {
            let health = if result == '+' { Health::Passing } else { Health::Critical };
            changes.push(if streak.add(health, &plan) { result } else { '.' });
        }
        assert_eq!(changes, ".....-.-.+..+.++..-");
    }

    #[tokio::test(start_paused = true)]
    async fn check_that_the_agent_cannot_run_fails_after_thirty_seconds() {
        let mut unchecked_since = None;
        for (seconds, health) in [(0, None), (29, None), (1, Some(Health::Critical))] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            let error = std::io::Error::from(rustix::io::Errno::MFILE);
            let result = result_of(Err(error.into()), &mut unchecked_since);
            assert_eq!(result.map(|result| result.health), health);
        }
    }

    /// The check has no service, so each run fails at once, and `fall` counts the runs.
    #[tokio::test(start_paused = true)]
    async fn interval_is_the_time_between_two_checks_whatever_the_timeout() {
        let secs = Duration::from_secs;
        let default = CheckPlan::from(CheckTarget::Port);
        for (plan, expected) in [
            (default.clone(), secs(3)),
            (CheckPlan { interval: secs(2), ..default.clone() }, secs(6)),
            (CheckPlan { interval: secs(4), quiet: true, ..default.clone() }, secs(3)),
            (CheckPlan { interval: secs(2), timeout: Some(secs(30)), ..default }, secs(6)),
        ] {
            let plan = CheckPlan { fall: 4.try_into().expect("above 0"), ..plan };
            let started = Instant::now();
            follow(plan, MAX_FREEZE, async |findings| _ = findings.recv().await).await;
            assert_eq!(started.elapsed(), expected, "the time until the fourth check");
        }
    }

    #[tokio::test]
    async fn hanging_check_fails_after_the_configured_timeout() {
        let works =
            tempfile::NamedTempFile::new().expect("create a temporary file").into_temp_path();
        let command = format!("test -e '{}' || sleep 30", works.display());
        let mut plan = CheckPlan::from(CheckTarget::Command(command));
        plan.timeout = Some(Duration::from_millis(1_500));
        follow(plan, MAX_FREEZE, async |findings| {
            // Wait for the first passing result, since early runs may time out on a busy machine.
            let passing = Finding::Result(CheckResult::new(Health::Passing, ""));
            while findings.recv().await.as_ref() != Some(&passing) {}
            works.close().expect("removed");
            let failed = timeout(Duration::from_secs(60), findings.recv()).await;
            assert_eq!(failed, Ok(Some(Finding::Result(critical("no response within 1s 500ms")))));
        })
        .await;
    }
}

//! Repeats a health check at its interval and applies the `rise` and `fall` thresholds.

use std::time::Duration;

use humantime::format_duration;
use tokio::time::{Instant, MissedTickBehavior};

use super::excerpt::Excerpt;
use super::probe::{self, Prober};
use super::tcp::{Failure, is_resource_exhaustion};
use crate::agent::clock::within;
use crate::agent::desired::check::{CheckResult, Health, Reaction};
use crate::api::health_check::{CheckPlan, CheckTarget};

/// The lower bound to which [`CheckPlan::interval`] is clamped.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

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

/// Runs a check periodically and calls `changed` whenever the result changes. Switching between
/// passing and failing takes `rise` consecutive successes or `fall` consecutive failures.
pub(crate) async fn repeat(mut prober: Prober, mut changed: impl AsyncFnMut(CheckResult)) {
    let interval = prober.plan.interval.clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
    let default_timeout = interval.clamp(MIN_DEFAULT_TIMEOUT, MAX_DEFAULT_TIMEOUT);
    let timeout = prober.plan.timeout.unwrap_or(default_timeout).min(MAX_CHECK_INTERVAL);
    let mut begin = tokio::time::interval(interval);
    begin.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut streak = Streak::default();
    let mut reported: Option<CheckResult> = None;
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
                        changed(result.clone()).await;
                    }
                    continue;
                }
            }
            _ = begin.tick() => {}
        }
        let Some(result) = run_once(&mut prober, timeout, &mut unchecked_since).await else {
            continue;
        };
        if streak.add(result.health, &prober.plan) && reported.as_ref() != Some(&result) {
            reported = Some(result.clone());
            changed(result).await;
        }
    }
}

/// Runs a check once. Returns `None` if the agent lacks the resources for now.
async fn run_once(
    prober: &mut Prober,
    timeout: Duration,
    unchecked_since: &mut Option<Instant>,
) -> Option<CheckResult> {
    let dialer = prober.dialer.clone();
    let permit = dialer.permit(&prober.plan.target).await;
    let mut output = Excerpt::default();
    let outcome = within(timeout, prober.run(&mut output)).await;
    drop(permit);
    let reaction = match prober.hangs.reaction() {
        // A connection times out if a busy or hung server's queue is full. That is silence, too.
        Reaction::Reacts if outcome.is_none() => Reaction::Silent,
        Reaction::Unknown if outcome.is_none() && prober.plan.target == CheckTarget::Port => {
            Reaction::QueueFull
        }
        reaction => reaction,
    };
    let outcome = outcome
        .unwrap_or_else(|| Err(format!("no response within {}", format_duration(timeout)).into()));
    let mut result = CheckResult { reaction, ..result_of(outcome, unchecked_since)? };
    if result.health != Health::Passing {
        result.output = output.into_text();
    }
    Some(result)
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
    use chisme::internal::{Resolver, ResolverSettings};
    use tokio::time::timeout;

    use super::*;
    use crate::agent::checks::hang::HangWatch;
    use crate::agent::checks::tcp::Dialer;
    use crate::agent::desired::check::ExitOne;

    fn prober(plan: CheckPlan) -> Prober {
        let dialer = Dialer::new(Resolver::new(ResolverSettings::default()));
        let hangs = HangWatch::new(Reaction::Unknown, Duration::from_secs(10));
        Prober { plan, exit_one: ExitOne::Fails, dialer, port: None, hangs }
    }

    #[tokio::test(start_paused = true)]
    async fn default_timeout_is_the_interval_between_1_s_and_10_s() {
        for (interval, expected) in [(200, "1s"), (1_000, "1s"), (5_000, "5s"), (60_000, "10s")] {
            let mut plan = CheckPlan::from(CheckTarget::Command("sleep 600".to_owned()));
            plan.interval = Duration::from_millis(interval);
            let (sender, mut results) = tokio::sync::mpsc::unbounded_channel();
            let result = tokio::select! {
                () = repeat(prober(plan), async |result| _ = sender.send(result)) => None,
                result = results.recv() => result,
            };
            assert_eq!(result, Some(critical(&format!("no response within {expected}"))));
        }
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
            (CheckPlan { interval: secs(2), timeout: Some(secs(30)), ..default }, secs(6)),
        ] {
            let plan = CheckPlan { fall: 4.try_into().expect("above 0"), ..plan };
            let (sender, mut results) = tokio::sync::mpsc::unbounded_channel();
            let started = Instant::now();
            tokio::select! {
                () = repeat(prober(plan), async |result| _ = sender.send(result)) => {}
                _ = results.recv() => {}
            }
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
        let (sender, mut results) = tokio::sync::mpsc::unbounded_channel();
        let watched =
            repeat(prober(plan), async |result| sender.send(result).expect("the channel is open"));
        let expected = async {
            // Wait for the first passing result, since early runs may time out on a busy machine.
            while results.recv().await != Some(CheckResult::new(Health::Passing, "")) {}
            works.close().expect("removed");
            let failed = timeout(Duration::from_secs(60), results.recv()).await;
            assert_eq!(failed, Ok(Some(critical("no response within 1s 500ms"))));
        };
        tokio::select! {
            () = watched => {}
            () = expected => {}
        }
    }
}

//! Repeats a health check at its interval and applies the `rise` and `fall` thresholds.

use std::time::Duration;

use humantime::format_duration;
use tokio::time::{Instant, MissedTickBehavior};

use super::excerpt::Excerpt;
use super::probe;
use super::published::PublishedPort;
use super::tcp::{Dialer, Failure, is_resource_exhaustion};
use crate::agent::clock::within;
use crate::agent::desired::check::{CheckResult, Health};
use crate::api::health_check::CheckPlan;

/// The lower bound to which [`CheckPlan::interval`] is clamped.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(200);

const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// A failure reason is truncated to this many characters.
const MAX_REASON_CHARS: usize = 256;

/// How long a check keeps its last result while the agent is out of file descriptors or other
/// resources. A brief overload should not fail healthy services, but a stale result cannot be
/// trusted forever.
const MAX_UNCHECKED_TIME: Duration = Duration::from_secs(30);

/// The timeout for checks that do not set one. Half the check's interval is used instead if that is
/// shorter.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a check periodically and calls `changed` whenever the result changes. Switching between
/// passing and failing takes `rise` consecutive successes or `fall` consecutive failures.
///
/// If `port` is given, also verifies the service's published addresses.
pub(crate) async fn repeat(
    plan: CheckPlan,
    dialer: Dialer,
    mut port: Option<PublishedPort>,
    mut changed: impl AsyncFnMut(CheckResult),
) {
    let interval = plan.interval.clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
    let timeout = plan.timeout.unwrap_or(DEFAULT_TIMEOUT.min(interval / 2)).min(MAX_CHECK_INTERVAL);
    let mut begin = tokio::time::interval(interval - timeout.min(interval / 2));
    begin.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut streak = Streak::default();
    let mut reported = None;
    let mut unchecked_since = None;
    loop {
        begin.tick().await;
        let permit = dialer.permit(&plan.target).await;
        let mut output = Excerpt::default();
        let outcome = within(timeout, probe::run(&plan, &dialer, port.as_mut(), &mut output)).await;
        drop(permit);
        let outcome = outcome.unwrap_or_else(|| {
            Err(format!("no response within {}", format_duration(timeout)).into())
        });
        let Some(mut result) = result_of(outcome, &mut unchecked_since) else { continue };
        if result.health != Health::Passing {
            result.output = output.into_text();
        }
        if streak.add(result.health, &plan) && reported.as_ref() != Some(&result) {
            reported = Some(result.clone());
            changed(result).await;
        }
    }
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
    use crate::api::health_check::CheckTarget;

    fn dialer() -> Dialer {
        Dialer::new(Resolver::new(ResolverSettings::default()))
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

    #[tokio::test]
    async fn checks_are_paced_by_the_interval() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let server = listener.local_addr().expect("bound").to_string();
        let mut plan = CheckPlan::from(CheckTarget::Tcp(server));
        (plan.interval, plan.timeout) = (Duration::from_millis(400), Some(Duration::from_secs(1)));
        let started = Instant::now();
        let four_checks = async {
            for _ in 0..4 {
                listener.accept().await.expect("a check");
            }
        };
        tokio::select! {
            () = repeat(plan, dialer(), None, async |_| ()) => {}
            () = four_checks => {}
        }
        assert!(started.elapsed() >= Duration::from_millis(600), "{:?}", started.elapsed());
    }

    #[tokio::test]
    async fn hanging_check_fails_after_the_configured_timeout() {
        let works =
            tempfile::NamedTempFile::new().expect("create a temporary file").into_temp_path();
        let command = format!("test -e '{}' || sleep 30", works.display());
        let mut plan = CheckPlan::from(CheckTarget::Command(command));
        plan.timeout = Some(Duration::from_millis(1_500));
        let (sender, mut results) = tokio::sync::mpsc::unbounded_channel();
        let watched = repeat(plan, dialer(), None, async |result| {
            sender.send(result).expect("the channel is open")
        });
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

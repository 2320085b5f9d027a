//! Repeats a health check at its interval, and applies the `rise` and `fall` thresholds.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::MissedTickBehavior;

use super::probe::Outcome;
use super::published::PublishedPort;
use super::tls::Verification;
use crate::agent::timeout::within;
use crate::api::health_check::{Check, CheckPlan};

/// The limits of [`CheckPlan::interval`].
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(200);

const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The maximum length of the reason for a failure, in characters. It travels to all members.
const MAX_REASON_CHARS: usize = 120;

/// The timeout of a check without one of its own.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);

/// What the checks have found: why the service fails, or that it works, perhaps only at this address.
pub(crate) type Verdict = Result<Option<IpAddr>, String>;

/// Repeats a check for ever. Calls `changed` when `rise` checks in a row have succeeded or `fall` have failed, if that
/// differs from what it was told last. With `port`, the service must also listen where it is published.
pub(crate) async fn repeat(
    plan: CheckPlan,
    mut port: Option<PublishedPort>,
    mut changed: impl AsyncFnMut(Verdict),
) {
    let interval = plan.interval.clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
    let timeout = plan.timeout.unwrap_or(DEFAULT_TIMEOUT.min(interval / 2)).min(MAX_CHECK_INTERVAL);
    let mut begin = tokio::time::interval(interval - timeout.min(interval / 2));
    begin.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut streak = Streak::default();
    let mut published = None;
    loop {
        begin.tick().await;
        let verdict = match within(timeout, run(&plan, port.as_mut())).await {
            Some(Ok(Outcome::Unknown)) => continue,
            Some(Ok(Outcome::Works(address))) => Ok(address),
            Some(Err(reason)) => Err(reason.chars().take(MAX_REASON_CHARS).collect()),
            None => Err(format!("no response within {}", humantime::format_duration(timeout))),
        };
        let has_changed = streak.add(verdict.is_ok(), &plan);
        // The reason of a failure may change, and so may the address at which the service works.
        let has_news =
            streak.known == Some(verdict.is_ok()) && published.as_ref() != Some(&verdict);
        if has_changed || has_news {
            published = Some(verdict.clone());
            changed(verdict).await;
        }
    }
}

async fn run(plan: &CheckPlan, port: Option<&mut PublishedPort>) -> Result<Outcome, String> {
    let verification =
        if plan.tls_skip_verify { Verification::Skip } else { Verification::SystemRoots };
    match (&plan.target, port) {
        (Check::Port, Some(port)) => port.connect().await,
        (check, Some(port)) => port.confirm(check, check.run(verification).await).await,
        (check, None) => check.run(verification).await,
    }
}

/// The latest results with the same outcome.
#[derive(Debug, Default)]
struct Streak {
    works: Option<bool>,
    count: u32,
    /// Whether the service works, as `rise` and `fall` define it.
    known: Option<bool>,
}

impl Streak {
    /// Adds a result. Returns whether this changes what is known about the service.
    fn add(&mut self, works: bool, plan: &CheckPlan) -> bool {
        self.count = if self.works == Some(works) { self.count.saturating_add(1) } else { 1 };
        self.works = Some(works);
        let needed = if works { plan.rise } else { plan.fall };
        if self.known == self.works || self.count < u32::from(needed.get()) {
            return false;
        }
        self.known = self.works;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio::time::timeout;

    use super::*;

    #[test]
    fn rise_and_fall_count_checks_in_a_row() {
        let mut plan = CheckPlan::from(Check::Command("true".to_owned()));
        (plan.rise, plan.fall) = (2.try_into().expect("above 0"), 3.try_into().expect("above 0"));
        let mut streak = Streak::default();
        let mut changes = String::new();
        for result in "--+---+-++--+-++---".chars() {
            let is_change = streak.add(result == '+', &plan);
            changes.push(if is_change { result } else { '.' });
        }
        assert_eq!(changes, ".....-...+........-");
    }

    #[tokio::test]
    async fn checks_begin_at_regular_times() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let server = listener.local_addr().expect("bound").to_string();
        let mut plan = CheckPlan::from(Check::Tcp(server));
        (plan.interval, plan.timeout) = (Duration::from_millis(400), Some(Duration::from_secs(1)));
        let started = Instant::now();
        let four_checks = async {
            for _ in 0..4 {
                listener.accept().await.expect("a check");
            }
        };
        tokio::select! {
            () = repeat(plan, None, async |_| ()) => {}
            () = four_checks => {}
        }
        assert!(started.elapsed() >= Duration::from_millis(600), "{:?}", started.elapsed());
    }

    #[tokio::test]
    async fn hanging_service_fails_after_its_own_timeout() {
        let works = tempfile::NamedTempFile::new().expect("made").into_temp_path();
        let command = format!("test -e {} || sleep 30", works.display());
        let mut plan = CheckPlan::from(Check::Command(command));
        plan.timeout = Some(Duration::from_millis(1_500));
        let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
        let watched = repeat(plan, None, async |result| tell.send(result).expect("it is open"));
        let expected = async {
            // On a busy machine, the first commands may not start in time.
            while told.recv().await != Some(Ok(None)) {}
            works.close().expect("removed");
            let failed = timeout(Duration::from_secs(60), told.recv()).await;
            assert_eq!(failed, Ok(Some(Err("no response within 1s 500ms".to_owned()))));
        };
        tokio::select! {
            () = watched => {}
            () = expected => {}
        }
    }
}

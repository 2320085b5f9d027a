//! Repeats a health check at its interval, and applies the `rise` and `fall` thresholds.

use std::time::Duration;

use tokio::time::MissedTickBehavior;

use super::probe::Outcome;
use crate::agent::timeout::within;
use crate::api::health_check::CheckPlan;

/// The limits of [`CheckPlan::interval`].
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(200);

const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The maximum length of the reason for a failure, in characters. It travels to all members.
const MAX_REASON_CHARS: usize = 120;

/// Repeats a check for ever. Calls `changed` when `rise` checks in a row have succeeded or `fall` have failed, if that
/// differs from what it was told last.
pub(crate) async fn repeat(plan: CheckPlan, mut changed: impl AsyncFnMut(Result<(), String>)) {
    let interval = plan.interval.clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
    let check_timeout = plan.timeout.min(interval / 2);
    let mut begin = tokio::time::interval(interval - check_timeout);
    begin.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut streak = Streak::default();
    loop {
        begin.tick().await;
        let result = match within(check_timeout, plan.target.run()).await {
            Some(Ok(Outcome::Unknown)) => continue,
            Some(Ok(Outcome::Works)) => Ok(()),
            Some(Err(reason)) => Err(reason),
            None => Err(format!("no answer within {}", humantime::format_duration(check_timeout))),
        };
        if streak.add(result.is_ok(), &plan) {
            changed(result.map_err(|reason| reason.chars().take(MAX_REASON_CHARS).collect())).await;
        }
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
    use crate::api::health_check::Check;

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
        (plan.interval, plan.timeout) = (Duration::from_millis(400), Duration::from_secs(1));
        let started = Instant::now();
        let four_checks = async {
            for _ in 0..4 {
                listener.accept().await.expect("a check");
            }
        };
        tokio::select! {
            () = repeat(plan, async |_| ()) => {}
            () = four_checks => {}
        }
        assert!(started.elapsed() >= Duration::from_millis(600), "{:?}", started.elapsed());
    }

    #[tokio::test]
    async fn hanging_service_fails_within_interval() {
        let works = tempfile::NamedTempFile::new().expect("made").into_temp_path();
        let command = format!("test -e {} || sleep 30", works.display());
        let mut plan = CheckPlan::from(Check::Command(command));
        plan.timeout = Duration::from_secs(30);
        let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
        let watched = repeat(plan, async |result| tell.send(result).expect("it is open"));
        let expected = async {
            // On a busy machine, the first commands may not start in time.
            while told.recv().await != Some(Ok(())) {}
            works.close().expect("removed");
            let failed = timeout(Duration::from_secs(60), told.recv()).await;
            assert_eq!(failed, Ok(Some(Err("no answer within 1s".to_owned()))));
        };
        tokio::select! {
            () = watched => {}
            () = expected => {}
        }
    }
}

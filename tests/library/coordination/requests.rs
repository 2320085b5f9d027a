//! Simulated requests that hold keys, and a checker that no two hosts work on one key at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chisme::{KeyGuard, Owners};
use chisme_sim::millis;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// How long before its deadline a worker stops. The margin is needed because timers round up to
/// whole milliseconds.
pub(super) const TIMER_SLACK: Duration = millis(2);

pub(super) const KEYS: u8 = 16;

/// The time between two requests for a key. It is no divisor of the protocol's intervals.
const REQUEST_INTERVAL: Duration = millis(70);

/// How long a request works on its key.
#[derive(Clone, Copy)]
pub(super) enum RequestTime {
    /// For this time, without looking at its guard. Several requests for a key overlap.
    Fixed(Duration),
    /// For as long as its guard allows: until the stop time has passed after `lost`.
    Longest,
}

/// The requests in flight on all hosts.
#[derive(Clone, Default)]
pub(super) struct Requests(Arc<Mutex<InFlight>>);

#[derive(Default)]
pub(super) struct InFlight {
    /// The number of requests for each key and host.
    counts: BTreeMap<(u8, &'static str), usize>,
    tasks: BTreeMap<&'static str, JoinSet<()>>,
    pub(super) begun: usize,
    pub(super) violations: Vec<String>,
}

/// The requests that one process gets.
#[derive(Clone, Copy)]
pub(super) struct Load {
    pub(super) host: &'static str,
    pub(super) time: RequestTime,
    pub(super) clock_rate: f64,
}

impl Requests {
    pub(super) fn lock(&self) -> MutexGuard<'_, InFlight> {
        self.0.lock().expect("no task panics")
    }

    /// Begins requests for all keys that `owners` owns. They outlive this future.
    pub(super) async fn accept(self, owners: Owners, load: Load) {
        loop {
            for key in 0..KEYS {
                let is_busy = self.lock().counts.contains_key(&(key, load.host));
                if is_busy && matches!(load.time, RequestTime::Longest) {
                    continue;
                }
                if let Some(guard) = owners.hold([key]) {
                    self.begin(key, guard, load);
                }
            }
            sleep(REQUEST_INTERVAL).await;
        }
    }

    fn begin(&self, key: u8, guard: KeyGuard, load: Load) {
        let host = load.host;
        let mut all = self.lock();
        let rival = all.counts.keys().find(|(held, other)| *held == key && *other != host);
        if let Some(&(_, other)) = rival {
            all.violations.push(format!("{host} and {other} work on key {key} at once"));
        }
        *all.counts.entry((key, host)).or_default() += 1;
        all.begun += 1;

        let request = Request { requests: self.clone(), key, load, guard };
        let tasks = all.tasks.entry(host).or_default();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(request.run());
    }

    /// Ends the requests of a process that has crashed.
    pub(super) async fn abort(&self, host: &str) {
        let tasks = self.lock().tasks.remove(host);
        if let Some(mut tasks) = tasks {
            tasks.shutdown().await;
        }
    }
}

struct Request {
    requests: Requests,
    key: u8,
    load: Load,
    guard: KeyGuard,
}

impl Request {
    async fn run(self) {
        match self.load.time {
            RequestTime::Fixed(time) => sleep(time).await,
            RequestTime::Longest => {
                self.guard.lost().await;
                let left = self.guard.stop_time().div_f64(self.load.clock_rate);
                sleep(left.saturating_sub(TIMER_SLACK)).await;
            }
        }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        let mut all = self.requests.lock();
        *all.counts.entry((self.key, self.load.host)).or_default() -= 1;
        all.counts.retain(|_, count| *count > 0);
    }
}

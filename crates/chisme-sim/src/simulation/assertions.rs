//! Assertions about a cluster. Each failure describes what was found instead.

use std::collections::BTreeSet;
use std::time::Duration;

use chisme_proto::{Event, Instant, NodeName};

use super::SimCluster;
use super::state::{changes_of, some_of};
use crate::observers::{Deliveries, views};
use crate::world::{Host, describe, describe_cause, label};

/// The maximum number of changes listed in a failure message.
const MAX_LISTED: usize = 12;
const MAX_RECENT_EVENTS: usize = 8;

impl SimCluster {
    /// Panics unless a node sees exactly these members as up, including itself.
    #[track_caller]
    pub fn assert_view(&self, of: &str, is: &[&str]) {
        if let Some(wrong) = self.wrong_view(of, is) {
            self.fail(&wrong);
        }
    }

    /// Runs until a node sees exactly these members as up, including itself. Returns the elapsed
    /// time. Panics on timeout.
    #[track_caller]
    pub fn expect_view_within(&mut self, limit: Duration, of: &str, is: &[&str]) -> Duration {
        let since = self.now();
        self.run_until(limit, |cluster| cluster.wrong_view(of, is).is_none());
        if let Some(wrong) = self.wrong_view(of, is) {
            self.fail(&format!("not within {limit:?}: {wrong}"));
        }
        self.now() - since
    }

    /// Panics unless every running node has received each confirmed message older than `limit`, or
    /// has received `Missed` since that message was published.
    #[track_caller]
    pub fn assert_delivered(&self, limit: Duration) {
        if let Some(lost) = self.lost_message(limit) {
            self.fail(&lost);
        }
    }

    /// Returns how often subscribers have received `Missed`, excluding the first second after their
    /// own join.
    pub fn missed(&self) -> u64 {
        let deliveries: &Deliveries = self.world.observer().expect("every run has this observer");
        deliveries.missed
    }

    /// Describes the first confirmed message older than `limit` that a node has neither received
    /// nor reported as `Missed`.
    pub(crate) fn lost_message(&self, limit: Duration) -> Option<String> {
        let deliveries: &Deliveries = self.world.observer().expect("every run has this observer");
        deliveries.lost(&self.world, limit)
    }

    /// Panics if any process, including ended ones, has ever declared one of these machines down.
    #[track_caller]
    pub fn assert_never_down(&self, these: &[&str]) {
        let names: Vec<&NodeName> = these.iter().map(|of| &self.host(of).setup.name).collect();
        for host in &self.world.hosts {
            for (at, name) in &host.downs {
                if names.contains(&name) {
                    let when = *at - Instant::default();
                    let why = reason_of_down(host, name, *at);
                    self.fail(&format!(
                        "{} declared {} down at {when:?}{why}",
                        host.label,
                        label(name)
                    ));
                }
            }
        }
    }

    /// Panics unless every running node sees exactly the other running nodes.
    #[track_caller]
    pub fn assert_complete(&self) {
        if let Some(incomplete) = views::incomplete(&self.world) {
            self.fail(&(incomplete + &self.describe_unknown_seeds()));
        }
    }

    /// Returns a failure message suffix listing the configured seeds that match no machine, if any.
    fn describe_unknown_seeds(&self) -> String {
        let world = &self.world;
        let seeds =
            world.running().flat_map(|(host, _)| host.setup.seeds.as_ref().unwrap_or(&world.seeds));
        let unknown = seeds.filter(|seed| !world.labels.contains_key(*seed));
        let unknown: BTreeSet<&str> = unknown.map(String::as_str).collect();
        if unknown.is_empty() {
            return String::new();
        }
        format!("; these seeds are not machines: {}", some_of(unknown.into_iter()))
    }

    /// Runs until all views are complete. Returns the elapsed time. Panics on timeout.
    #[track_caller]
    pub fn expect_complete_within(&mut self, limit: Duration) -> Duration {
        let since = self.now();
        self.run_until(limit, Self::is_complete);
        self.assert_complete();
        self.now() - since
    }

    /// Runs until the condition holds, checked every 10 ms. Returns the elapsed time. Panics on
    /// timeout.
    #[track_caller]
    pub fn expect_within(
        &mut self,
        limit: Duration,
        what: &str,
        condition: impl Fn(&Self) -> bool,
    ) -> Duration {
        let since = self.now();
        if !self.run_until(limit, condition) {
            self.fail(&format!("not within {limit:?}: {what}"));
        }
        self.now() - since
    }

    /// Panics if a running node that is not in `except` has reported a change after `since`.
    #[track_caller]
    pub fn assert_quiet(&self, since: Instant, except: &[&str]) {
        for label in except {
            self.index(label); // panics if there is no such machine
        }
        if let Some(noise) = self.noise(since, except) {
            self.fail(&noise);
        }
    }

    /// Finds the first running node outside `except` that reported changes after `since`, and
    /// describes those changes.
    fn noise(&self, since: Instant, except: &[&str]) -> Option<String> {
        for label in self.running() {
            let mut changes = Vec::new();
            for (at, event) in &self.log(&label).events {
                if *at > since {
                    changes.extend(describe(event));
                }
            }
            if !changes.is_empty() && !except.contains(&label.as_str()) {
                let shown = &changes[..changes.len().min(MAX_LISTED)];
                return Some(format!("{label} reports {} changes: {shown:?}", changes.len()));
            }
        }
        None
    }

    /// Fails the test. The seed and the command that repeats the run are printed too.
    #[track_caller]
    pub fn fail(&self, what: &str) -> ! {
        panic!("after {:?}: {what}", self.elapsed())
    }

    /// Describes how the view of node `of` differs from the expected members `is`, including the
    /// events that led to the difference. Returns `None` if the view is as expected.
    fn wrong_view(&self, of: &str, is: &[&str]) -> Option<String> {
        let wanted: BTreeSet<String> = is.iter().map(|&label| label.to_owned()).collect();
        let seen = self.view_of(of);
        if seen == wanted {
            return None;
        }
        let missing: Vec<&str> = wanted.difference(&seen).map(String::as_str).collect();
        let surplus: Vec<&str> = seen.difference(&wanted).map(String::as_str).collect();
        let seen: Vec<&str> = seen.iter().map(String::as_str).collect();
        let mut parts = Vec::new();
        if !missing.is_empty() {
            parts.push(format!("{of} does not see {}", missing.join(", ")));
        }
        if !surplus.is_empty() {
            parts.push(format!("{of} should not see {}", surplus.join(", ")));
        }
        parts.push(format!("it sees {}", seen.join(", ")));
        let start = Instant::default();
        let mut events = Vec::new();
        for (at, change) in changes_of(self.host(of), start) {
            events.push(format!("{change} at {:?}", at - start));
        }
        let last = &events[events.len().saturating_sub(MAX_RECENT_EVENTS)..];
        parts.push(format!("its last events: {}", last.join(", ")));
        Some(parts.join("; "))
    }
}

/// Formats a Down event's cause as a failure message suffix. Empty if the reporting node has since
/// restarted, because that resets its event log.
fn reason_of_down(host: &Host, name: &NodeName, at: Instant) -> String {
    for (reported, event) in &host.log.events {
        if let Event::Down(member) = event
            && (*reported, &member.name) == (at, name)
            && let Some(cause) = &member.down_cause
        {
            return format!("; reason: {}", describe_cause(cause));
        }
    }
    String::new()
}

//! A run that advances step by step and records its history, for the playground and for reports.

use std::time::Duration;

use chisme_proto::Instant;

use super::error_log::Errors;
use super::formation::{form, observed};
use super::outcome::{
    Answers, Change, Flight, Impact, JobFigures, ProcessChange, Receipt, Verdict,
};
use super::run::verdict_of;
use crate::faults::FaultSpan;
use crate::observers::{Invariants, Judge, Leadership, Lookups, Recorder, TrafficMeter, Truth};
use crate::scenario::{Scenario, ScenarioError};
use crate::simulation::SimCluster;
use crate::world::{End, panics, seconds};

/// A running scenario. It behaves like [`run`](crate::run) with the same scenario and seed.
///
/// Time is measured from when the cluster formed, as in the fault schedule. To change the faults,
/// create a new `Live`: the history before the first changed fault stays the same.
///
/// ```
/// use chisme_sim::{Live, outcome::Seen, scenario::Scenario, secs};
///
/// let text = r#"
///     why = "A host dies."
///     expected = "The others notice."
///     source = "none"
///     nodes = { count = 5 }
///     fault = [{ at = "1s", power_off = "node[3]" }]
/// "#;
/// let mut live = Live::new(&Scenario::parse("dead-host", text)?, 7)?;
/// live.advance_to(secs(1));
/// let after = live.advance_to(secs(10));
/// let downs = after.changes.iter().filter(|change| change.to == Seen::Down);
/// assert_eq!(downs.count(), 4);
/// # Ok::<(), chisme_sim::scenario::ScenarioError>(())
/// ```
pub struct Live {
    cluster: SimCluster,
    start: Instant,
    /// Why the run ended early, if it did.
    ended: Option<Verdict>,
}

/// The events since the last call. Times are in seconds, and negative before the cluster formed.
#[derive(Clone, Debug, Default)]
pub struct HistoryPart {
    /// The changes to each node's view.
    pub changes: Vec<Change>,
    /// The process state changes.
    pub processes: Vec<ProcessChange>,
    /// Each change of what the views should show, with its time.
    pub truths: Vec<(f64, Truth)>,
    /// The datagrams that were sent.
    pub flights: Vec<Flight>,
    /// The published messages that nodes received.
    pub receipts: Vec<Receipt>,
    /// The moments at which the job or the service stopped or started working, in order.
    pub impacts: Vec<Impact>,
    /// The counters since the start.
    pub counts: Counts,
    /// Why the run ended: an invariant was violated, or a node panicked.
    pub ended: Option<Verdict>,
}

/// The counters of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub struct Counts {
    /// How the job has fared, if the scenario has one.
    pub job: Option<JobFigures>,
    /// The answers to lookups, if the scenario has a service.
    pub answers: Option<Answers>,
    /// The Down events since the fault schedule started.
    pub downs: u64,
    /// Running, reachable members that were declared down.
    pub false_downs: u64,
    /// Running, reachable members that were suspected.
    pub false_suspicions: u64,
    /// Datagrams sent.
    pub datagrams: u64,
    /// Payload bytes sent.
    pub bytes: u64,
    /// Processes that exist now.
    pub processes: usize,
}

impl Live {
    /// Starts the nodes and waits until all views are complete.
    ///
    /// # Errors
    /// Fails if a fault is invalid for the scenario's nodes.
    pub fn new(scenario: &Scenario, seed: u64) -> Result<Self, ScenarioError> {
        let scenario = scenario.drawn(seed)?.revalidated()?;
        let mut cluster = observed(seed);
        cluster.world.observe(Recorder::default());
        judge(&mut cluster).recorded = Some(Vec::new());
        let mut live = Self { cluster, start: Instant::default(), ended: None };
        live.attempt(|cluster| {
            form(cluster, &scenario);
            if !scenario.nodes.age.is_zero() || scenario.nodes.former_members > 0 {
                // Discard the warm-up traffic, which could fill the recorder and leave no room for
                // the datagrams sent during the faults.
                recorder(cluster).flights.clear();
            }
            let world = &mut cluster.world;
            let invariants: &mut Invariants =
                world.observer_mut().expect("every run has this observer");
            invariants.figures.downs = 0;
            if scenario.has_job() {
                world.observe(Leadership::new(world).recording(world));
            }
            if scenario.has_service() {
                world.observe(Lookups::new(world).recording());
            }
            for timed in &scenario.faults {
                cluster.faults.plan(timed.clone(), &mut cluster.world);
            }
        });
        live.start = live.cluster.now();
        Ok(live)
    }

    /// Returns the time since the cluster formed.
    pub fn now(&self) -> Duration {
        self.cluster.now() - self.start
    }

    /// Returns how long the nodes ran before the fault schedule started.
    pub fn start(&self) -> Duration {
        self.start - Instant::default()
    }

    /// Returns the names of all nodes in index order, including nodes added by faults.
    pub fn nodes(&self) -> Vec<String> {
        self.cluster.world.hosts.iter().map(|host| host.label.clone()).collect()
    }

    /// Returns the indices of the nodes that are candidates for the job.
    pub fn candidates(&self) -> Vec<usize> {
        self.cluster.world.candidates().collect()
    }

    /// Returns all faults, in scenario order.
    pub fn faults(&self) -> Vec<FaultSpan<'_>> {
        self.cluster.faults.spans(self.start)
    }

    /// Runs until `time` and returns the new events. Does not advance if `time` has passed or the
    /// run has ended.
    pub fn advance_to(&mut self, time: Duration) -> HistoryPart {
        let end = self.start + time;
        if self.ended.is_none() {
            self.attempt(|cluster| {
                cluster.run_to(end.max(cluster.now()));
                cluster.world.notify(|observer, world| observer.catch_up(world));
            });
        }
        self.events()
    }

    fn attempt(&mut self, work: impl FnOnce(&mut SimCluster)) {
        let errors = Errors::default();
        let cluster = &mut self.cluster;
        let name = format!("a live run, seed {}", cluster.rng_seed());
        let result = errors.listen(|| panics::catch(&name, || work(cluster)));
        self.ended = if let Err(cause) = result {
            Some(verdict_of(cause))
        } else if let Some(End::Violation(what)) = self.cluster.world.end() {
            Some(Verdict::Unsafe(what.clone()))
        } else {
            errors.first().map(|error| Verdict::Unsafe(format!("an error was logged: {error}")))
        };
    }

    fn counts(&self) -> Counts {
        let world = &self.cluster.world;
        let judge: &Judge = world.observer().expect("every run has this observer");
        let meter: &TrafficMeter = world.observer().expect("every run has this observer");
        let invariants: &Invariants = world.observer().expect("every run has this observer");
        Counts {
            job: world.observer().map(Leadership::figures),
            answers: world.observer::<Lookups>().map(|lookups| lookups.answers),
            downs: invariants.figures.downs,
            false_downs: judge.findings.false_downs,
            false_suspicions: judge.findings.false_suspicions,
            datagrams: self.cluster.datagrams_sent(),
            bytes: meter.total().bytes,
            processes: world.running().count(),
        }
    }

    fn impacts(&mut self) -> Vec<Impact> {
        let world = &mut self.cluster.world;
        let mut impacts = world.observer_mut().map(Leadership::take_impacts).unwrap_or_default();
        impacts.extend(world.observer_mut().map(Lookups::take_impacts).unwrap_or_default());
        impacts.sort_by(|one, other| one.at.total_cmp(&other.at));
        impacts
    }

    fn events(&mut self) -> HistoryPart {
        let mut truths = judge(&mut self.cluster).recorded.replace(Vec::new()).unwrap_or_default();
        let counts = self.counts();
        let mut impacts = self.impacts();
        let recorder = recorder(&mut self.cluster);
        let mut changes = std::mem::take(&mut recorder.changes);
        let mut processes = std::mem::take(&mut recorder.processes);
        let mut flights = std::mem::take(&mut recorder.flights);
        let mut receipts = std::mem::take(&mut recorder.receipts);
        let start = seconds(self.start);
        for (at, _) in &mut truths {
            *at -= start;
        }
        for impact in &mut impacts {
            impact.at -= start;
        }
        for receipt in &mut receipts {
            receipt.at -= start;
        }
        for change in &mut changes {
            change.at -= start;
        }
        for process in &mut processes {
            process.at -= start;
        }
        for flight in &mut flights {
            flight.sent -= start;
            flight.arrived = flight.arrived.map(|at| at - start);
        }
        HistoryPart {
            changes,
            processes,
            truths,
            flights,
            receipts,
            impacts,
            counts,
            ended: self.ended.clone(),
        }
    }
}

fn recorder(cluster: &mut SimCluster) -> &mut Recorder {
    cluster.world.observer_mut().expect("every live run has a recorder")
}

fn judge(cluster: &mut SimCluster) -> &mut Judge {
    cluster.world.observer_mut().expect("every run has this observer")
}

//! Publishes snapshots and events to the handles.
//!
//! Snapshots are expensive in large clusters, so the node's events are collected in a batch. The
//! batch is published at the end of each step, or earlier if the application is about to see
//! something that follows from it: an output that refers to the snapshot, or a change without an
//! event.

use std::mem::take;
use std::sync::Arc;

use chisme_proto::selection::Retention;
use chisme_proto::{
    Change, Connectivity, Event as NodeEvent, Instant, MemberState, NodeState, NotReady,
    StopReason, Warning,
};

use super::Driver;
use super::strangers::Strangers;
use crate::view::clock::Clock;
use crate::view::event::{Event, EventQueue, Queued};
use crate::view::message_queue::MessageQueue;
use crate::view::published::Published;
use crate::view::snapshot::Snapshot;
use crate::view::{fanout, latest};

/// The maximum number of bytes that member records may occupy in one batch of events. A batch that
/// exceeds this limit is published early.
const MAX_BATCH_RECORD_MEMORY: usize = 4 << 20;

/// The channels from the driver to the handles, and what has yet to be published on them.
pub(crate) struct Publisher {
    pub(super) snapshots: latest::Sender<Published>,
    events: fanout::Sender<EventQueue>,
    pub(super) messages: fanout::Sender<MessageQueue>,
    clock: Clock,
    batch: Batch,
    /// The number of published batches. The snapshot has that of the last batch about a member.
    version: u64,
    /// Whether the snapshot has outdated entries for departed members.
    has_departed_changed: bool,
    /// When the snapshot stops listing an instance of a departed member, or lists it differently.
    pub(super) expires: Option<Instant>,
    /// The node's state and readiness after the previous input, to detect changes.
    state: NodeState,
    pub(super) not_ready: Option<NotReady>,
    has_silent_seed: bool,
    strangers: Strangers,
    /// Why the node stopped. This is set before a clean shutdown, so if it is still `None` on drop,
    /// the node is reported as crashed.
    pub(super) stop_reason: Option<StopReason>,
}

#[derive(Default)]
struct Batch {
    events: Vec<Queued>,
    record_memory: usize,
}

impl Publisher {
    pub(crate) fn new(
        snapshots: latest::Sender<Published>,
        events: fanout::Sender<EventQueue>,
        messages: fanout::Sender<MessageQueue>,
        clock: Clock,
    ) -> Self {
        Self {
            snapshots,
            events,
            messages,
            clock,
            batch: Batch::default(),
            version: 0,
            has_departed_changed: false,
            expires: None,
            state: NodeState::default(),
            not_ready: None,
            has_silent_seed: false,
            strangers: Strangers::default(),
            stop_reason: None,
        }
    }

    pub(super) const fn version(&self) -> u64 {
        self.version
    }

    pub(super) const fn is_batch_full(&self) -> bool {
        self.batch.record_memory > MAX_BATCH_RECORD_MEMORY
    }

    pub(super) const fn note_departed_changed(&mut self) {
        self.has_departed_changed = true;
    }
}

/// Marks the final snapshot as stopped, even if the driver panics. This runs before the channels
/// close, so a reader that sees them close can find the stop reason.
impl Drop for Publisher {
    fn drop(&mut self) {
        self.snapshots.modify(|published| {
            published.withdraw(MemberState::Down, &self.clock);
            published.stopped = Some(self.stop_reason.unwrap_or(StopReason::Crashed));
        });
    }
}

impl Driver {
    /// Queues an event for the next [`publish`](Self::publish).
    pub(super) fn queue_event(&mut self, event: NodeEvent) {
        if let NodeEvent::Down(member) | NodeEvent::Left(member) = &event {
            self.clock.context.forget_rtt(member.session);
        }
        let record_memory = event.member().map_or(0, |member| member.record.memory_size());
        let event = Event::of(event, &self.clock);
        let version = self.publisher.version + 1;
        self.publisher.batch.events.push(Queued { event, version, record_memory });
        self.publisher.batch.record_memory += record_memory;
    }

    /// Publishes the batch of events, and a single snapshot that reflects them all.
    pub(super) fn publish(&mut self) {
        let events = take(&mut self.publisher.batch).events;
        if events.is_empty() {
            return;
        }
        self.publisher.version += 1;
        let members = events.iter().filter_map(|queued| queued.event.member());
        let changed: Vec<_> = members.map(|member| member.name.clone()).collect();
        let connectivity = self.node.reach();
        let refusal = events.iter().rev().find_map(|queued| as_refusal(&queued.event));
        // Publish the snapshot before the events so that a reader that receives an `Up` or `Down`
        // event finds the change already reflected in the snapshot.
        self.publisher.snapshots.modify(|published| {
            // Do not report the node as ready yet. More `Up` events may be pending, and the
            // snapshot must include their members first. `publish_eventless_changes` reports
            // readiness once all outputs have been handled.
            let becomes_ready = published.connectivity.state == NodeState::Joining
                && connectivity.not_ready.is_none();
            if !becomes_ready {
                published.connectivity = connectivity;
            }
            if let Some(refusal) = refusal {
                published.refusal = Some(Arc::new(refusal.clone()));
            }
            if !changed.is_empty() {
                published.version = self.publisher.version;
            }
            if !changed.is_empty() || connectivity.state != self.publisher.state {
                published.update(&self.node, &self.clock, changed);
                self.publisher.expires = published.expires(&self.clock);
            }
        });
        if events.iter().any(|queued| affects_gauges(&queued.event)) {
            self.report_gauges();
        }
        if events.iter().any(|queued| is_departure(&queued.event)) {
            self.close_stale_lifelines();
        }
        for queued in events {
            if !self.publisher.strangers.is_repeat(&queued.event)
                || connectivity.not_ready.is_some()
            {
                crate::telemetry::log::event(&queued.event);
            }
            #[cfg(feature = "metrics")]
            crate::telemetry::metrics::event(&queued.event);
            self.publisher.events.send(&Arc::new(queued));
        }
    }

    /// Publishes the changes that have no event: those of the node's state, and of departed
    /// members. Call this only after draining the node's outputs.
    pub(super) fn publish_eventless_changes(&mut self, connectivity: Connectivity) {
        let has_state_changed = connectivity.state != self.publisher.state
            || connectivity.not_ready != self.publisher.not_ready
            || connectivity.has_silent_seed != self.publisher.has_silent_seed;
        let has_departed_changed = take(&mut self.publisher.has_departed_changed);
        if !has_state_changed && !has_departed_changed {
            return;
        }
        self.publisher.state = connectivity.state;
        self.publisher.not_ready = connectivity.not_ready;
        self.publisher.has_silent_seed = connectivity.has_silent_seed;
        self.publish();
        self.publisher.snapshots.modify(|published| {
            published.update(&self.node, &self.clock, Vec::new());
            self.publisher.expires = published.expires(&self.clock);
            if has_state_changed {
                published.connectivity = self.node.reach();
            }
        });
        self.report_gauges();
    }

    pub(super) fn snapshot(&self) -> Arc<Snapshot> {
        self.publisher.snapshots.get().snapshot
    }

    /// Returns whether the incrementally updated snapshot matches one built from scratch.
    pub(super) fn snapshot_is_complete(&self) -> bool {
        let new = Published::of(&self.node, &self.clock, &[], Retention::default());
        let published = self.publisher.snapshots.get();
        !published.is_member() || published.snapshot.members() == new.snapshot.members()
    }

    /// Updates the metrics gauges. Call this when the view or the seeds may have changed.
    pub(super) fn report_gauges(&mut self) {
        #[cfg(feature = "metrics")]
        {
            use crate::telemetry::metrics;

            let snapshot = self.snapshot();
            metrics::view(&snapshot, self.node.reach().state);
            self.metrics.report_jobs(&snapshot, self.platform.time_of_day());
            let seeds = self.seed_lookups.seeds.status();
            metrics::seed_contacts(seeds.iter().map(|seed| seed.contacts.len()).sum());
        }
    }
}

fn affects_gauges(event: &Event) -> bool {
    match event {
        Event::Updated(_, changes) => changes.contains(&Change::Candidacies),
        _ => true,
    }
}

/// Returns the event's warning, if it says why the cluster refuses this node.
const fn as_refusal(event: &Event) -> Option<&Warning> {
    let Event::Warning(warning) = event else { return None };
    match warning {
        Warning::Refused { by_peer: true, .. } | Warning::NameConflict { ours: true, .. } => {
            Some(warning)
        }
        _ => None,
    }
}

const fn is_departure(event: &Event) -> bool {
    matches!(event, Event::Down(_) | Event::Left(_))
}

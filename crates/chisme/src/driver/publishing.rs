//! Publishes snapshots and events to the handles.

use std::sync::Arc;

use chisme_proto::{Change, Event as NodeEvent, MemberState, NodeState, StopReason};

use super::Driver;
use crate::view::clock::Clock;
use crate::view::event::{EventQueue, Queued};
use crate::view::message_queue::MessageQueue;
use crate::view::published::Published;
use crate::view::snapshot::Snapshot;
use crate::view::{fanout, latest};

/// The maximum number of bytes that member records may occupy in one batch of events. A batch that
/// exceeds this limit is published early.
const MAX_BATCH_RECORD_MEMORY: usize = 4 << 20;

/// The channels from the driver to the handles.
#[derive(Debug)]
pub(crate) struct Publisher {
    pub(crate) snapshots: latest::Sender<Published>,
    pub(crate) events: fanout::Sender<EventQueue>,
    pub(crate) messages: fanout::Sender<MessageQueue>,
    pub(crate) clock: Clock,
    /// Why the node stopped. This is set before a clean shutdown, so if it is still `None` on drop,
    /// the node is reported as crashed.
    pub(crate) stop_reason: Option<StopReason>,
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
        let event = chisme_proto::map_event(event, &|view| self.clock.member(view));
        self.state.events.push(Queued { event, version: self.state.version + 1, record_memory });
        self.state.batch_record_memory += record_memory;
        if self.state.batch_record_memory > MAX_BATCH_RECORD_MEMORY {
            self.publish();
        }
    }

    /// Publishes the queued events, and a single snapshot that reflects them all. Snapshots are
    /// expensive in large clusters, so batching keeps a busy node from falling behind.
    pub(super) fn publish(&mut self) {
        let events = std::mem::take(&mut self.state.events);
        if events.is_empty() {
            return;
        }
        self.state.batch_record_memory = 0;
        self.state.version += 1;
        let members = events.iter().filter_map(|queued| queued.event.member());
        let changed: Vec<_> = members.map(|member| member.name.clone()).collect();
        let connectivity = self.node.reach();
        // Publish the snapshot before the events so that a reader that receives an `Up` or `Down`
        // event finds the change already reflected in the snapshot.
        self.publisher.snapshots.modify(|published| {
            // Do not report the node as ready yet. More `Up` events may be pending, and the
            // snapshot must include their members first. `publish_state` reports readiness once all
            // outputs have been handled.
            let becomes_ready = published.connectivity.state == NodeState::Joining
                && connectivity.not_ready.is_none();
            if !becomes_ready {
                published.connectivity = connectivity;
            }
            if !changed.is_empty() {
                published.version = self.state.version;
                published.update(&self.node, &self.clock, changed);
            }
        });
        if events.iter().any(|queued| affects_gauges(&queued.event)) {
            self.report_gauges();
        }
        if events.iter().any(|queued| is_departure(&queued.event)) {
            self.close_stale_lifelines();
        }
        for queued in events {
            if !self.state.strangers.is_repeat(&queued.event) || connectivity.not_ready.is_some() {
                crate::telemetry::log::event(&queued.event);
            }
            #[cfg(feature = "metrics")]
            crate::telemetry::metrics::event(&queued.event);
            self.publisher.events.send(&Arc::new(queued));
        }
    }

    /// Publishes the node's state, which can change without an event. Call this only after draining
    /// the node's outputs.
    pub(super) fn publish_state(&mut self) {
        self.publish();
        self.publisher.snapshots.modify(|published| published.connectivity = self.node.reach());
        self.report_gauges();
    }

    /// Refreshes the snapshot after departed members have changed without an event.
    pub(super) fn publish_departed(&mut self) {
        self.publish();
        self.publisher
            .snapshots
            .modify(|published| published.update(&self.node, &self.clock, Vec::new()));
        self.report_gauges();
    }

    pub(super) fn snapshot(&self) -> Arc<Snapshot> {
        self.publisher.snapshots.get().snapshot
    }

    /// Returns whether the incrementally updated snapshot matches one built from scratch.
    pub(super) fn snapshot_is_complete(&self) -> bool {
        let new = Published::of(&self.node, &self.clock, self.state.version, &[]);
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
            self.state.metrics.report_jobs(&snapshot, self.platform.time_of_day());
            metrics::seed_contacts(
                self.seeds.status().iter().map(|seed| seed.contacts.len()).sum(),
            );
        }
    }
}

fn affects_gauges(event: &crate::Event) -> bool {
    match event {
        crate::Event::Updated(_, changes) => changes.contains(&Change::Candidacies),
        _ => true,
    }
}

const fn is_departure(event: &crate::Event) -> bool {
    matches!(event, crate::Event::Down(_) | crate::Event::Left(_))
}

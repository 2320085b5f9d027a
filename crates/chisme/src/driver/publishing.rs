//! Publishes snapshots and events to the handles.

use std::sync::Arc;

use chisme_proto::{Event as NodeEvent, MemberState, NodeState, StopReason};

use super::Driver;
use crate::view::clock::Clock;
use crate::view::event::{EventQueue, Queued};
use crate::view::message_queue::MessageQueue;
use crate::view::published::Published;
use crate::view::snapshot::Snapshot;
use crate::view::{fanout, latest};

/// The events of one batch are published as soon as their records take so much memory, in bytes.
const MAX_BATCH_RECORD_MEMORY: usize = 4 << 20;

/// The channels from the task to its handles.
#[derive(Debug)]
pub(crate) struct Publisher {
    pub(crate) snapshots: latest::Sender<Published>,
    pub(crate) events: fanout::Sender<EventQueue>,
    pub(crate) messages: fanout::Sender<MessageQueue>,
    pub(crate) clock: Clock,
    /// Set when the task is about to end in an orderly way.
    pub(crate) stop_reason: Option<StopReason>,
}

/// However the task ends, its last view says so. This runs before the channels close, so readers find the reason then.
impl Drop for Publisher {
    fn drop(&mut self) {
        self.snapshots.modify(|published| {
            published.withdraw(MemberState::Down, &self.clock);
            published.stopped = Some(self.stop_reason.unwrap_or(StopReason::Crashed));
        });
    }
}

impl Driver {
    /// Keeps an event of the node until the next [`publish`](Self::publish).
    pub(super) fn queue_event(&mut self, event: NodeEvent) {
        if let NodeEvent::Down(member) | NodeEvent::Left(member) = &event {
            self.clock.context.forget_rtt(member.session);
        }
        let record_memory = event.member().map_or(0, |member| member.record.memory_size());
        let event = event.map(&|view| self.clock.member(view));
        self.state.events.push(Queued { event, version: self.state.version + 1, record_memory });
        self.state.batch_record_memory += record_memory;
        if self.state.batch_record_memory > MAX_BATCH_RECORD_MEMORY {
            self.publish();
        }
    }

    /// Publishes the events that have come since the last time, and one snapshot with all of them. A snapshot costs more the
    /// more members there are. So a node that has much to read publishes less often, and does not fall behind.
    pub(super) fn publish(&mut self) {
        let events = std::mem::take(&mut self.state.events);
        if events.is_empty() {
            return;
        }
        self.state.batch_record_memory = 0;
        self.state.version += 1;
        let members = events.iter().filter_map(|queued| queued.event.member());
        let changed: Vec<_> = members.map(|member| member.name.clone()).collect();
        let reach = self.node.reach();
        // Publish the snapshot before the events: readers of an Up must find the member in it,
        // readers of a Down must not.
        self.publisher.snapshots.modify(|published| {
            // Further Up events may wait in the node, and a ready node must list their members. So
            // only `publish_state`, which runs after the last output, makes the node ready.
            let becomes_ready =
                published.reach.state == NodeState::Joining && reach.not_ready.is_none();
            if !becomes_ready {
                published.reach = reach;
            }
            if !changed.is_empty() {
                published.version = self.state.version;
                published.update(&self.node, &self.clock, changed);
            }
        });
        if events.iter().any(|queued| !matches!(queued.event, crate::Event::Updated(..))) {
            self.report_gauges();
        }
        for queued in events {
            crate::telemetry::log::event(&queued.event);
            #[cfg(feature = "metrics")]
            crate::telemetry::metrics::event(&queued.event);
            self.publisher.events.send(&Arc::new(queued));
        }
    }

    /// Publishes the state of the node, which may change without an event. Call it when the node
    /// has no further outputs.
    pub(super) fn publish_state(&mut self) {
        self.publish();
        self.publisher.snapshots.modify(|published| published.reach = self.node.reach());
        self.report_gauges();
    }

    /// Takes the records that the node has dropped out of the snapshot.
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

    /// Returns whether the snapshot has the same members as the node. The events of one batch have changed it.
    pub(super) fn snapshot_is_complete(&self) -> bool {
        let new = Published::of(&self.node, &self.clock, self.state.version, &[]);
        let published = self.publisher.snapshots.get();
        !published.is_member() || published.snapshot.members() == new.snapshot.members()
    }

    /// Sets the gauges. Call it when the view or the seeds may have changed.
    pub(super) fn report_gauges(&self) {
        #[cfg(feature = "metrics")]
        {
            use crate::telemetry::metrics;

            let snapshot = self.snapshot();
            let health = crate::Health::new(&snapshot, self.node.reach(), self.clock.now());
            metrics::view(&snapshot, health);
            metrics::seed_contacts(
                self.seeds.status().iter().map(|seed| seed.contacts.len()).sum(),
            );
        }
    }
}

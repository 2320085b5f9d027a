//! Publishes snapshots and events to the handles.

use std::sync::Arc;

use chisme_proto::{Event as NodeEvent, MemberState};
use tokio::sync::broadcast;

use super::Driver;
use crate::view::clock::Clock;
use crate::view::event::{StopReason, Versioned};
use crate::view::latest;
use crate::view::published::Published;
use crate::view::snapshot::Snapshot;
use crate::view::subscriptions::Deliverer;

/// The channels from the task to its handles.
#[derive(Debug)]
pub(crate) struct Publisher {
    pub(crate) snapshots: latest::Sender<Published>,
    pub(crate) events: broadcast::Sender<Arc<Versioned>>,
    pub(crate) messages: Deliverer,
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
        self.state.events.push(event);
    }

    /// Publishes the events that have come since the last time, and one snapshot with all of them. A snapshot costs more the
    /// more members there are. So a node that has much to read publishes less often, and does not fall behind.
    pub(super) fn publish(&mut self) {
        let events = std::mem::take(&mut self.state.events);
        if events.is_empty() {
            return;
        }
        // Publish the snapshot before the events: readers of an Up must find the member in it,
        // readers of a Down must not.
        self.state.version += 1;
        if events.iter().any(changes_published) {
            self.publisher.snapshots.modify(|published| {
                published.version = self.state.version;
                published.update(&self.node, &self.clock, &events);
            });
        }
        for event in events {
            if let Some(event) = self.clock.event(event) {
                crate::telemetry::log::event(&event);
                #[cfg(feature = "metrics")]
                crate::telemetry::metrics::event(&event);
                // Sending fails if no reader exists.
                _ = self.publisher.events.send(Arc::new(Versioned::new(self.state.version, event)));
            }
        }
    }

    /// Publishes the state of the node, which may change without an event.
    pub(super) fn publish_state(&mut self) {
        self.publish();
        self.publisher.snapshots.modify(|published| published.reach = self.node.reach());
    }

    pub(super) fn snapshot(&self) -> Arc<Snapshot> {
        self.publisher.snapshots.get().snapshot
    }

    /// Returns whether the snapshot has the same members as the node. The events of one batch have changed it.
    pub(super) fn snapshot_is_complete(&self) -> bool {
        let new = Published::of(&self.node, &self.clock, self.state.version);
        let published = self.publisher.snapshots.get();
        !published.is_member() || published.snapshot.members() == new.snapshot.members()
    }

    #[cfg(feature = "metrics")]
    pub(super) fn report_metrics(&mut self) {
        if !self.state.metrics.is_due() {
            return;
        }
        let snapshot = self.snapshot();
        let health = crate::Health::new(&snapshot, self.node.reach(), self.clock.now());
        let seeds = self.seeds.status().iter().map(|seed| seed.contacts.len()).sum();
        let counters = &self.node.status().counters;
        crate::telemetry::metrics::report(&self.state.metrics, &snapshot, health, counters, seeds);
    }
}

/// Returns whether an event changes what [`Published`] holds.
const fn changes_published(event: &NodeEvent) -> bool {
    matches!(
        event,
        NodeEvent::Up(_)
            | NodeEvent::Suspect(_)
            | NodeEvent::Busy(_)
            | NodeEvent::Recovered(_)
            | NodeEvent::Unreachable(_)
            | NodeEvent::Reachable(_)
            | NodeEvent::Down(_)
            | NodeEvent::Left(_)
            | NodeEvent::Updated(_)
            | NodeEvent::SelfUpdated(_)
            // These change `Published::reach`.
            | NodeEvent::CutOff
            | NodeEvent::Reconnected
            | NodeEvent::Refused { .. }
    )
}

//! Manages this node's record of tags and services: applies edits, and coalesces them into numbered
//! versions.
//!
//! Other members' records are stored in the member table, and spread by `gossip`.

use std::sync::Arc;
use std::time::Duration;

use crate::context::{Context, Timer};
use crate::wire::{ContentId, Published, delta_between, record_to_bytes};
use crate::{Instant, Participant, Record, RecordEdit, RecordError, Subject};

/// How long to wait before publishing an edit, so that a burst of edits becomes one version. In
/// addition, versions are published at least [`PUBLISH_PERIOD`] apart.
const COALESCE_DELAY: Duration = Duration::from_millis(50);
const PUBLISH_PERIOD: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct Metadata {
    own: Arc<Record>,
    /// The latest published version, and when it was published.
    published: Option<(Published, Instant)>,
}

impl Metadata {
    pub(crate) fn new(mut own: Record) -> Self {
        // Drop any candidacies, in case the record was copied from another node.
        own.candidacies.clear();
        Self { own: Arc::new(own), published: None }
    }

    /// Returns the current record, including unpublished edits.
    pub(crate) fn own(&self) -> Arc<Record> {
        Arc::clone(&self.own)
    }

    /// Returns the latest published version.
    pub(crate) fn published(&self) -> Option<&Published> {
        self.published.as_ref().map(|(published, _)| published)
    }

    /// Applies an edit and returns whether it changed the record.
    pub(crate) fn edit(
        &mut self,
        edit: RecordEdit,
        cx: &mut Context<'_>,
    ) -> Result<bool, RecordError> {
        let record = self.own.edited(edit)?;
        if *self.own == record {
            return Ok(false);
        }
        self.own = Arc::new(record);
        self.publish_soon(cx);
        Ok(true)
    }

    /// Adds, changes or removes a candidacy.
    pub(crate) fn announce(
        &mut self,
        subject: Subject,
        participant: Option<Participant>,
        cx: &mut Context<'_>,
    ) {
        let candidacies = &mut Arc::make_mut(&mut self.own).candidacies;
        match participant {
            Some(participant) => candidacies.insert(subject, participant),
            None => candidacies.remove(&subject),
        };
        self.publish_soon(cx);
    }

    fn publish_soon(&self, cx: &mut Context<'_>) {
        let mut at = cx.now + COALESCE_DELAY;
        if let Some((_, last)) = self.published {
            at = at.max(last + PUBLISH_PERIOD);
        }
        cx.timers.set_earlier(Timer::Record, at);
    }

    /// Publishes the record as a new version. Returns the content to broadcast: a delta if it is
    /// less than half the record's size, and otherwise the whole record.
    pub(crate) fn publish(&mut self, cx: &mut Context<'_>) -> (ContentId, Vec<u8>) {
        let origin = cx.local.origin();
        let version = cx.local.progress.version + 1;
        let endpoints = cx.local.endpoints_to_publish();
        let encoded = record_to_bytes(&self.own, endpoints);
        let delta = self.published().map(|old| delta_between(&old.encoded, &encoded));
        let content = match delta {
            Some(delta) if 2 * delta.len() < encoded.len() => {
                (ContentId::delta(origin, version), delta)
            }
            _ => (ContentId::record(origin, version), encoded.clone()),
        };
        cx.counters.records_published += 1;
        self.published = Some((Published::new(version, self.own(), endpoints, encoded), cx.now));
        content
    }
}

//! The tags and services of this node: applies edits to its record, coalesces them, and numbers the versions.
//!
//! The member table has the records of others, and `gossip` spreads them.

use std::sync::Arc;
use std::time::Duration;

use crate::context::{Action, Context, Timer};
use crate::wire::{ContentId, Item, Published, record_to_bytes};
use crate::{Instant, Participant, Record, RecordEdit, RecordError, Subject};

/// How long a change waits for further ones, and the minimum time between two versions.
const COALESCE_DELAY: Duration = Duration::from_millis(50);
const PUBLISH_PERIOD: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct Metadata {
    own: Arc<Record>,
    /// The version that others may know, and when it was published.
    published: Option<(Published, Instant)>,
}

impl Metadata {
    pub(crate) fn new(mut own: Record) -> Self {
        // The record may have been copied from another node.
        own.candidacies.clear();
        Self { own: Arc::new(own), published: None }
    }

    /// Returns the record with all edits.
    pub(crate) fn own(&self) -> Arc<Record> {
        Arc::clone(&self.own)
    }

    /// Returns the version that others may know.
    pub(crate) fn published(&self) -> Option<&Published> {
        self.published.as_ref().map(|(published, _)| published)
    }

    /// The node begins a session, in which others have no record of it yet.
    pub(crate) fn start(&self, cx: &mut Context<'_>) {
        if !self.own.is_empty() || self.published.is_some() {
            self.publish_soon(cx);
        }
    }

    /// Changes the record. Returns whether it is another record now.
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

    /// Broadcasts the record as its next version. Returns that version.
    pub(crate) fn publish(&mut self, cx: &mut Context<'_>) -> u64 {
        let version = cx.local.progress.version + 1;
        let encoded = record_to_bytes(&self.own);
        let id = ContentId::record(cx.local.origin(), version);
        cx.act(Action::BroadcastItems(Item::broadcast_of(id, &encoded)));
        cx.counters.records_published += 1;
        let published = Published { version, record: self.own(), encoded: encoded.into() };
        self.published = Some((published, cx.now));
        version
    }
}

//! Publishes the record of this node: applies edits, coalesces them, and numbers the versions.

use std::sync::Arc;
use std::time::Duration;

use super::Metadata;
use crate::context::{Context, Timer};
use crate::wire::{Published, Stamp, record_to_bytes};
use crate::{RecordEdit, RecordError};

/// How long a change waits for further ones, and the minimum time between two versions.
const COALESCE_DELAY: Duration = Duration::from_millis(50);
const PUBLISH_PERIOD: Duration = Duration::from_millis(200);

impl Metadata {
    /// Changes the record of this node. Others hear of it after a moment, with what changes right after it.
    /// Returns whether it is another record now.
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
        if self.publish_at.is_none() {
            let mut at = cx.now + COALESCE_DELAY;
            if let Some(last) = self.last_published {
                at = at.max(last + PUBLISH_PERIOD);
            }
            self.publish_at = Some(at);
            cx.timers.set_earlier(Timer::Records, at);
        }
        Ok(true)
    }

    /// The record of the settings is the first version.
    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        if self.publish_at.is_some() {
            cx.timers.set_earlier(Timer::Records, cx.now + COALESCE_DELAY);
        }
    }

    /// This node has another session. What it published in the last one is void.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>) {
        if let Some(published) = &self.published
            && published.stamp.session != cx.local.session
        {
            self.publish_at.get_or_insert(cx.now);
            cx.timers.set_earlier(Timer::Records, cx.now);
        }
    }

    /// Publishes the record of this node if it has changed and the time has come. Returns what others may know of now.
    pub(crate) fn publish(&mut self, cx: &mut Context<'_>) -> Option<Arc<Published>> {
        if self.publish_at? > cx.now {
            return None;
        }
        self.publish_at = None;
        self.last_published = Some(cx.now);
        let last_version = self.published.as_ref().map_or(0, |last| last.stamp.version);
        let published = Arc::new(Published {
            stamp: Stamp { session: cx.local.session, version: last_version + 1 },
            record: Arc::clone(&self.own),
            encoded: record_to_bytes(&self.own).into(),
        });
        self.published = Some(Arc::clone(&published));
        cx.counters.records_published += 1;
        self.spread(cx.local.hash, cx);
        Some(published)
    }
}

//! Tracks which guard holds each local service, so that a stale guard cannot change a new service
//! of the same name.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use chisme_proto::{RecordEdit, RequestId};

/// A process-wide unique id for one registration of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GuardId(u64);

impl GuardId {
    pub(crate) fn new() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// Maps local services to the guards that hold them.
#[derive(Debug, Default)]
pub(crate) struct ServiceGuards {
    by_service: BTreeMap<String, GuardId>,
    /// For each pending edit, the change to apply if the edit succeeds.
    pending: BTreeMap<RequestId, Change>,
}

#[derive(Debug)]
enum Change {
    Claim(String, GuardId),
    Release(String),
    ReleaseAll,
}

impl ServiceGuards {
    /// Returns the id of the service that `edit` changes, if `guard` no longer holds that service.
    pub(crate) fn lost<'a>(&self, edit: &'a RecordEdit, guard: Option<GuardId>) -> Option<&'a str> {
        let name = match edit {
            RecordEdit::SetStatus { name, .. } | RecordEdit::Deregister(name) => name,
            RecordEdit::Put(service) => service.id(),
            _ => return None,
        };
        let guard = guard?;
        if self.by_service.get(name) == Some(&guard) { None } else { Some(name) }
    }

    pub(crate) fn begin_edit(
        &mut self,
        request: RequestId,
        edit: &RecordEdit,
        guard: Option<GuardId>,
    ) {
        let change = match (edit, guard) {
            (RecordEdit::Register(service) | RecordEdit::Put(service), Some(guard)) => {
                Change::Claim(service.id().to_owned(), guard)
            }
            (RecordEdit::Register(service) | RecordEdit::Put(service), None) => {
                Change::Release(service.id().to_owned())
            }
            (RecordEdit::Deregister(name), _) => Change::Release(name.clone()),
            (RecordEdit::Replace(_), _) => Change::ReleaseAll,
            _ => return,
        };
        self.pending.insert(request, change);
    }

    pub(crate) fn finish_edit(&mut self, request: RequestId, succeeded: bool) {
        let Some(change) = self.pending.remove(&request) else { return };
        if !succeeded {
            return;
        }
        match change {
            Change::Claim(name, guard) => _ = self.by_service.insert(name, guard),
            Change::Release(name) => _ = self.by_service.remove(&name),
            Change::ReleaseAll => self.by_service.clear(),
        }
    }
}

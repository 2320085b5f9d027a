//! A member's record of tags and services, and edits to it. `metadata` publishes the record.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use super::record_limits::{check_keys, check_length};
use super::{
    MAX_REASON_BYTES, MAX_SERVICE_NAME_BYTES, Participant, RecordError, Service, ServiceStatus,
    Services, Subject, Tags,
};

/// An upper bound on the memory used per candidacy, in bytes. It excludes the unused part of a
/// B-tree node, which `TREE_NODE_MEMORY` accounts for.
const CANDIDACY_MEMORY: usize = 160 + MAX_SERVICE_NAME_BYTES;
const TREE_NODE_MEMORY: usize = 512;

/// The record of a member: its tags, and the services that it offers.
///
/// A member changes only its own record. Its peers see the latest version while the member is up,
/// and keep the last version for a while after it has gone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// The member's key-value tags.
    pub tags: Tags,
    /// The services by [id](Service::id).
    pub services: Services,
    /// The reason, which may be empty, while the member's agent is in maintenance. At most
    /// [`MAX_REASON_BYTES`].
    pub maintenance: Option<String>,
    /// The member's leader election and sharding candidacies. Managed by the node, and unaffected
    /// by a `RecordEdit`.
    pub(crate) candidacies: BTreeMap<Subject, Participant>,
}

/// A change to a node's own record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordEdit {
    /// Replaces all tags and services, and the maintenance.
    Replace(Record),
    /// Replaces all tags.
    SetTags(BTreeMap<String, String>),
    /// Adds these tags, or changes their values.
    MergeTags(BTreeMap<String, String>),
    /// Removes the tags with these keys. Missing keys are ignored.
    RemoveTags(Vec<String>),
    /// Adds a service that is not registered yet.
    Register(Service),
    /// Adds a service, replacing any existing service with the same id.
    Put(Service),
    /// Changes the status of a service.
    SetStatus {
        /// The id of the service.
        name: String,
        /// Its new status.
        status: ServiceStatus,
    },
    /// Removes the service with this id.
    Deregister(String),
}

impl Record {
    /// Returns whether it has no tags, no services and no maintenance.
    pub fn is_empty(&self) -> bool {
        self.tags.is_empty() && self.services.is_empty() && self.maintenance.is_none()
    }

    /// Returns the elections and shardings in which the member takes part.
    pub const fn candidacies(&self) -> &BTreeMap<Subject, Participant> {
        &self.candidacies
    }

    /// Returns the empty record, which all members without tags and services share.
    pub fn nothing() -> Arc<Self> {
        static NOTHING: LazyLock<Arc<Record>> = LazyLock::new(Arc::default);
        Arc::clone(&NOTHING)
    }

    /// Replaces all tags.
    #[must_use]
    pub fn with_tags(mut self, tags: Tags) -> Self {
        self.tags = tags;
        self
    }

    /// Adds a service, or replaces the one with its id.
    #[must_use]
    pub fn with_service(mut self, service: Service) -> Self {
        self.services.insert(service);
        self
    }

    /// Returns an estimate of the memory that the record takes, in bytes.
    pub fn memory_size(&self) -> usize {
        let mut bytes = allocated(size_of::<Self>()) + tags_memory(&self.tags);
        bytes += allocated(self.maintenance.as_ref().map_or(0, String::len));
        bytes += allocated(size_of_val(self.services.shared()));
        for service in self.services.values() {
            // Include the `Arc`'s two reference counts.
            bytes += allocated(size_of::<([usize; 2], Service)>());
            for text in [&service.name, &service.id, &service.version] {
                bytes += allocated(text.len());
            }
            for text in [service.address(), service.reason()] {
                bytes += allocated(text.map_or(0, str::len));
            }
            bytes += allocated(service.agent.extension.len());
            bytes += allocated(service.tags.len() * size_of::<String>());
            for tag in &service.tags {
                bytes += allocated(tag.len());
            }
            bytes += tags_memory(&service.metadata);
        }
        if !self.candidacies.is_empty() {
            bytes += TREE_NODE_MEMORY + self.candidacies.len() * CANDIDACY_MEMORY;
        }
        bytes
    }

    /// Checks every name and key. [`check`](Self::check) also checks the encoded length.
    pub(crate) fn check_fields(&self) -> Result<(), RecordError> {
        check_keys("tag", &self.tags)?;
        check_length("reason", self.maintenance.as_deref().unwrap_or_default(), MAX_REASON_BYTES)?;
        self.services.values().try_for_each(Service::check)
    }

    /// Applies an edit without checking the limits.
    pub(crate) fn edit(&mut self, edit: RecordEdit) -> Result<(), RecordError> {
        match edit {
            RecordEdit::Replace(other) => {
                self.tags = other.tags;
                self.services = other.services;
                self.maintenance = other.maintenance;
            }
            RecordEdit::SetTags(tags) => self.tags = Tags::from(&tags),
            RecordEdit::MergeTags(tags) => self.tags.extend(&tags),
            RecordEdit::RemoveTags(keys) => keys.iter().for_each(|key| self.tags.remove(key)),
            RecordEdit::Register(service) if self.services.contains_key(&service.id) => {
                return Err(RecordError::AlreadyRegistered(service.id));
            }
            RecordEdit::Register(service) | RecordEdit::Put(service) => {
                self.services.insert(service);
            }
            RecordEdit::SetStatus { name, status } => {
                let service = self.services.remove(&name);
                let service = service.ok_or(RecordError::NotRegistered(name))?;
                self.services.insert(service.with_status(status));
            }
            RecordEdit::Deregister(name) => {
                let removed = self.services.remove(&name);
                removed.map(drop).ok_or(RecordError::NotRegistered(name))?;
            }
        }
        Ok(())
    }
}

fn tags_memory(tags: &Tags) -> usize {
    tags.allocations().into_iter().map(allocated).sum()
}

/// Returns the real size of a `len`-byte allocation under glibc's `malloc` on a 64-bit system.
fn allocated(len: usize) -> usize {
    if len == 0 { 0 } else { (len + 8).next_multiple_of(16).max(32) }
}

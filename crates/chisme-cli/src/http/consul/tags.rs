//! Derives the Consul tags and metadata of a service.

use std::collections::BTreeMap;

use chisme::{Service, ServiceStatus};

use crate::agent::registry::FAILURE_KEY;

/// Returns the metadata of a service as tags: `key=value`, or only the key if the value is empty.
pub(super) fn tags(service: &Service) -> Vec<String> {
    let mut tags = Vec::new();
    for (key, value) in metadata(service) {
        tags.push(if value.is_empty() { key } else { format!("{key}={value}") });
    }
    tags
}

/// Returns the metadata of a service with its version, and without the reason of a failure, which its check has.
pub(super) fn metadata(service: &Service) -> BTreeMap<String, String> {
    let mut metadata = service.metadata.clone();
    if service.status != ServiceStatus::Running {
        metadata.remove(FAILURE_KEY);
    }
    if !service.version.is_empty() {
        metadata.entry("version".to_owned()).or_insert_with(|| service.version.clone());
    }
    metadata
}

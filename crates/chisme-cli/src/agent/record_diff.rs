//! Compares two versions of the configured tags and services, for a reload or a restart.

use std::collections::BTreeMap;

use chisme::Record;
use chisme_proto::RecordEdit;

/// Returns the edits for a file that contained `was` and now contains `is`. Tags and services that
/// were set at run time under other names are in neither, so they stay. A service that was removed
/// at run time is missing in `present` and is not removed again.
pub(crate) fn edits(was: &Record, is: &Record, present: &Record) -> Vec<RecordEdit> {
    let mut edits = Vec::new();
    let gone = missing(&was.tags, &is.tags);
    if !gone.is_empty() {
        edits.push(RecordEdit::RemoveTags(gone));
    }
    for name in missing(&was.services, &is.services) {
        if present.services.contains_key(&name) {
            edits.push(RecordEdit::Deregister(name));
        }
    }
    let tags = added_or_changed(&was.tags, &is.tags);
    if !tags.is_empty() {
        edits.push(RecordEdit::MergeTags(tags));
    }
    for (name, mut service) in added_or_changed(&was.services, &is.services) {
        // A status that was set at run time stays, unless the status in the file has changed.
        if let (Some(before), Some(now)) = (was.services.get(&name), present.services.get(&name))
            && before.status == service.status
        {
            service.status = now.status;
        }
        edits.push(RecordEdit::Put(service));
    }
    edits
}

/// Returns the keys that are only in `was`.
pub(crate) fn missing<V>(was: &BTreeMap<String, V>, is: &BTreeMap<String, V>) -> Vec<String> {
    was.keys().filter(|key| !is.contains_key(*key)).cloned().collect()
}

/// Returns the entries of `is` that are not the same in `was`.
pub(crate) fn added_or_changed<V: Clone + PartialEq>(
    was: &BTreeMap<String, V>,
    is: &BTreeMap<String, V>,
) -> BTreeMap<String, V> {
    let mut entries = is.clone();
    entries.retain(|key, value| was.get(key) != Some(value));
    entries
}

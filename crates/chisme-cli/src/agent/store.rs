//! Persists the tags and services of the agent across a restart.
//!
//! A restart behaves like a configuration reload: the new agent keeps what was set at run time, and applies the changes made to
//! the configuration file since. The state file is in the runtime directory, so it does not survive a reboot.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use chisme::{Record, ServiceStatus};
use chisme_proto::RecordEdit;
use chisme_terminal::system;
use serde::{Deserialize, Serialize};

use super::record_diff::{added_or_changed, edits, missing};
use crate::api::as_text;
use crate::api::services::Offer;
use crate::config::settings::Settings;
use crate::runtime_dir::node_file::replace_file;

/// The tags and services that an agent restores at its next start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredState {
    /// The tags and services of the configuration file.
    file: Entries,
    /// Its services with a check.
    checked: BTreeMap<String, Offer>,
    /// The tags and services that the node published, without those in `supervised`.
    present: Entries,
    supervised: BTreeMap<String, StoredService>,
}

/// Tags, and services without a lease or a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Entries {
    tags: BTreeMap<String, String>,
    services: BTreeMap<String, Offer>,
}

/// A service with a lease or a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredService {
    pub(crate) offer: Offer,
    /// The status that somebody has set since the registration, or that of the offer.
    #[serde(with = "as_text")]
    pub(crate) status: ServiceStatus,
    /// Whether a check has succeeded since the registration.
    pub(crate) has_worked: bool,
    /// Why the check fails.
    pub(crate) failure: Option<String>,
    /// The programs that keep it registered. The first one has made this offer.
    pub(crate) owners: Vec<String>,
}

/// The saved file of a running agent. If it has no path, nothing is saved.
#[derive(Debug, Default)]
pub(crate) struct Store {
    path: PathBuf,
    content: StoredState,
    /// Whether `content` has changes of the configuration file that are not written.
    is_outdated: bool,
}

impl Entries {
    fn of(record: &Record) -> Self {
        let mut services = BTreeMap::new();
        for (name, service) in &record.services {
            services.insert(name.clone(), Offer::of(service));
        }
        Self { tags: record.tags.clone(), services }
    }

    fn record(&self) -> Record {
        let mut record = Record::default().with_tags(self.tags.clone());
        for (name, offer) in &self.services {
            record = record.with_service(offer.service(name));
        }
        record
    }
}

impl StoredState {
    /// Returns the tags and services with which the node starts. `new_file` has those of the configuration file as it is now.
    pub(crate) fn record(&self, new_file: &Record) -> Record {
        let present = self.present.record();
        let edits = edits(&self.file.record(), new_file, &present);
        present.edited(RecordEdit::All(edits)).unwrap_or_else(|error| {
            tracing::error!("cannot restore the saved tags and services: {error}");
            new_file.clone()
        })
    }

    /// Returns the services with a lease or a check, to register when the node runs.
    pub(crate) fn supervised(&self, settings: &Settings) -> BTreeMap<String, StoredService> {
        let mut supervised = self.supervised.clone();
        for name in missing(&self.checked, &settings.checked) {
            supervised.remove(&name);
        }
        for (name, offer) in added_or_changed(&self.checked, &settings.checked) {
            let mut service = StoredService::new(offer);
            // A service that works stays so until the new check has spoken.
            service.has_worked = self.present.services.contains_key(&name);
            if let Some(known) = supervised.remove(&name) {
                service.has_worked |= known.has_worked;
                // A status that a command has set stays, unless the status in the file has changed.
                if known.offer.status == service.offer.status {
                    service.status = known.status;
                }
            }
            supervised.insert(name, service);
        }
        // Without a check now, the service is in the record already. A lease must not end it.
        supervised.retain(|name, _| !settings.record.services.contains_key(name));
        supervised
    }
}

impl StoredService {
    /// Returns a service as it is before its first check.
    pub(crate) const fn new(offer: Offer) -> Self {
        let status = offer.status;
        Self { offer, status, has_worked: false, failure: None, owners: Vec::new() }
    }
}

impl Store {
    /// Reads what the last agent with this name has saved at `path`.
    pub(crate) fn open(path: PathBuf, settings: &Settings) -> (Self, StoredState) {
        let saved = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).unwrap_or_else(|error| {
                tracing::warn!("{} cannot be used: {error}", path.display());
                StoredState::default()
            }),
            // The first start, or nothing was set at run time.
            Err(_) => StoredState::default(),
        };
        let mut store = Self { path, content: saved.clone(), is_outdated: false };
        store.set_file(settings);
        (store, saved)
    }

    /// The configuration file was read. The next start compares it with what it has now.
    pub(crate) fn set_file(&mut self, settings: &Settings) {
        let file = Entries::of(&settings.record);
        self.is_outdated |=
            (&file, &settings.checked) != (&self.content.file, &self.content.checked);
        self.content.file = file;
        self.content.checked.clone_from(&settings.checked);
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The runtime directory is at another place.
    pub(crate) fn move_to(&mut self, path: PathBuf) {
        // It may be gone with its directory.
        _ = fs::remove_file(&self.path);
        self.path = path;
        self.write();
    }

    /// Saves the record of the node. `supervised` has the services about which the agent knows more than the record.
    pub(crate) fn save(&mut self, record: &Record, supervised: BTreeMap<String, StoredService>) {
        let mut present = Entries::of(record);
        present.services.retain(|name, _| !supervised.contains_key(name));
        let is_new = (&present, &supervised) != (&self.content.present, &self.content.supervised);
        if is_new || self.is_outdated {
            self.content.present = present;
            self.content.supervised = supervised;
            self.is_outdated = false;
            self.write();
        }
    }

    fn write(&self) {
        if self.path.as_os_str().is_empty() {
            return;
        }
        let saved = &self.content;
        let is_as_in_file = saved.present == saved.file && saved.supervised.is_empty();
        // If the file has checked services and none is supervised, somebody has deregistered them. The next start must know.
        let written = if is_as_in_file && saved.checked.is_empty() {
            match fs::remove_file(&self.path) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            }
        } else {
            let bytes = serde_json::to_vec(saved).expect("a plain structure");
            replace_file(&self.path, &bytes)
        };
        if let Err(error) = written {
            tracing::warn!(
                "tags and services will not survive a restart: {}: {}",
                self.path.display(),
                system(&error)
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use chisme::{Service, ServiceStatus};

    use super::*;

    /// Returns what the next agent starts with, if the node had `present`, and the file changes from `was` to `is`.
    fn restarted(was: &Record, is: &Record, present: &Record) -> Record {
        let saved = StoredState {
            file: Entries::of(was),
            present: Entries::of(present),
            ..StoredState::default()
        };
        let text = serde_json::to_vec(&saved).expect("a plain structure");
        let saved: StoredState = serde_json::from_slice(&text).expect("valid");
        saved.record(is)
    }

    fn record(tags: &[(&str, &str)], services: &[Service]) -> Record {
        let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let record = Record::default().with_tags(tags.collect());
        services.iter().cloned().fold(record, Record::with_service)
    }

    #[test]
    fn changes_at_run_time_survive_unless_the_file_changes() {
        let web = Service::new("web", 80);
        let drained = web.clone().status(ServiceStatus::Draining);
        let file = record(&[("zone", "a"), ("rack", "1")], std::slice::from_ref(&web));
        let present = record(&[("zone", "b"), ("owner", "me")], &[drained]);
        assert_eq!(restarted(&file, &file, &present), present);
        let paused = web.status(ServiceStatus::Paused);
        let new_file = record(&[("zone", "c"), ("rack", "1")], std::slice::from_ref(&paused));
        let expected = record(&[("zone", "c"), ("owner", "me")], &[paused]);
        assert_eq!(restarted(&file, &new_file, &present), expected);
    }

    #[test]
    fn agent_starts_although_the_record_is_too_large() {
        let long = "x".repeat(4_000);
        let tags = |first: &str| {
            let keys = ["1", "2", "3"].map(|number| format!("{first}{number}"));
            Record::default().with_tags(keys.map(|key| (key, long.clone())).into())
        };
        let file = tags("f");
        assert_eq!(restarted(&Record::default(), &file, &tags("r")), file);
    }
}

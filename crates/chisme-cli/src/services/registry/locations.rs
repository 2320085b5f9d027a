//! Runs a detection task for each service that may be on the container's host, and collects the
//! results.

use std::collections::BTreeMap;
use std::net::IpAddr;

use chisme::Cluster;
use chisme::internal::Record;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::services::checks::location::{is_in_container, locate, translated_address};
use crate::services::checks::tcp::Dialer;
use crate::services::desired::change::MAX_CHECKS;
use crate::services::desired::record::Room;

/// A service's ID and port.
type Key = (String, u16);

pub(super) struct Locations {
    cluster: Cluster,
    dialer: Dialer,
    services: BTreeMap<Key, Location>,
    sender: mpsc::Sender<(Key, Option<IpAddr>)>,
    reports: mpsc::Receiver<(Key, Option<IpAddr>)>,
}

struct Location {
    /// The node's advertised address, if the service is reachable only there.
    address: Option<IpAddr>,
    /// The detection task, which is aborted on drop.
    task: JoinSet<()>,
}

impl Locations {
    pub(super) fn new(cluster: Cluster, dialer: Dialer) -> Self {
        let (sender, reports) = mpsc::channel(MAX_CHECKS);
        Self { cluster, dialer, services: BTreeMap::new(), sender, reports }
    }

    /// Starts address detection for services that were added to the record, and stops it for
    /// services that were removed.
    pub(super) fn follow(&mut self, record: impl FnOnce() -> Record) {
        let mut old = std::mem::take(&mut self.services);
        if translated_address(self.cluster.snapshot().local()).is_none() || !is_in_container() {
            return;
        }
        for service in record().services.values() {
            if service.address().is_some() || service.port() == 0 {
                continue;
            }
            let key = (service.id().to_owned(), service.port());
            let mut location = old.remove(&key);
            if !service.status().accepts_requests() {
                // Restart detection if it has finished, because an unavailable service may have
                // moved out of the container.
                location.take_if(|location| location.task.try_join_next().is_some());
            }
            let location = location.unwrap_or_else(|| self.start(key.clone()));
            self.services.insert(key, location);
        }
    }

    /// Waits until the location of a service has changed. Cancel safe.
    pub(super) async fn changed(&mut self) {
        let (key, address) = self.reports.recv().await.expect("`self` holds a sender");
        if let Some(location) = self.services.get_mut(&key) {
            location.address = address;
        }
    }

    /// Adds the detected addresses to a record, as space allows.
    pub(super) fn add_to(&self, mut record: Record) -> Record {
        let mut room = Room::left_in(&record);
        for ((id, port), location) in &self.services {
            let Some(address) = location.address.map(|ip| ip.to_string()) else { continue };
            if let Some(service) = record.services.get(id)
                && service.address().is_none()
                && service.port() == *port
            {
                let located = service.clone().with_address(&address);
                room.replace(&mut record, located);
            }
        }
        record
    }

    fn start(&self, key: Key) -> Location {
        let port = key.1;
        let sender = self.sender.clone();
        let report = move |address| {
            let (sender, key) = (sender.clone(), key.clone());
            async move { _ = sender.send((key, address)).await }
        };
        let mut task = JoinSet::new();
        task.spawn(locate(self.cluster.clone(), self.dialer.clone(), port, report));
        Location { address: None, task }
    }
}

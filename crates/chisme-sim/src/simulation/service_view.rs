//! Returns the view of a simulated node in the production types, for testing services.

use std::time::{Duration, SystemTime};

use chisme_proto::Instant;
use chisme_view::{Health, Member, NodeContext, Snapshot};

use super::Simulation;
use crate::world::EPOCH_MILLIS;

impl Simulation {
    /// Returns the members that the node sees, as `chisme::Cluster::snapshot` does in production.
    pub fn snapshot_of(&self, label: &str) -> Snapshot {
        let host = self.host(label);
        let node = &self.process(label).node;
        // Each snapshot has other random numbers, and the same ones in each run.
        let context =
            NodeContext::new(self.world.seed ^ node.session().to_u64() ^ self.now().as_nanos());
        let start = u64::try_from(host.clock.unix_millis(Instant::default(), EPOCH_MILLIS));
        let start = SystemTime::UNIX_EPOCH + Duration::from_millis(start.unwrap_or(0));
        let mut members = Vec::new();
        for view in std::iter::once(node.local()).chain(node.members()) {
            if let Some(rtt) = node.rtt(&view.name) {
                context.set_rtt(view.session, rtt);
            }
            let since = start + Duration::from_nanos(view.since.as_nanos());
            members.push(Member::new(view, since, &context));
        }
        let local = members.remove(0);
        Snapshot::new(local, members)
    }

    /// Returns how well the node is connected, as `chisme::Cluster::health` does in production.
    pub fn health_of(&self, label: &str) -> Health {
        let now = self.host(label).clock.local(self.now());
        let reach = self.process(label).node.reach();
        Health::new(&self.snapshot_of(label), reach, now)
    }
}

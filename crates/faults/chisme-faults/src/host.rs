//! Runs the nodes that a process starts on the simulated host of that process.

use std::sync::Arc;
use std::time::Duration;

use chisme::test_util::{BoxFuture, Platform, ReadRight};
use chisme_proto::Subject;
use chisme_test::internal::{Owner, new_host};
use rand::RngExt;

use crate::process::Process;
use crate::world::leases::Holder;
use crate::world::lock;

/// Returns the platform for the nodes of the current process, or `None` outside of a simulation.
pub(crate) fn current() -> Option<Arc<dyn Platform>> {
    let process = Process::current()?;
    let network = process.world.network.clone();
    let (id, elapsed) = (process.id, process.elapsed());
    Some(new_host(network, id, ProcessOwner(process), elapsed, 1.0).into())
}

/// Wraps the process, so that the methods of `Owner` stay out of its public API.
#[derive(Debug)]
struct ProcessOwner(Process);

impl Owner for ProcessOwner {
    fn rng_seed(&self) -> u64 {
        self.0.rng().random()
    }

    fn shutdown_signal(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.0.shutdown_signal())
    }

    fn note_timeout(&self, timeout: Duration) {
        lock(&self.0.world.recovery).raise_time_scale(timeout);
    }

    fn note_candidacy(&self, subject: Subject, right: ReadRight) {
        lock(&self.0.world.leases).add(Holder { subject, host: self.0.id }, right);
    }
}

//! What `chisme-test` and our own tests need: hosts other than the operating system, and members
//! and snapshots that come from no node.
//!
//! **Anything here may change in any release.**

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chisme_proto::selection::Retention;
use chisme_proto::{Record, SeedCadence};
pub use chisme_proto::{unanswered_keys, variants};

pub use crate::net::transport::{
    Addresses, Connecting, Connection, Listener, Received, Stream, Transport, wanted_endpoints,
};
pub use crate::platform::{Bound, Platform, PlatformHook, ReadRight, set_platform_hook};
pub use crate::seed::lookup::{NameService, Target};
pub use crate::seed::source_set::Seeds;
pub use crate::system::BoxFuture;
pub use crate::system::alarm::Alarm;
pub use crate::system::thread::NodeThread;
use crate::{Builder, Member, NodeState, Service, Snapshot};

/// Sets how often a node resolves its seeds.
pub fn with_seed_cadence(mut builder: Builder, cadence: SeedCadence) -> Builder {
    builder.cadence = cadence;
    builder
}

/// Builds a [`Member`].
pub trait MemberFixture {
    /// Creates a member that is alive, has no address, and has started at the given Unix time in
    /// milliseconds.
    ///
    /// # Panics
    /// If `name` is not a full node name.
    fn started(name: &str, unix_millis: u64) -> Self;

    /// Sets the address of one IP family.
    #[must_use]
    fn with_addr(self, addr: SocketAddr) -> Self;

    /// Adds a service.
    #[must_use]
    fn with_service(self, service: Service) -> Self;

    /// Replaces the member's record.
    fn set_record(&mut self, record: Arc<Record>);
}

// `Self::name` calls the private inherent method of the same name, which takes precedence.
impl MemberFixture for Member {
    fn started(name: &str, unix_millis: u64) -> Self {
        Self::started(name, unix_millis)
    }

    fn with_addr(mut self, addr: SocketAddr) -> Self {
        self.endpoints.set(addr);
        self
    }

    fn with_service(mut self, service: Service) -> Self {
        Arc::make_mut(&mut self.record).services.insert(service);
        self
    }

    fn set_record(&mut self, record: Arc<Record>) {
        self.record = record;
    }
}

/// Builds a [`Snapshot`].
pub trait SnapshotFixture {
    /// Creates a snapshot from this node and the other known members.
    fn new(local: Member, others: impl IntoIterator<Item = Member>) -> Self;

    /// Sets the preference for nearby instances, as `Builder::prefer` does for a node.
    #[must_use]
    fn prefer(self, keys: impl IntoIterator<Item: Into<String>>) -> Self;

    /// Returns the snapshot as a node with this retention has it, which has been in `state` since
    /// the Unix epoch. The time is the epoch too.
    #[must_use]
    fn seen_by(self, retention: Retention, state: NodeState) -> Self;
}

impl SnapshotFixture for Snapshot {
    fn new(local: Member, others: impl IntoIterator<Item = Member>) -> Self {
        Self::new(local, others)
    }

    fn prefer(self, keys: impl IntoIterator<Item: Into<String>>) -> Self {
        Self::prefer(self, keys)
    }

    fn seen_by(self, retention: Retention, state: NodeState) -> Self {
        let mut snapshot = self.retaining(retention);
        snapshot.follow_state(state, Duration::ZERO);
        snapshot.refresh(Duration::ZERO);
        snapshot
    }
}

//! Members, instances and snapshots for unit tests that start no node.
//!
//! ```
//! use chisme::{Service, select};
//! use chisme_test::fixtures::{self, MemberBuilder};
//!
//! let local = MemberBuilder::new("web@a").build();
//! let peer = MemberBuilder::new("billing@b")
//!     .addr(([10, 0, 0, 7], 4747).into())
//!     .tag("zone", "east")
//!     .service(Service::new("billing", 8080))
//!     .build();
//!
//! let instances = fixtures::snapshot(local, [peer]).instances("billing");
//! let owner = select::owner(&instances, "customer-4711").expect("there is an instance");
//! assert_eq!(owner.addr(), Some(([10, 0, 0, 7], 8080).into()));
//! assert_eq!(owner.member.tag("zone"), Some("east"));
//! ```

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chisme::internal::MemberExt;
use chisme::test_util::{MemberFixture, SnapshotFixture};
use chisme::{DownReason, Instance, Member, MemberState, Service, Snapshot};
use chisme_proto::variants;

/// Builds a [`Member`]. To change its public fields, such as `state` or `session`, assign to them
/// afterwards.
#[derive(Clone, Debug)]
#[must_use]
pub struct MemberBuilder(Member);

impl MemberBuilder {
    /// Begins a member that is alive, and has no address, tags or services.
    ///
    /// # Panics
    /// If `name` does not have the form `name@host`.
    pub fn new(name: &str) -> Self {
        Self(Member::started(name, 1))
    }

    /// Sets the gossip address of one IP family.
    pub fn addr(self, addr: SocketAddr) -> Self {
        Self(self.0.with_addr(addr))
    }

    /// Adds a tag, or changes its value.
    pub fn tag(mut self, key: &str, value: &str) -> Self {
        let mut record = Arc::clone(self.0.record());
        Arc::make_mut(&mut record).tags.insert(key, value);
        self.0.set_record(record);
        self
    }

    /// Adds a service, or replaces the service with its id.
    pub fn service(self, service: Service) -> Self {
        Self(self.0.with_service(service))
    }

    /// Marks the member as down.
    pub fn down(mut self, reason: DownReason) -> Self {
        self.0.state = MemberState::Down;
        self.0.down_cause = Some(variants::down_cause(reason, Duration::ZERO));
        self
    }

    /// Returns the member.
    pub fn build(self) -> Member {
        self.0
    }
}

/// Returns an instance of `service` on `member`.
pub fn instance(member: Member, service: Service) -> Instance {
    Instance::new(member.with_service(service.clone()), service)
}

/// Returns the view of the node `local`, which knows the members in `others`. If a name is given
/// twice, the last member wins.
///
/// ```
/// use chisme::DownReason;
/// use chisme_test::fixtures::{self, MemberBuilder};
///
/// let crashed = MemberBuilder::new("web@b").down(DownReason::ProcessExited).build();
/// let snapshot = fixtures::snapshot(MemberBuilder::new("web@a").build(), [crashed]);
/// assert_eq!((snapshot.members().len(), snapshot.departed().len()), (1, 1));
/// ```
pub fn snapshot(local: Member, others: impl IntoIterator<Item = Member>) -> Snapshot {
    let mut by_name = BTreeMap::new();
    for member in others {
        by_name.insert(member.name.clone(), member);
    }
    Snapshot::new(local, by_name.into_values())
}

//! A service that a member offers, and the set of all its services.

use std::ops::Index;
use std::sync::Arc;
use std::time::Duration;

use super::record_limits::{check_address, check_keys, check_length, check_text};
use super::{
    AgentDetails, Location, MAX_RECORD_BYTES, MAX_SERVICE_NAME_BYTES, MAX_SERVICE_VERSION_BYTES,
    NodeAddresses, RecordError, Tags, check_service_name, numbered,
};

/// One service that a member offers.
///
/// Create it with [`new`](Self::new), and add details with the `with_` methods. The values are
/// validated when the service is registered.
///
/// With the feature `serde`, only `name` and `port` are required: `{"name": "web", "port": 80}`.
/// The other fields have the names of the methods that read them. Unknown fields are ignored, so
/// that this release can read what a later one has written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) location: Location,
    pub(crate) tags: Vec<String>,
    /// Empty if there is none, as on the wire.
    pub(crate) version: String,
    pub(crate) port: u16,
    pub(crate) status: ServiceStatus,
    pub(crate) weight: u16,
    pub(crate) metadata: Tags,
    pub(crate) agent: AgentDetails,
}

impl Service {
    /// Creates a running service with weight 1. Port 0 means that the service has no port.
    ///
    /// The name has up to 128 ASCII letters, digits, `_`, `-`, `.`, `/` and `#`.
    pub fn new(name: &str, port: u16) -> Self {
        Self {
            name: name.to_owned(),
            id: name.to_owned(),
            location: Location::Node(NodeAddresses::All),
            tags: Vec::new(),
            version: String::new(),
            port,
            status: ServiceStatus::Running,
            weight: 1,
            metadata: Tags::default(),
            agent: AgentDetails::default(),
        }
    }

    /// Sets the id, so that one member can offer several instances of a service. It has no
    /// whitespace, and at most 128 bytes.
    #[must_use]
    pub fn with_id(mut self, id: &str) -> Self {
        id.clone_into(&mut self.id);
        self
    }

    /// Sets the port.
    #[must_use]
    pub const fn with_port(mut self, port: u16) -> Self {
        self.port = port;
        self
    }

    /// Sets an IP address or a host name, for a service that is not at the address of its member.
    /// An empty string removes the address.
    ///
    /// A server that listens on `0.0.0.0` or `::` has no address of its own. So these two values
    /// offer the service at its member's IPv4 or IPv6 address only.
    #[must_use]
    pub fn with_address(mut self, address: &str) -> Self {
        self.location = Location::of_address(address);
        self
    }

    /// Adds a [tag](Self::tags).
    #[must_use]
    pub fn with_tag(mut self, tag: &str) -> Self {
        self.tags.push(tag.to_owned());
        self
    }

    /// Replaces all [tags](Self::tags).
    #[must_use]
    pub fn with_tags(mut self, tags: impl IntoIterator<Item: Into<String>>) -> Self {
        self.tags = tags.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the version, a free text of at most 128 bytes. An empty string removes the version.
    #[must_use]
    pub fn with_version(mut self, version: &str) -> Self {
        version.clone_into(&mut self.version);
        self
    }

    /// Sets the status.
    #[must_use]
    pub const fn with_status(mut self, status: ServiceStatus) -> Self {
        self.status = status;
        self
    }

    /// Sets the [weight](Self::weight).
    #[must_use]
    pub const fn with_weight(mut self, weight: u16) -> Self {
        self.weight = weight;
        self
    }

    /// Adds a metadata entry, or changes its value.
    #[must_use]
    pub fn with_metadata(mut self, key: &str, value: &str) -> Self {
        self.metadata.insert(key, value);
        self
    }

    /// Returns the name by which clients find the service.
    #[inline]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the instance id, which is unique among the services of its member. Defaults to the
    /// name.
    #[inline]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the port, or 0 if the service has none.
    #[inline]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the service's [own address](Self::with_address), or `None` if it uses its member's
    /// addresses. To call the service, use `Instance::addr` instead.
    #[inline]
    pub fn address(&self) -> Option<&str> {
        match &self.location {
            Location::Node(_) => None,
            Location::Own(address) => Some(address),
        }
    }

    /// Returns the labels that select instances in DNS and in the Consul API, such as `primary`.
    #[inline]
    pub fn tags(&self) -> &[String] {
        &self.tags
    }

    /// Returns the version, such as `2.3.1`.
    #[inline]
    pub fn version(&self) -> Option<&str> {
        if self.version.is_empty() { None } else { Some(&self.version) }
    }

    /// Returns the status, which decides whether the service gets requests.
    #[inline]
    pub const fn status(&self) -> ServiceStatus {
        self.status
    }

    /// Returns whether the service is slow to answer its agent's health check. A slow instance
    /// keeps its status, and gets requests only if most instances are slow.
    #[inline]
    pub const fn is_slow(&self) -> bool {
        self.agent.is_slow
    }

    /// Returns why the service's agent has given it its status or marked it as slow, such as
    /// `HTTP status 500` for a failing health check. The text is meant for people.
    #[inline]
    pub fn reason(&self) -> Option<&str> {
        self.agent.reason.as_deref()
    }

    /// Returns the relative weight for load balancing. An instance with weight 0 is not selected.
    #[inline]
    pub const fn weight(&self) -> u16 {
        self.weight
    }

    /// Returns the free-form key-value metadata.
    #[inline]
    pub const fn metadata(&self) -> &Tags {
        &self.metadata
    }

    /// Returns the metadata, to replace or remove entries.
    pub const fn metadata_mut(&mut self) -> &mut Tags {
        &mut self.metadata
    }

    pub(super) fn check(&self) -> Result<(), RecordError> {
        check_service_name(&self.name)?;
        check_text("service id", &self.id, MAX_SERVICE_NAME_BYTES, char::is_whitespace)?;
        for tag in &self.tags {
            check_text("service tag", tag, MAX_RECORD_BYTES, char::is_control)?;
        }
        if let Some(address) = self.address() {
            check_address(address)?;
        }
        self.agent.check()?;
        check_length("version of a service", &self.version, MAX_SERVICE_VERSION_BYTES)?;
        check_keys("metadata key", &self.metadata)
    }

    /// Returns whether the service is called `name`, ignoring ASCII case as DNS does.
    pub fn has_name(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }
}

/// Returns whether an address is a loopback address, `localhost`, a name below it (RFC 6761) or one
/// of its usual aliases. A service at such an address is offered only on its own host.
pub fn is_loopback_address(address: &str) -> bool {
    if let Ok(ip) = address.parse::<std::net::IpAddr>() {
        return ip.to_canonical().is_loopback();
    }
    let name = address.trim_end_matches('.').to_ascii_lowercase();
    let aliases = ["localhost", "localhost.localdomain", "ip6-localhost", "ip6-loopback"];
    aliases.contains(&name.as_str()) || name.ends_with(".localhost")
}

/// How long a node that has left or exited is expected back, if it has services that
/// [outlive it](AgentDetails::outlives_node). It has 5 s to restart. The rest is for finding it
/// again: if it was its own seed, it must wait for a redial.
pub const RESTART_GRACE: Duration = Duration::from_secs(7);

// These four are not methods, because the library re-exports `Service` with all its methods.

/// Returns where callers reach a service.
pub const fn location(service: &Service) -> &Location {
    &service.location
}

/// Returns the service at another location.
pub fn with_location(service: Service, location: Location) -> Service {
    Service { location, ..service }
}

/// Returns the fields of a service that only an agent sets.
pub const fn agent_details(service: &Service) -> &AgentDetails {
    &service.agent
}

/// Returns the fields of a service that only an agent sets, to change them.
pub const fn agent_details_mut(service: &mut Service) -> &mut AgentDetails {
    &mut service.agent
}

numbered! {
    /// The status of a service instance. Only [`Running`](Self::Running) and
    /// [`Warning`](Self::Warning) instances receive traffic.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum ServiceStatus {
        /// The service is not ready yet.
        Starting = 0 "starting",
        /// The service accepts requests.
        #[default]
        Running = 1 "running",
        /// The service is finishing its current requests and accepts no new ones.
        Draining = 2 "draining",
        /// The service has temporarily stopped accepting requests.
        Paused = 3 "paused",
        /// The service accepts no requests because a health check has failed.
        Failing = 4 "failing",
        /// The service accepts requests, but a health check reports that it is overloaded or
        /// degraded.
        Warning = 5 "warning",
    }
}

impl ServiceStatus {
    /// Returns whether an instance with this status counts as running, and receives traffic.
    pub const fn accepts_requests(self) -> bool {
        matches!(self, Self::Running | Self::Warning)
    }
}

/// The services of a member, sorted by [id](Service::id).
///
/// It reads like a `BTreeMap` from ids to services, and takes less memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Services(Vec<Arc<Service>>);

impl Services {
    /// Returns the service with the given id.
    pub fn get(&self, id: &str) -> Option<&Service> {
        Some(&self.0[self.find(id).ok()?])
    }

    /// Returns whether a service has the given id.
    pub fn contains_key(&self, id: &str) -> bool {
        self.find(id).is_ok()
    }

    /// Returns the number of services.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no services.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ids in sorted order.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|service| service.id.as_str())
    }

    /// Returns the services, sorted by id.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &Service> + ExactSizeIterator + Clone {
        self.0.iter().map(Arc::as_ref)
    }

    /// Returns the services for sharing without a copy, sorted by id.
    pub fn shared(&self) -> &[Arc<Service>] {
        &self.0
    }

    /// Adds a service, or replaces the service with its id.
    pub fn insert(&mut self, service: Service) {
        let service = Arc::new(service);
        match self.find(&service.id) {
            Ok(position) => self.0[position] = service,
            Err(position) => self.0.insert(position, service),
        }
    }

    /// Removes and returns the service with the given id.
    pub fn remove(&mut self, id: &str) -> Option<Service> {
        Some(Arc::unwrap_or_clone(self.0.remove(self.find(id).ok()?)))
    }

    /// Builds the set from a sorted list. Returns `None` if the ids are not in strictly ascending
    /// order.
    pub(crate) fn from_sorted(services: Vec<Arc<Service>>) -> Option<Self> {
        services.is_sorted_by(|a, b| a.id < b.id).then_some(Self(services))
    }

    fn find(&self, id: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|service| service.id.as_str().cmp(id))
    }
}

/// Panics if no service has the given id.
impl Index<&str> for Services {
    type Output = Service;

    fn index(&self, id: &str) -> &Service {
        self.get(id).unwrap_or_else(|| panic!("there is no service {id:?}"))
    }
}

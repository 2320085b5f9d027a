//! Request types for changing services and tags.

use std::collections::BTreeMap;
use std::time::Duration;

use chisme::internal::{Location, NodeAddresses, location};
use chisme::{Service, ServiceStatus};
use serde::{Deserialize, Serialize};

use super::formats::as_text;
use super::health_check::CheckPlan;

/// A service to register: the body of `PUT /v1/services/{name}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct ServiceSpec {
    /// The service name. Default: the name in the path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) name: Option<String>,
    /// The instance ID, which is unique on this node and identifies the instance in later requests.
    /// Default: the name in the path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) id: Option<String>,
    /// An IP address or a host name. Default: the addresses of the node. `0.0.0.0` and `::` select
    /// the node's IPv4 or IPv6 address.
    #[serde(default)]
    pub(crate) address: String,
    /// Tags for filtering in DNS and the Consul API.
    #[serde(default)]
    pub(crate) tags: Vec<String>,
    /// The service's port.
    #[cfg_attr(test, schema(maximum = 65535))]
    pub(crate) port: u16,
    /// The service's version, as free text.
    #[serde(default)]
    pub(crate) version: String,
    /// `starting`, `running`, `draining` or `paused`.
    #[serde(default = "running", with = "as_text")]
    #[cfg_attr(test, schema(value_type = String))]
    pub(crate) status: ServiceStatus,
    /// The instance's weight in weighted selection.
    #[serde(default = "one")]
    #[cfg_attr(test, schema(maximum = 65535))]
    pub(crate) weight: u16,
    /// Free-form key-value metadata.
    #[serde(default)]
    pub(crate) metadata: BTreeMap<String, String>,
    /// The lease, such as 10s: the agent deregisters the service unless the request is repeated
    /// within this time.
    #[serde(
        default,
        with = "super::formats::duration::optional",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(value_type = Option<String>, nullable = false))]
    pub(crate) ttl: Option<Duration>,
    /// Set by `chisme run`. If the lease expires, the service stays listed as failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) supervisor: Option<Supervisor>,
    /// The service's health check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) check: Option<CheckPlan>,
    /// Additional health checks. The service counts as running only while none of its checks is
    /// failing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) checks: Vec<CheckPlan>,
}

/// The process that has started a service's program, and reports its exit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Supervisor {
    /// The job whose leader the program is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) job: Option<String>,
}

impl Supervisor {
    /// How often a supervisor renews its lease.
    pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(3);

    /// A supervisor that has been silent for this long has missed a renewal, and was probably
    /// killed.
    pub(crate) const MAX_SILENCE: Duration = Duration::from_secs(4);
}

const fn running() -> ServiceStatus {
    ServiceStatus::Running
}

const fn one() -> u16 {
    1
}

impl ServiceSpec {
    /// Creates a registration request for `service`, with no lease or checks.
    pub(crate) fn of(service: &Service) -> Self {
        let address = match location(service) {
            Location::Own(address) => address,
            Location::Node(NodeAddresses::Ipv4) => "0.0.0.0",
            Location::Node(NodeAddresses::Ipv6) => "::",
            Location::Node(NodeAddresses::All | NodeAddresses::First) => "",
        };
        Self {
            name: Some(service.name().to_owned()),
            id: Some(service.id().to_owned()),
            address: address.to_owned(),
            tags: service.tags().to_vec(),
            port: service.port(),
            version: service.version().unwrap_or_default().to_owned(),
            status: service.status(),
            weight: service.weight(),
            metadata: service.metadata().to_map(),
            ttl: None,
            supervisor: None,
            check: None,
            checks: Vec::new(),
        }
    }

    /// Returns the health checks from both `check` and `checks`.
    pub(crate) fn plans(&self) -> Vec<CheckPlan> {
        self.check.iter().chain(&self.checks).cloned().collect()
    }

    /// Converts this request into a service. `name` is the default for both the name and the ID.
    pub(crate) fn service(&self, name: &str) -> Service {
        let mut service = Service::new(self.name.as_deref().unwrap_or(name), self.port)
            .with_id(self.id.as_deref().unwrap_or(name))
            .with_address(&self.address)
            .with_version(&self.version)
            .with_status(self.status)
            .with_weight(self.weight)
            .with_tags(&self.tags);
        service.metadata_mut().extend(&self.metadata);
        service
    }
}

/// The query parameters of requests to `/v1/services/{name}`.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct Holder {
    /// A random string that distinguishes this program from others that hold a lease on the same
    /// service. While one holder keeps the service registered, other holders cannot drain or
    /// deregister it. Requests without a holder are exempt from this rule.
    pub(crate) holder: Option<String>,
}

/// The further query parameters of `DELETE /v1/services/{name}`.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ProgramExit {
    /// The exit status of the holder's program, if that has crashed. The service then stays listed
    /// as failing. A status above 128 stands for a signal.
    #[cfg_attr(test, param(maximum = 255))]
    pub(crate) crashed_with: Option<u8>,
}

/// The response of `GET /v1/services/{name}`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct ServiceHealth {
    /// One sentence for each of the service's checks that fails, or has not passed yet. Maintenance
    /// and the node's checks do not count.
    pub(crate) failing_checks: Vec<String>,
    /// Whether the service is listed only because its program has crashed.
    pub(crate) has_crashed: bool,
}

/// The body of `PATCH /v1/services/{name}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct StatusChange {
    /// The new status.
    #[serde(with = "as_text")]
    #[cfg_attr(test, schema(value_type = String))]
    pub(crate) status: ServiceStatus,
    /// Whether the service returns to its previous status when the agent restarts.
    #[serde(default)]
    pub(crate) until_restart: bool,
}

/// The body of `PATCH /v1/tags`: new values, or `null` for tags to remove.
pub(crate) type TagChanges = BTreeMap<String, Option<String>>;

//! The changes that clients can request, and the reasons a change can be refused.

use std::collections::BTreeMap;

use chisme::internal::RecordError;
use chisme::{Service, ServiceStatus};
use serde::{Deserialize, Serialize};

use super::check::{CheckDefinition, Health};
use crate::api::health_check::CheckPlan;
use crate::api::services::{ServiceSpec, TagChanges};

/// The maximum number of health checks per agent.
pub(crate) const MAX_CHECKS: usize = 1_024;

/// The maximum number of programs that can hold a lease on the same service.
pub(super) const MAX_LEASES: usize = 16;

/// A change to the desired state.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    /// Applies what has changed in the configuration file since it was last loaded. A change made
    /// at runtime is preserved, unless the same entry has also changed in the file.
    Configure {
        tags: BTreeMap<String, String>,
        /// The configured services, keyed by ID.
        services: BTreeMap<String, ConfiguredService>,
        /// The checks in Consul's files.
        checks: Vec<(Scope, NewCheck)>,
    },
    ReplaceTags(BTreeMap<String, String>),
    EditTags(TagChanges),
    /// Registers a service, replaces its registration, or renews its lease.
    ///
    /// The requested status is reset unless this is a renewal, so re-registering a draining service
    /// ends the drain.
    Register {
        id: String,
        spec: ServiceSpec,
        /// Distinguishes programs that hold a lease on the same service.
        holder: String,
    },
    /// Registers a service together with Consul-style checks, which each have an ID.
    RegisterWithChecks {
        service: Service,
        checks: Vec<NewCheck>,
        others: OtherChecks,
    },
    /// Sets a service's requested status. If `holder` is given, it must be the only lease holder.
    SetStatus {
        id: String,
        status: ServiceStatus,
        lifetime: StatusLifetime,
        holder: Option<String>,
    },
    /// Removes a service. If `holder` is given, releases only that holder's lease, and removes the
    /// service once no leases remain.
    Deregister {
        id: String,
        holder: Option<String>,
    },
    /// Releases `holder`'s lease, because its program has failed with this exit status. Unless
    /// another program holds a lease, the service stays listed as failing.
    Crash {
        id: String,
        holder: String,
        status: u8,
    },
    /// Notes that this node stands for a job, so the job's earlier programs need no attention.
    StandFor(String),
    /// Adds a check, or replaces the check with the same ID.
    PutCheck(Scope, NewCheck),
    /// Removes the check with the given ID.
    RemoveCheck(String),
    /// Sets the result of a TTL check and restarts its TTL.
    UpdateTtl {
        id: String,
        health: Health,
        note: String,
    },
    StartMaintenance {
        scope: Scope,
        reason: String,
    },
    EndMaintenance(Scope),
    /// Notes a candidacy whose program offers the service with this ID while it leads.
    BeginCandidacy(String),
    EndCandidacy(String),
}

/// What a check applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// All services of the node.
    Node,
    /// The service with the given ID.
    Service(String),
}

/// A check to add, with the health to assume until its first result.
#[derive(Clone, Debug)]
pub(crate) struct NewCheck {
    pub(crate) definition: CheckDefinition,
    pub(crate) health: Health,
}

/// What to do with a service's existing checks that are absent from its new registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OtherChecks {
    /// Keep the checks, including any from the configuration file, as Consul does.
    Keep,
    /// Remove the checks, except for maintenance mode.
    Remove,
}

/// How long a requested status stays in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StatusLifetime {
    Permanent,
    /// The status is reset when the agent restarts. Treated as `Permanent` for a service with no
    /// check or lease, because nothing would detect that such a service has stopped.
    UntilRestart,
}

/// The reason a change was refused. A refused change has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "{id} is already registered on this node, at port {port}: use --id to give the second instance another ID"
    )]
    Held { id: String, port: u16 },
    /// A lease cannot replace a permanent registration, because the service would then disappear
    /// when the lease holder exits.
    #[error(
        "{0} is registered on this node without a lease, by the configuration file or a request: deregister it first"
    )]
    Permanent(String),
    #[error("{0} is not registered by this holder, or another program keeps it registered")]
    NotOnlyHolder(String),
    #[error("{0} has another lease, whose program may have been killed: repeat the request soon")]
    OtherLeaseInDoubt(String),
    #[error(
        "{MAX_LEASES} programs already hold a lease on {0}: use --id to register another instance"
    )]
    TooManyLeases(String),
    // The check does not exist. The message keeps Consul's wording, because some clients match on
    // it to decide whether to re-register their service.
    #[error("CheckID {0:?} does not have associated TTL: this agent has no such check")]
    UnknownCheck(String),
    #[error("{0:?} is not a TTL check")]
    NoTtl(String),
    #[error(
        "an agent can have at most {MAX_CHECKS} health checks: remove some, or run another agent"
    )]
    TooManyChecks,
    #[error("the agent is leaving its cluster: repeat the request when it has restarted")]
    Leaving,
    /// The service is not registered, or the record would be invalid or too large.
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// A service as a configuration file defines it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConfiguredService {
    #[serde(with = "super::saved_service")]
    pub(crate) definition: Service,
    /// The checks in a TOML file. Those in Consul's files have IDs, and are configured separately.
    pub(crate) plans: Vec<CheckPlan>,
}

impl ConfiguredService {
    pub(crate) fn new(id: &str, spec: &ServiceSpec) -> Self {
        Self { definition: spec.service(id), plans: spec.plans() }
    }
}

impl Scope {
    /// Returns Consul's ID for the check that represents maintenance mode.
    pub(crate) fn maintenance_id(&self) -> String {
        match self {
            Self::Node => "_node_maintenance".to_owned(),
            Self::Service(id) => format!("_service_maintenance:{id}"),
        }
    }

    /// Returns Consul's name for that check.
    pub(crate) const fn maintenance_name(&self) -> &'static str {
        match self {
            Self::Node => "Node Maintenance Mode",
            Self::Service(_) => "Service Maintenance Mode",
        }
    }

    /// Returns the fallback ID for a lost check whose original ID is unknown or already in use. A
    /// lost node check gets the ID of the maintenance check, so that ending maintenance removes it.
    pub(super) fn lost_check_id(&self) -> String {
        match self {
            Self::Node => self.maintenance_id(),
            Self::Service(id) => format!("_lost:{id}"),
        }
    }
}

impl Refusal {
    pub(crate) const fn is_not_found(&self) -> bool {
        matches!(self, Self::UnknownCheck(_) | Self::Record(RecordError::NotRegistered(_)))
    }

    pub(crate) fn not_registered(id: &str) -> Self {
        Self::Record(RecordError::NotRegistered(id.to_owned()))
    }
}

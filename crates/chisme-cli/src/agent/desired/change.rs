//! The changes that clients can ask for, and the reasons for refusing them.

use std::collections::BTreeMap;

use chisme::{RecordError, Service, ServiceStatus};

use super::check::{CheckDefinition, Health};
use crate::api::services::{Offer, TagChanges};

/// The maximum number of health checks of one agent.
pub(crate) const MAX_CHECKS: usize = 1_024;

/// The maximum number of programs that hold a lease on one service.
pub(super) const MAX_LEASES: usize = 16;

/// A change of the desired state.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    /// Applies what has changed in the configuration file since it was last applied. Whatever was
    /// set at run time stays, unless the file changes the same entry.
    Configure {
        tags: BTreeMap<String, String>,
        /// By id.
        services: BTreeMap<String, Offer>,
    },
    ReplaceTags(BTreeMap<String, String>),
    EditTags(TagChanges),
    /// Registers a service, replaces its registration, or renews its lease.
    ///
    /// Only a renewal keeps the wanted status, so registering a service again ends a drain.
    Register {
        id: String,
        offer: Offer,
        /// Tells apart the programs that hold a lease on the same service.
        owner: String,
    },
    /// Registers a service together with checks that have an id, as the Consul API does.
    RegisterWithChecks {
        service: Service,
        checks: Vec<NewCheck>,
        others: OtherChecks,
    },
    /// Sets the wanted status. With an `owner`, only if no other program holds a lease.
    SetStatus {
        id: String,
        status: ServiceStatus,
        lifetime: StatusLifetime,
        owner: Option<String>,
    },
    /// Removes a service. With an `owner`, the service stays while other programs hold a lease.
    Deregister {
        id: String,
        owner: Option<String>,
    },
    /// Adds a check, or replaces the check with the same id.
    PutCheck(Scope, NewCheck),
    /// Removes the check with this id.
    RemoveCheck(String),
    /// Sets the result of a TTL check, and restarts its TTL.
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
}

/// What a check applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// All services of the node.
    Node,
    /// The service with this id.
    Service(String),
}

/// A check with an id, and its health until the first result.
#[derive(Clone, Debug)]
pub(crate) struct NewCheck {
    pub(crate) definition: CheckDefinition,
    pub(crate) health: Health,
}

/// What becomes of the checks of a service that its new registration does not name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OtherChecks {
    /// As in Consul, that includes the checks of the configuration file.
    Keep,
    /// Maintenance mode stays.
    Remove,
}

/// How long a wanted status lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StatusLifetime {
    Permanent,
    /// Until the agent restarts, if a check or a lease would then detect a stopped service.
    UntilRestart,
}

/// Why a change was refused. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "{id} is already registered on this node, at port {port}: use --id to give the second instance another ID"
    )]
    Held { id: String, port: u16 },
    /// If a program took the service over, the service would end with that program.
    #[error(
        "{0} is registered on this node without a lease, by the configuration file or a request: deregister it first"
    )]
    Permanent(String),
    #[error("{0} is not registered by this owner, or another program keeps it registered")]
    NotOnlyOwner(String),
    #[error(
        "{MAX_LEASES} programs already hold a lease on {0}: use --id to register another instance"
    )]
    TooManyLeases(String),
    // Some clients register their service again when they read these words of Consul.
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

impl Scope {
    /// Returns the id of the check that stands for maintenance mode. The ids are Consul's.
    pub(super) fn maintenance_id(&self) -> String {
        match self {
            Self::Node => "_node_maintenance".to_owned(),
            Self::Service(id) => format!("_service_maintenance:{id}"),
        }
    }

    /// Returns the id for a lost check whose own id is unknown or taken. For the node, that is the
    /// id of maintenance mode, so that ending the maintenance removes the check.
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

    pub(super) fn not_registered(id: &str) -> Self {
        Self::Record(RecordError::NotRegistered(id.to_owned()))
    }
}

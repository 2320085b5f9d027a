//! Decides whether a candidate may lead, from the same status that DNS and the API serve.

use std::time::{Duration, Instant};

use chisme::ServiceStatus;

use crate::services::desired::state::DesiredState;

/// How long a leader's service may take to start, unless its candidacy says otherwise.
const DEFAULT_START_TIMEOUT: Duration = Duration::from_secs(300);

/// Why a candidate may not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum OutOfService {
    #[error("the host is in maintenance")]
    Maintenance,
    #[error("a node check does not pass")]
    NodeCheck,
    #[error("the service is {0}")]
    Withdrawn(ServiceStatus),
    #[error("the health check has failed")]
    ServiceCheck,
    #[error("the health check has not passed within {0:?}: fix it, or raise --start-timeout")]
    StartTimeout(Duration),
}

impl OutOfService {
    /// Returns whether an operator has asked for this, so that the program can stop gracefully.
    pub(super) const fn is_planned(self) -> bool {
        matches!(self, Self::Maintenance | Self::Withdrawn(_))
    }
}

/// Checks maintenance mode and the node checks.
pub(super) fn of_host(state: &DesiredState) -> Result<(), OutOfService> {
    match state.node_status() {
        status if status.accepts_requests() => Ok(()),
        ServiceStatus::Paused => Err(OutOfService::Maintenance),
        _ => Err(OutOfService::NodeCheck),
    }
}

/// How far a leader's service has come in the current term.
#[derive(Clone, Copy)]
pub(super) enum ServicePhase {
    /// The status may still belong to an earlier program that was killed, so a bad one is ignored.
    Inherited {
        since: Instant,
    },
    Starting {
        since: Instant,
    },
    Serving,
}

impl ServicePhase {
    /// Follows the service's status, which is `None` while the service is not registered.
    pub(super) fn update(
        &mut self,
        status: Option<ServiceStatus>,
        start_timeout: Option<Duration>,
        now: Instant,
    ) -> Result<(), OutOfService> {
        let is_starting = matches!(status, None | Some(ServiceStatus::Starting));
        *self = match (*self, status) {
            (_, Some(status)) if status.accepts_requests() => Self::Serving,
            (Self::Inherited { since } | Self::Starting { since }, _) if is_starting => {
                Self::Starting { since }
            }
            (Self::Inherited { since }, _) => Self::Inherited { since },
            // The client registers its service again, for example after a pause.
            (_, None | Some(ServiceStatus::Starting)) => Self::Starting { since: now },
            (_, Some(ServiceStatus::Failing)) => return Err(OutOfService::ServiceCheck),
            (_, Some(status)) => return Err(OutOfService::Withdrawn(status)),
        };
        let (Self::Inherited { since } | Self::Starting { since }) = *self else { return Ok(()) };
        let start_timeout = start_timeout.unwrap_or(DEFAULT_START_TIMEOUT);
        if now - since >= start_timeout {
            return Err(OutOfService::StartTimeout(start_timeout));
        }
        Ok(())
    }
}

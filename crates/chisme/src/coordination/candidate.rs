//! Represents a candidate for the job `JOB` as the service `leader/JOB`, without a port.
//!
//! | status | the candidate |
//! |---|---|
//! | starting | waits. With a ticket in its metadata, it has a place in the queue |
//! | running | leads |
//! | draining | has lost the lead, and its work has not stopped yet |

use crate::{Instance, NodeName, ServiceStatus};

/// The names of the services of candidates start with this.
pub(super) const PREFIX: &str = "leader/";

pub(super) const TICKET_KEY: &str = "ticket";

/// A number that is higher than all that the candidate had seen when it took it, as in Lamport's bakery algorithm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(pub(super) u64);

/// A place in the line. Names order equal tickets.
pub(super) type Place<'a> = (Ticket, &'a NodeName);

pub(super) fn place(candidate: &Instance) -> Option<Place<'_>> {
    let ticket = candidate.service.metadata.get(TICKET_KEY)?.parse().ok()?;
    Some((Ticket(ticket), &candidate.member.name))
}

pub(super) fn leads(candidate: &Instance) -> bool {
    candidate.service.status == ServiceStatus::Running
}

/// Returns whether the candidate may be doing the job.
pub(super) fn may_work(candidate: &Instance) -> bool {
    candidate.service.status != ServiceStatus::Starting
}

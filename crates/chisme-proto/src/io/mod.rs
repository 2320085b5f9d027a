//! The interface between a node and its driver: inputs and commands go in, outputs and events come
//! out.

mod candidacy;
mod command;
mod event;
mod input;
mod output;
mod reports;
pub mod variants;
mod warning;

pub use candidacy::{
    CandidacyCommand, CandidacyError, CandidacyId, Goal, Grant, Handover, OwnClaim, Right,
};
pub use command::{Command, Contact, KeyChange, MAX_CONTACTS, Sibling};
pub use event::{Connectivity, Event, MAX_REJECTION_SOURCES, MemberView, NodeStatus, StopReason};
pub use input::{Input, MAX_DATAGRAM_AGE, MAX_SEEDS};
pub use output::{LifelineId, Output, ProbeId};
pub use reports::{ContactReport, ContactResult, MemberKeys, Refusal, SeedPort, unanswered_keys};
pub use warning::Warning;

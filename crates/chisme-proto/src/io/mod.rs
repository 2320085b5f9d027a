//! The interface between a node and its driver: inputs and commands go in, outputs and events come out.

mod command;
mod event;
mod input;
mod output;
mod reports;

pub use command::{Command, Contact, KeyChange, MAX_CONTACTS, Sibling};
pub use event::{Event, MAX_REJECTION_SOURCES, MemberView, NodeStatus, Reach};
pub use input::{Input, MAX_SEEDS};
pub use output::{Answering, LifelineId, Output, Question, StopReason};
pub use reports::{ContactReport, ContactResult, MemberKeys, Refusal};

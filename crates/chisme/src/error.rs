//! The errors of operations on a running node.

use std::fmt::Display;

use chisme_proto::{CandidacyError, RecordError};

/// An error from an operation on a running node. The message says what to do, and
/// [`kind`](Self::kind) is for programs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

/// The kinds of [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument is invalid, or exceeds a limit. Nothing has changed.
    InvalidInput,
    /// This node already has this service, or is already a candidate for this job.
    AlreadyExists,
    /// There is no such service or key.
    NotFound,
    /// The node was not [ready](crate::Cluster::readiness) in time.
    NotReady,
    /// The node is ready, but the members or services that it waited for did not appear in time.
    TimedOut,
    /// A peer could not be resolved, did not answer, or refused this node.
    Unreachable,
    /// Another operation is in progress. Try again later.
    Busy,
    /// The node is frozen, because the [runtime that it watches](crate::Builder::watch_runtime) has
    /// stalled. An operation that began before the freeze may still take effect.
    Stalled,
    /// The node is leaving, or has stopped.
    Stopped,
}

/// The error of an operation that can only fail because the node has stopped.
/// [`Cluster::stopped`](crate::Cluster::stopped) returns the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node has stopped")]
pub struct Stopped;

impl Error {
    /// Returns the kind of this error.
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn new(kind: ErrorKind, message: impl Display) -> Self {
        Self { kind, message: message.to_string() }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(ErrorKind::InvalidInput, message)
    }

    pub(crate) fn of_record(error: RecordError) -> Self {
        match error {
            RecordError::AlreadyRegistered(_) => Self::new(ErrorKind::AlreadyExists, error),
            RecordError::NotRegistered(_) => Self::new(ErrorKind::NotFound, error),
            _ => Self::invalid(error),
        }
    }

    pub(crate) fn of_candidacy(error: CandidacyError) -> Self {
        match error {
            CandidacyError::AlreadyCandidate(_) => Self::new(ErrorKind::AlreadyExists, error),
            CandidacyError::Leaving => Self::new(ErrorKind::Stopped, error),
            _ => Self::invalid(error),
        }
    }
}

impl From<Stopped> for Error {
    fn from(stopped: Stopped) -> Self {
        Self::new(ErrorKind::Stopped, stopped)
    }
}

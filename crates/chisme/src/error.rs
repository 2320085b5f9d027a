//! The errors of the library.

use std::fmt::Display;

use chisme_proto::{CandidacyError, NotReady, ParseError, PublishError, RecordError, Warning};

/// The general error of this crate. The message says what to do, and [`kind`](Self::kind) is for
/// programs.
///
/// `?` converts the errors of all methods into this type, and [`get_ref`](Self::get_ref) returns
/// the original error. The message includes the cause, so the error has no
/// [`source`](std::error::Error::source). Otherwise, anyhow would print the cause twice.
///
/// ```no_run
/// use chisme::Cluster;
///
/// async fn announce(cookie: &str) -> Result<(), chisme::Error> {
///     let cluster = Cluster::builder("web").cookie(cookie.parse()?).start().await?;
///     cluster.readiness()?;
///     cluster.publish("deployments", "web has started").await?;
///     Ok(())
/// }
/// ```
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    inner: Option<Box<dyn std::error::Error + Send + Sync>>,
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
    /// The node is not [ready](crate::Cluster::readiness), or was not ready in time.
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
    /// A message was sent, but no other member has confirmed it. It may have been delivered.
    NotConfirmed,
    /// The operating system has refused a resource, such as a port or a thread.
    System,
}

/// The error of an operation that can only fail because the node has stopped.
/// [`Cluster::stopped`](crate::Cluster::stopped) returns the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node has stopped")]
#[non_exhaustive]
pub struct Stopped;

impl Error {
    /// Returns the kind of this error.
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the more specific error behind this one, such as a [`NotReady`] or a
    /// [`StartError`](crate::StartError), which you can downcast. Returns `None` if there is none.
    pub fn get_ref(&self) -> Option<&(dyn std::error::Error + Send + Sync + 'static)> {
        self.inner.as_deref()
    }

    pub(crate) fn new(kind: ErrorKind, message: impl Display) -> Self {
        Self { kind, message: message.to_string(), inner: None }
    }

    /// Creates an error with the message of `inner`.
    pub(crate) fn wrap(
        kind: ErrorKind,
        inner: impl std::error::Error + Send + Sync + 'static,
    ) -> Self {
        Self::new(kind, &inner).with_inner(inner)
    }

    pub(crate) fn with_inner(self, inner: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self { inner: Some(Box::new(inner)), ..self }
    }

    pub(crate) fn stalled() -> Self {
        Self::new(ErrorKind::Stalled, Warning::RuntimeStalled)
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

impl From<ParseError> for Error {
    fn from(error: ParseError) -> Self {
        Self::wrap(ErrorKind::InvalidInput, error)
    }
}

impl From<NotReady> for Error {
    fn from(reason: NotReady) -> Self {
        let kind =
            if reason == NotReady::Stopped { ErrorKind::Stopped } else { ErrorKind::NotReady };
        Self::wrap(kind, reason)
    }
}

impl From<PublishError> for Error {
    fn from(error: PublishError) -> Self {
        let kind = match error {
            PublishError::Topic | PublishError::TooLong(_) => ErrorKind::InvalidInput,
            PublishError::Busy => ErrorKind::Busy,
            PublishError::NotJoined => ErrorKind::NotReady,
            PublishError::Stalled => ErrorKind::Stalled,
            PublishError::Stopped => ErrorKind::Stopped,
            // `NotConfirmed`. It is also the safe kind for a new variant: a retry may duplicate.
            _ => ErrorKind::NotConfirmed,
        };
        Self::wrap(kind, error)
    }
}

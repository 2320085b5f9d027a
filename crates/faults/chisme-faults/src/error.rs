//! The errors of the user's code, and the reasons for which a run fails.

use std::fmt;
use std::panic::Location;
use std::time::Duration;

use crate::escape::Escape;

const LOGGING_ADVICE: &str =
    "All processes share one program, so set up logging outside of the code under test.";

/// The result of a simulated process, or of one round of a check.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// An error's message, and the place where it was converted.
///
/// `?` converts anything that implements `Display`, such as `anyhow::Error`, `Box<dyn Error>` or a
/// string. For that reason this type cannot implement `Display` itself: print it with `{:?}`.
#[derive(Clone, PartialEq, Eq)]
pub struct Error {
    pub(crate) message: String,
    pub(crate) location: String,
}

impl<E: fmt::Display> From<E> for Error {
    #[track_caller]
    fn from(error: E) -> Self {
        Self { message: format!("{error:#}"), location: Location::caller().to_string() }
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.location)
    }
}

/// Why a run has failed. Its `Display` continues a sentence that begins with the process's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Panic(Error),
    /// The main function of an instance has panicked under faults, where an error would be allowed.
    MainPanic(Error),
    /// The main function of a process has returned an error.
    Exit(Error),
    /// An instance still exits with an error when the time for recovery is over.
    CrashLoop {
        error: Error,
        limit: Duration,
    },
    /// A check still fails when the time for recovery is over.
    NoRecovery {
        error: Error,
        limit: Duration,
    },
    /// A round of a check does not return.
    CheckHangs {
        limit: Duration,
    },
    /// A client does not return.
    ClientHangs {
        limit: Duration,
    },
    /// A process does not become idle, so simulated time cannot advance.
    Stuck,
    /// A task waits for a thread that the process has started.
    WaitsForThread {
        name: String,
    },
    Escape(Escape),
}

impl Cause {
    /// Returns what to do about a failure that is often a mistake in the test.
    pub(crate) fn advice(&self) -> Option<&'static str> {
        match self {
            Self::Panic(error) | Self::MainPanic(error) => advice_on_panic(&error.message),
            Self::Escape(escape) => Some(escape.advice()),
            Self::CheckHangs { .. } | Self::ClientHangs { .. } => {
                Some("If the wait is intended, raise `Simulation::recover_within`.")
            }
            Self::WaitsForThread { .. } => Some(
                "That thread runs in real time, and simulated time cannot wait for it, so this service cannot run as it is. Use `spawn_blocking` or an async library instead. The SQLite driver of sqlx has such a thread for each connection.",
            ),
            Self::Stuck => Some(
                "Look for a loop that does not wait, a deadlock, a blocking call, or a `spawn_blocking` task that does not return.",
            ),
            _ => None,
        }
    }
}

fn advice_on_panic(message: &str) -> Option<&'static str> {
    let known = [
        (
            "IO is disabled",
            "Real sockets would bypass the faults. On Linux with glibc, add the dev-dependency chisme-libc, and `use chisme_libc as _;` to the test file. Elsewhere, use the sockets of `chisme_faults::net`.",
        ),
        ("no signal driver", "A simulated process gets its signal from `chisme::shutdown_signal`."),
        ("global default", LOGGING_ADVICE),
        ("SetLoggerError", LOGGING_ADVICE),
        (
            "multi-threaded runtime",
            "A simulated process has a current-thread runtime. Use `spawn_blocking`.",
        ),
        (
            "from within a runtime",
            "A simulated process has a runtime already. Pass the async function that your `main` calls.",
        ),
    ];
    known.into_iter().find(|(symptom, _)| message.contains(symptom)).map(|(_, advice)| advice)
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Panic(error) | Self::MainPanic(error) => write!(f, "panics: {error:?}"),
            Self::Exit(error) => write!(f, "exits with an error: {error:?}"),
            Self::CrashLoop { error, limit } => {
                write!(f, "still exits with an error after {limit:.1?} to recover: {error:?}")
            }
            Self::NoRecovery { error, limit } => {
                write!(f, "still fails its check after {limit:.1?} to recover: {error:?}")
            }
            Self::CheckHangs { limit } => {
                write!(f, "still hangs in its check after {limit:.1?} to recover")
            }
            Self::ClientHangs { limit } => {
                write!(f, "has not returned after {limit:.1?} to recover")
            }
            Self::Stuck => write!(f, "stays busy, so simulated time cannot advance"),
            Self::WaitsForThread { name } => write!(f, "waits for its own thread `{name}`"),
            Self::Escape(escape) => escape.fmt(f),
        }
    }
}

/// Returns the words of a message without its values: numbers, quoted words, and everything from
/// the first list, struct or line break on.
pub(crate) fn wording(message: &str) -> Vec<&str> {
    let head = message.split(['\n', '[', '{']).next().unwrap_or_default();
    let mut words: Vec<&str> = head.split_whitespace().collect();
    words.retain(|word| !word.contains(|char: char| char.is_ascii_digit() || char == '"'));
    words
}

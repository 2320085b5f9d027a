//! Threads, timers, signals and all OS-specific code.

pub(crate) mod alarm;
pub(crate) mod executor;
pub(crate) mod os;
pub(crate) mod runtime_probe;
pub(crate) mod thread;
pub(crate) mod watchdog;

/// A boxed future, for async methods of trait objects.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

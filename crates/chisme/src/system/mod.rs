//! Threads, timers and signals, and all code that differs between operating systems.

pub(crate) mod alarm;
pub(crate) mod os;
pub(crate) mod signals;
pub(crate) mod thread;

/// A future that a trait object can return.
pub(crate) type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

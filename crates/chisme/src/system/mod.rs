//! What the node needs from the operating system apart from the network.

pub(crate) mod alarm;
pub(crate) mod descriptor;
pub(crate) mod signals;
pub(crate) mod thread;

/// A future that a trait object can return.
pub(crate) type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

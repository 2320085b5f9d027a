//! What the node needs from the operating system apart from the network.

pub(crate) mod alarm;
pub(crate) mod descriptor;
pub(crate) mod signals;
pub(crate) mod thread;

//! The node's view of the cluster, as the driver publishes it to the handles.

pub(crate) mod clock;
pub(crate) mod event;
pub(crate) mod latest;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod subscriptions;

//! What the node knows, in the form in which the driver publishes it and handles read it.

pub(crate) mod clock;
pub(crate) mod event;
pub(crate) mod latest;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod subscriptions;

//! The state of a running agent. `http` reads and changes it, and `daemon` starts it.
//!
//! | subject | modules |
//! |---|---|
//! | shared state, and the status report | `state` |
//! | services with a lease or a health check | `registry`, `supervised_service`, `holds`, `checks`, `timeout` |
//! | tags and services across a restart or SIGHUP | `store`, `reload`, `record_diff` |
//! | the services of the cluster, for DNS and the API | `catalog` |
//! | leader election for client programs | `candidacies` |
//! | key rotation through cookie files | `cookie_change` |
//! | event and message streams | `event_log`, `member_diff`, `message_log` |
//! | monitoring | `notices`, `metrics` |

pub(crate) mod candidacies;
pub(crate) mod catalog;
pub(crate) mod checks;
pub(crate) mod cookie_change;
pub(crate) mod event_log;
pub(crate) mod holds;
mod member_diff;
pub(crate) mod message_log;
pub(crate) mod metrics;
pub(crate) mod notices;
mod record_diff;
pub(crate) mod registry;
pub(crate) mod reload;
pub(crate) mod state;
pub(crate) mod store;
mod supervised_service;
pub(crate) mod timeout;

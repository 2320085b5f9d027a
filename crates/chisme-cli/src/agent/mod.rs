//! The state of a running agent. `http` reads and changes it, and `lifecycle` starts it.
//!
//! | subject | modules |
//! |---|---|
//! | shared state | `state` |
//! | the status report, with the list of problems | `report`, `problems`, `origins` |
//! | this node's tags, services and health checks, without I/O | `desired` |
//! | publishing and saving that state, and running checks | `registry`, `checks` |
//! | timeouts that exclude freezes | `clock` |
//! | configuration reload | `reload`, `reload_handle` |
//! | seeds from files and commands | `seed_sources`, `seed_command`, `shell` |
//! | the service catalog for DNS and the API | `catalog` |
//! | its changes, and the answers that queries share | `topics`, `answers` |
//! | leader election for client programs | `candidacies` |
//! | key rotation through cookie files | `cookies`, `cookie_watcher` |
//! | the tokens that allow writes | `token_file` |
//! | event and message streams | `event_log`, `member_diff`, `message_log`, `replay_log` |
//! | monitoring | `notices`, `refusals`, `redaction`, `metrics`, `gauges` |

pub(crate) mod answers;
pub(crate) mod candidacies;
pub(crate) mod catalog;
pub(crate) mod checks;
pub(crate) mod clock;
pub(crate) mod cookie_watcher;
pub(crate) mod cookies;
pub(crate) mod desired;
pub(crate) mod event_log;
pub(crate) mod gauges;
mod member_diff;
pub(crate) mod message_log;
pub(crate) mod metrics;
pub(crate) mod notices;
pub(crate) mod origins;
mod problems;
pub(crate) mod redaction;
pub(crate) mod refusals;
pub(crate) mod registry;
pub(crate) mod reload;
pub(crate) mod reload_handle;
mod replay_log;
mod report;
mod seed_command;
pub(crate) mod seed_sources;
mod shell;
pub(crate) mod state;
pub(crate) mod token_file;
pub(crate) mod topics;

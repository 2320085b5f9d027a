//! Tests the agent as a daemon: configuration, signals, sockets and HTTP API.

mod candidacies;
mod config_precedence;
mod control_socket;
mod http_api;
mod metrics;
mod port_in_use;
mod problems;
mod refusals;
mod reload_on_sighup;
mod stop_signals;
mod systemd_notify;

// Linux only, because these tests need namespaces or `/proc`.
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod idle_wakeups;
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod runtime_dir;
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod status_page;

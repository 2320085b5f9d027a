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

/// Linux only, because these tests need namespaces or `/proc`.
#[cfg(target_os = "linux")]
#[path = "."]
mod linux {
    mod idle_wakeups;
    mod runtime_dir;
    mod status_page;
}

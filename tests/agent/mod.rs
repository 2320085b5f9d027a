//! One agent as a daemon: its configuration, signals, sockets and HTTP API.

mod config_precedence;
mod control_socket;
mod http_api;
mod idle_wakeups;
mod metrics;
mod port_in_use;
mod reload_on_sighup;
mod runtime_dir;
mod status_page;
mod stop_signals;
mod systemd_notify;

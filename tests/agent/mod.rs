//! One agent as a daemon: its configuration, signals, sockets and HTTP API.

mod control_socket;
mod http_api;
mod idle_wakeups;
mod reload_on_sighup;
mod runtime_dir;

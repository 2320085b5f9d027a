mod address_changes;
mod control_socket;
mod dir_watcher;
mod siblings;
pub(crate) mod start;

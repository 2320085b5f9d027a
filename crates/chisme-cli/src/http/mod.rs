mod consul;
mod json_list;
mod prometheus_sd;
mod request_limits;
mod response_memory;
pub(crate) mod router;
mod schedule;
pub(crate) mod server;
mod service_entries;

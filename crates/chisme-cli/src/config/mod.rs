pub(crate) mod cookie;
mod file;
pub(crate) mod flags;
pub(crate) mod host_address;
mod node_name;
pub(crate) mod secret_variables;
pub(crate) mod settings;

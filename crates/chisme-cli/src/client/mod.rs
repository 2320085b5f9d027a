mod closed_pipe;
pub(crate) mod colours;
pub(crate) mod commands;
pub(crate) mod connection;
mod lease;

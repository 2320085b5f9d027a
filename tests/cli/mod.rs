//! The client commands of `chisme`: their output, errors and exit status.

mod closed_output;
mod demo;
mod help;
mod leader;
mod members_and_events;
mod status;
mod usage_errors;
mod wait;
mod watch;

//! The client commands of `chisme`: their output, errors and exit status.

mod closed_output;
mod demo;
mod habits;
mod help;
mod inspection;
mod leader;
mod leader_workers;
mod usage_errors;

//! The client commands of `chisme`: their output, errors and exit status.

mod closed_output;
mod demo;
mod usage_errors;

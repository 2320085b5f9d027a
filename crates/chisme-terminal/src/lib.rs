#![doc = include_str!("../README.md")]
//!
//! # Map
//!
//! `output` writes to stdout and stderr and handles closed pipes, `table` renders aligned tables,
//! `usage` defines usage errors and exit statuses, `escape` makes foreign text safe to print, and
//! `duration` parses durations.

// Layer 1: text.
mod duration;
mod escape;

// Layer 2: output.
mod output;
mod table;

// Layer 3: errors, which are written to stderr.
mod usage;

pub use duration::{DurationError, parse_duration};
pub use escape::{escape_controls, escape_output};
pub use output::{complain, complain_lines, out, out_if_read, out_line};
pub use table::{Cell, Colour, Table, stderr_has_colours, stdout_has_colours, stdout_is_live};
pub use usage::{UsageError, describe_failure, exit_code, io_message, with_causes};

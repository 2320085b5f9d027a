//! Tests that need Linux: `/proc`, or a network namespace.

mod ctrl_c;
mod single_file;

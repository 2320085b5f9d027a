//! Protocol and simulator tests under virtual time. They share one binary to reduce link time.

mod protocol;
mod simulator;

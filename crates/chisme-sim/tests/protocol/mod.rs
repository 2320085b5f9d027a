//! Tests of the protocol, in simulated clusters.

mod conversations;
mod data;
mod detection;
mod membership;
mod security;

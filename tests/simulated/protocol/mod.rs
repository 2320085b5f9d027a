//! Protocol tests in simulated clusters.

mod conversations;
mod data;
mod detection;
mod fixtures;
mod membership;
mod security;

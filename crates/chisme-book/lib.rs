//! Runs the Rust blocks of the README and the book as doc tests.

#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
mod readme {}

#[cfg(doctest)]
#[doc = include_str!("src/tutorials/embed.md")]
mod embed {}

#[cfg(doctest)]
#[doc = include_str!("src/tutorials/test-partitions.md")]
mod test_partitions {}

#[cfg(doctest)]
#[doc = include_str!("src/how-to/leaders-and-shards.md")]
mod leaders_and_shards {}

#[cfg(doctest)]
#[doc = include_str!("src/how-to/messages.md")]
mod messages {}

#[cfg(doctest)]
#[doc = include_str!("src/how-to/grpc.md")]
mod grpc {}

#[cfg(doctest)]
#[doc = include_str!("src/how-to/simulate-service.md")]
mod simulate_service {}

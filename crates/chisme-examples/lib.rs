//! Offers the examples that tests and benchmarks run as modules. Each is also a program.

#[expect(dead_code, reason = "only the programs call `main`")]
mod examples {
    pub mod billing;
    pub mod cache;
    pub mod carts;
    pub mod custom_seed_source;
    pub mod http_service;
    pub mod quota;
    pub mod singleton;
}

pub use examples::{billing, cache, carts, custom_seed_source, http_service, quota, singleton};

//! TCP for simulated processes, with the names and the most common methods of `tokio::net`.
//!
//! These sockets work on every system. On Linux, the crate `chisme-libc` simulates those of
//! `tokio::net` instead, in the same way, so that your code needs no changes.
//!
//! | fault | open connections | new connections |
//! |---|---|---|
//! | partition | hang, and deliver late, even if the sender has closed its end | hang |
//! | reset | are reset | are refused |
//! | freeze | fill their buffers | are accepted by the host |
//! | kill | end with EOF, or with a reset if data was unread or is sent later | are refused |
//! | power off | hang, and are reset when data reaches the restarted host | hang |
//! | new address | hang, if they were still open | hang at the old address |
//!
//! A segment takes up to 5 ms. These sockets have no TCP keepalive.
//!
//! With the `http` feature, `axum::serve` accepts a [`TcpListener`], and `Connector`
//! serves hyper clients. With the `tonic` feature, the module `tonic` has the same for gRPC.

#[cfg(feature = "http")]
mod http;
pub(crate) mod resolve;
mod sockets;
#[cfg(feature = "tonic")]
pub mod tonic;

#[cfg(feature = "http")]
pub use self::http::Connector;
pub use self::resolve::{ToSocketAddrs, lookup_host};
pub use self::sockets::{TcpListener, TcpStream};

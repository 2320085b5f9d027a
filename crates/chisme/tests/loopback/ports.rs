//! Ports that no other test uses.
//!
//! The kernel may give an ephemeral port to another test as soon as its node has ended. That port
//! then refuses no probe, and the survivors do not detect the crash. An ephemeral UDP port may also
//! be taken on TCP, which leaves its node without lifelines.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// These ports lie below those of the end-to-end tests (from 12,000) and the ephemeral ports.
const FIRST_PORT: u32 = 10_000;
const PORTS: u32 = 2_000;

/// The distance between the first ports of processes with consecutive IDs. cargo-nextest runs each
/// test in its own process.
const PROCESS_STRIDE: u32 = 37;

/// Returns an address at `ip` whose port is free on UDP and TCP. Ports are used in turn, so this
/// process does not return the same port again.
pub(crate) fn unused_addr(ip: &str) -> SocketAddr {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let ip = ip.parse().expect("an IP address");
    let start = std::process::id() % PORTS * PROCESS_STRIDE;
    loop {
        let tried = TRIED.fetch_add(1, Ordering::Relaxed);
        assert!(tried < PORTS, "no port is left at {ip}");
        let port = u16::try_from(FIRST_PORT + (start + tried) % PORTS).expect("a port");
        let addr = SocketAddr::new(ip, port);
        if UdpSocket::bind(addr).is_ok() && TcpListener::bind(addr).is_ok() {
            return addr;
        }
    }
}

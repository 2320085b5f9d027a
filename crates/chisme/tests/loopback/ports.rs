//! Allocates ports that no other test uses.
//!
//! Ephemeral ports are unsuitable. The kernel may hand a crashed node's port to another test, so
//! probes are not refused and the crash goes undetected. An ephemeral UDP port may also be in use
//! for TCP, which leaves the node without lifelines.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::turns::wait_for_turn;

/// The start of the port range. The range lies below both the end-to-end tests' ports (12,000 and
/// up) and the ephemeral ports.
const FIRST_PORT: u32 = 10_000;
const PORTS: u32 = 2_000;

/// Each process starts its port search at an offset of its PID times this stride. This avoids
/// collisions under cargo-nextest, which runs each test in its own process.
const PROCESS_STRIDE: u32 = 37;

/// Returns an address on `ip` whose port is free for both UDP and TCP. Never returns the same port
/// twice in one process. A test's first call waits for its turn to open sockets.
pub(crate) fn unused_addr(ip: &str) -> SocketAddr {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    wait_for_turn();
    let ip = ip.parse().expect("an IP address");
    assert!(UdpSocket::bind(SocketAddr::new(ip, 0)).is_ok(), "this test needs the address {ip}");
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

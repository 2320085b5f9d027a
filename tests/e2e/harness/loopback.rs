//! Reserves loopback ports for each test so that tests can run in parallel.
//!
//! macOS only has 127.0.0.1 and ::1 on loopback, so a test's hosts share one IP address by default.
//! Linux-only tests can give each host its own address.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::wait::until_some;

/// The name of the loopback interface.
pub(crate) const INTERFACE: &str = if cfg!(target_os = "linux") { "lo" } else { "lo0" };

/// The start of the first port block. All blocks lie below the ports that some tests hard-code
/// (19,000 and up), the demo's ports (20,000), and the ephemeral ranges of Linux (32,768) and macOS
/// (49,152).
const FIRST_PORT: u16 = 12_000;
const BLOCKS: u32 = 175;

/// The number of ports in a block: ten each for gossip, HTTP, DNS and services.
const BLOCK_LEN: u16 = 40;

static BLOCKS_TRIED: AtomicU32 = AtomicU32::new(0);
static DEFAULT_PORT_IN_USE: Mutex<()> = Mutex::new(());

/// Locks the default port, 4747, for this test. The guard must outlive the test's agents.
pub(crate) fn default_port() -> MutexGuard<'static, ()> {
    // Ignore poisoning: a test that panics still kills its agents, which frees the port.
    DEFAULT_PORT_IN_USE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A block of ports for hosts 1 to 9, reserved until it is dropped.
#[derive(Debug)]
pub(crate) struct Loopback {
    block: u8,
    has_own_addresses: bool,
    /// A listener on the block's first port. Keeping that port bound stops other tests and
    /// processes from reserving the block.
    _reservation: TcpListener,
}

impl Loopback {
    /// Reserves a block. All hosts have the address 127.0.0.1.
    pub(crate) fn new() -> Self {
        until_some("a block of ports is free", Self::reserve_next)
    }

    /// Reserves a block and gives each host its own address in 127.0.0.0/8. Linux only.
    pub(crate) fn with_own_addresses() -> Self {
        Self { has_own_addresses: true, ..Self::new() }
    }

    fn reserve_next() -> Option<Self> {
        // Rotate through the blocks so that one test's late datagrams do not reach the next test.
        let attempt = std::process::id() + BLOCKS_TRIED.fetch_add(1, Ordering::Relaxed);
        let block = u8::try_from(attempt % BLOCKS).expect("fewer than 256 blocks");
        let first = first_port(block);
        let _reservation = TcpListener::bind((Ipv4Addr::LOCALHOST, first)).ok()?;
        // Skip the block if any port is in use, for example by an agent left over from a killed
        // run.
        for port in first + 1..first + BLOCK_LEN {
            if TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok() {
                return None;
            }
        }
        Some(Self { block, has_own_addresses: false, _reservation })
    }

    /// Returns the IP address of a host.
    pub(crate) const fn ip(&self, host: u8) -> Ipv4Addr {
        if self.has_own_addresses {
            return Ipv4Addr::new(127, 47, self.block, host);
        }
        Ipv4Addr::LOCALHOST
    }

    /// Returns the gossip address of a host, for `--bind` and `--connect`.
    pub(crate) fn at(&self, host: u8) -> String {
        self.addr(0, host).to_string()
    }

    /// Returns the address for an HTTP server on a host.
    pub(crate) fn http(&self, host: u8) -> SocketAddr {
        self.addr(10, host)
    }

    /// Returns the address for a DNS server on a host.
    pub(crate) fn dns(&self, host: u8) -> SocketAddr {
        self.addr(20, host)
    }

    /// Returns the address for any other service on a host.
    pub(crate) fn service(&self, host: u8) -> SocketAddr {
        self.addr(30, host)
    }

    fn addr(&self, offset: u16, host: u8) -> SocketAddr {
        assert!((1..=9).contains(&host), "no host {host}: expected 1 to 9");
        SocketAddr::from((self.ip(host), first_port(self.block) + offset + u16::from(host)))
    }
}

fn first_port(block: u8) -> u16 {
    FIRST_PORT + u16::from(block) * BLOCK_LEN
}

//! Loopback ports that no other test uses, so that tests can run in parallel.
//!
//! On macOS, loopback has only 127.0.0.1 and ::1. So the hosts of a test share one address, unless the test needs Linux.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::wait::until_some;

/// The name of the loopback interface.
pub(crate) const INTERFACE: &str = if cfg!(target_os = "linux") { "lo" } else { "lo0" };

/// The first port of the first block. All blocks lie below the fixed ports of some tests (from 19,000), the ports of the demo
/// (from 20,000), and the ephemeral ports of Linux (from 32,768) and macOS (from 49,152).
const FIRST_PORT: u16 = 12_000;
const BLOCKS: u32 = 175;

/// A block has ten ports each for gossip, HTTP, DNS and services.
const BLOCK_LEN: u16 = 40;

static BLOCKS_TRIED: AtomicU32 = AtomicU32::new(0);
static DEFAULT_PORT_IN_USE: Mutex<()> = Mutex::new(());

/// Waits for the exclusive right to use the default port, 4747. Drop the guard after the agents.
pub(crate) fn default_port() -> MutexGuard<'static, ()> {
    // A test that panicked has also stopped its agents.
    DEFAULT_PORT_IN_USE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A block of ports for the hosts 1 to 9. Keep it as long as the ports are in use.
#[derive(Debug)]
pub(crate) struct Loopback {
    block: u8,
    has_own_addresses: bool,
    /// Listens on the first port of the block, which keeps out other tests, also those of other processes.
    _reservation: TcpListener,
}

impl Loopback {
    /// Reserves a block. All hosts have the address 127.0.0.1.
    pub(crate) fn new() -> Self {
        until_some("a block of ports is free", Self::reserve_next)
    }

    /// Reserves a block. Each host has an address of its own in 127.0.0.0/8, which needs Linux.
    pub(crate) fn with_own_addresses() -> Self {
        Self { has_own_addresses: true, ..Self::new() }
    }

    fn reserve_next() -> Option<Self> {
        // Blocks are taken in turn, so that late datagrams of one test do not reach the next one.
        let turn = std::process::id() + BLOCKS_TRIED.fetch_add(1, Ordering::Relaxed);
        let block = u8::try_from(turn % BLOCKS).expect("fewer than 256 blocks");
        let first = first_port(block);
        let _reservation = TcpListener::bind((Ipv4Addr::LOCALHOST, first)).ok()?;
        // Other software may listen there, or an agent of a test run that was killed.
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

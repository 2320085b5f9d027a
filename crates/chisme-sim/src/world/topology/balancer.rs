//! A load balancer: one virtual address in front of several machines.

use std::net::{IpAddr, SocketAddr};

use chisme_proto::{DEFAULT_PORT, Instant};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::flows::{Ends, Flows};
use crate::secs;

/// The ID of the RNG stream used to select backends. It differs from every machine's stream ID.
const CHOICES: u64 = u64::MAX - 3;

/// Forwards each new flow to a random backend and rewrites replies to come from the virtual
/// address.
#[derive(Debug)]
pub(super) struct Balancer {
    pub(super) ip: IpAddr,
    pub(super) subnet: usize,
    /// The backend machines.
    machines: Vec<usize>,
    rng: ChaCha8Rng,
    flows: Flows,
}

impl Balancer {
    pub(super) fn new(ip: IpAddr, subnet: usize, machines: Vec<usize>, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(CHOICES);
        Self { ip, subnet, machines, rng, flows: Flows::new(secs(30)) }
    }

    pub(super) const fn address(&self) -> SocketAddr {
        SocketAddr::new(self.ip, DEFAULT_PORT)
    }

    /// Picks a random backend for a new flow.
    pub(super) fn choose(&mut self) -> Option<usize> {
        let index = self.rng.random_range(0..self.machines.len().max(1));
        self.machines.get(index).copied()
    }

    /// Translates a datagram's addresses, if it belongs to a known flow.
    pub(super) fn translate(&mut self, ends: Ends, now: Instant) -> Option<Ends> {
        self.flows.translate(ends, now)
    }

    /// Adds a flow that redirects datagrams from the virtual address to `backend`.
    pub(super) fn begin(&mut self, ends: Ends, backend: IpAddr, now: Instant) -> Option<Ends> {
        let mut result = ends;
        result.to.set_ip(backend);
        self.flows.add(ends, result, now)
    }

    /// Passes through a datagram that is not addressed to the virtual address. As in Linux, remaps
    /// its source port if replies would collide with a load-balanced flow.
    pub(super) fn pass(&mut self, ends: Ends, now: Instant) -> Option<Ends> {
        if self.flows.has(ends.reversed(), now) {
            return self.flows.add(ends, ends, now);
        }
        Some(ends)
    }
}

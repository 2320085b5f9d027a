//! The event types of the simulation queue, and the pending operations that they complete.

use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{LifelineId, ProbeId};

use super::network::{Datagram, Delivery};

/// An event in the simulation queue.
pub(crate) enum Scheduled {
    Arrive(Datagram, Option<PendingProbe>),
    /// An ICMP port unreachable error arrives in response to a probe.
    Refused(PendingProbe),
    /// A reply to a host probe arrives from the target's kernel.
    HostAnswered(PendingProbe),
    /// A TCP reset arrives in response to a host probe.
    HostReset(PendingProbe),
    OpenLifeline(Opening),
    LifelineEnded(LifelineEnd),
    Wake(usize),
    /// A busy process resumes reading its socket.
    Read {
        host: usize,
        run: u64,
    },
    SeedsResolved {
        host: usize,
        run: u64,
    },
    /// A probe of a seed's TCP port completes.
    SeedProbed {
        host: usize,
        run: u64,
        addr: std::net::SocketAddr,
        port: chisme_proto::SeedPort,
    },
    /// The simulated application campaigns for leadership or renews its lease.
    AskForVotes {
        host: usize,
        run: u64,
    },
    /// A process polls its host's addresses for changes.
    AddressesCompared {
        host: usize,
        run: u64,
    },
}

/// Identifies an in-flight probe and the process that sent it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingProbe {
    pub(crate) host: usize,
    pub(crate) run: u64,
    pub(crate) probe: ProbeId,
}

/// A datagram held back by a clogged link. `delivery` describes its delivery once the link is
/// released.
pub(crate) struct Held {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) datagram: Datagram,
    pub(super) probe: Option<PendingProbe>,
    pub(super) delivery: Delivery,
}

/// An open TCP connection. `run` and `to_run` identify the client and server processes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lifeline {
    pub(super) run: u64,
    pub(super) to: usize,
    pub(super) to_run: u64,
}

/// An in-flight TCP connection attempt, with its initial payload.
#[derive(Debug)]
pub(crate) struct Opening {
    /// The notification to deliver to the client if the attempt fails.
    pub(crate) failure: LifelineEnd,
    /// The source address, as the receiver sees it.
    pub(super) from: Option<SocketAddr>,
    pub(crate) to: SocketAddr,
    pub(super) bytes: Vec<u8>,
}

/// A notification that a TCP connection has closed or failed, addressed to the process that opened
/// the connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LifelineEnd {
    pub(crate) host: usize,
    pub(super) run: u64,
    pub(super) lifeline: LifelineId,
    pub(super) was_open: bool,
}

/// An outgoing datagram or TCP payload, as reported to observers.
pub(crate) struct Sent<'a> {
    pub(crate) from: usize,
    /// The receiving machine, or [`NOBODY`](super::NOBODY).
    pub(crate) to: usize,
    pub(crate) bytes: &'a [u8],
    /// The datagram being sent, or `None` if the bytes are the initial payload of a TCP connection.
    pub(crate) datagram: Option<&'a Datagram>,
    /// The datagram's latency, or `None` if it is lost, rejected or held back.
    pub(crate) arrives: Option<Duration>,
}

impl Sent<'_> {
    /// Returns the name under which reports count these bytes.
    pub(crate) fn kind(&self) -> &'static str {
        match self.datagram {
            Some(datagram) => datagram.kind(),
            None => super::dissect::kind(self.bytes),
        }
    }
}

//! The event types of the simulation queue, and the pending operations that they complete.

use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{LifelineId, ProbeId};

use super::network::{Datagram, Journey};

/// An event that happens at a known time.
pub(crate) enum Scheduled {
    Arrive(Datagram, Option<PendingProbe>),
    /// A machine receives an ICMP port unreachable message for a probe of its process.
    Refused(PendingProbe),
    /// The kernel of a machine has answered a probe.
    HostAnswered(PendingProbe),
    OpenLifeline(Opening),
    LifelineEnded(LifelineEnd),
    Wake(usize),
    /// A busy process continues to read its socket.
    Read {
        host: usize,
        run: u64,
    },
    SeedsResolved {
        host: usize,
        run: u64,
    },
    /// A process learns what is at the TCP port of a seed.
    SeedProbed {
        host: usize,
        run: u64,
        addr: std::net::SocketAddr,
        port: chisme_proto::SeedPort,
    },
    /// The application of a candidate campaigns, or renews its term.
    AskForVotes {
        host: usize,
        run: u64,
    },
    /// A process compares the addresses of its host with those that it knows.
    AddressesCompared {
        host: usize,
        run: u64,
    },
}

/// A probe that a process has sent as a datagram.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingProbe {
    pub(crate) host: usize,
    pub(crate) run: u64,
    pub(crate) probe: ProbeId,
}

/// A datagram held back by a clogged link, its two machines, and its fate after the release.
pub(crate) struct Held {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) datagram: Datagram,
    pub(super) probe: Option<PendingProbe>,
    pub(super) journey: Journey,
}

/// An open TCP connection, and the runs of the processes at its ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lifeline {
    pub(super) run: u64,
    pub(super) to: usize,
    pub(super) to_run: u64,
}

/// The first bytes of a connection, on their way.
#[derive(Debug)]
pub(crate) struct Opening {
    /// The report to the process if the connection fails.
    pub(crate) failure: LifelineEnd,
    /// The source address, as the receiver sees it.
    pub(super) from: Option<SocketAddr>,
    pub(crate) to: SocketAddr,
    pub(super) bytes: Vec<u8>,
}

/// The end of a connection, as the process hears of it that has opened the connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LifelineEnd {
    pub(crate) host: usize,
    pub(super) run: u64,
    pub(super) lifeline: LifelineId,
    pub(super) was_open: bool,
}

/// Bytes that a machine sends.
pub(crate) struct Sent<'a> {
    pub(crate) from: usize,
    /// The receiving machine, or [`NOBODY`](super::NOBODY).
    pub(crate) to: usize,
    pub(crate) bytes: &'a [u8],
    /// None for the first bytes of a connection.
    pub(crate) datagram: Option<&'a Datagram>,
    /// The latency of the datagram. None if it is lost or held back.
    pub(crate) arrives: Option<Duration>,
}

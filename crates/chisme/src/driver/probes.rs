//! The probes that wait for an answer on a socket of their own.

use std::io;
use std::net::SocketAddr;

use chisme_proto::{Input, ProbeId};
use tokio::task::JoinSet;

use super::Step;
use super::probe_waits::ProbeWaits;

/// The maximum number of temporary sockets awaiting a reply. At the limit, datagrams that need a
/// new socket are dropped.
const MAX_PROBE_SOCKETS: usize = 64;

/// The maximum number of probes awaiting a kernel's answer. Applies separately to process probes
/// and host probes.
const MAX_PROBE_WAITS: usize = 48;

#[derive(Default)]
pub(super) struct Probes {
    /// Process probes awaiting an ICMP "port unreachable". Each has its own socket, because only
    /// connected sockets receive ICMP errors.
    pub(super) processes: ProbeWaits<Input<'static>, MAX_PROBE_WAITS>,
    /// Pending host probes. Kept separate, so that process probes cannot evict them.
    pub(super) hosts: ProbeWaits<(ProbeId, io::Result<()>), MAX_PROBE_WAITS>,
    /// Pending TCP probes of seeds, at most two per address being dialled.
    pub(super) seeds: JoinSet<Input<'static>>,
    /// Tasks awaiting a reply on a temporary socket.
    pub(super) replies: JoinSet<Option<(SocketAddr, Vec<u8>)>>,
}

impl Probes {
    pub(super) fn has_room_for_reply(&self) -> bool {
        self.replies.len() < MAX_PROBE_SOCKETS
    }

    /// Waits until a probe has ended. Returns `None` if it got no answer. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Step> {
        tokio::select! {
            biased;
            Some(input) = self.processes.next() => Some(Step::Input(input)),
            Some((probe, result)) = self.hosts.next() => Some(Step::HostProbed(probe, result)),
            Some(input) = self.seeds.join_next() => input.ok().map(Step::Input),
            Some(reply) = self.replies.join_next() => {
                let (from, bytes) = reply.ok()??;
                Some(Step::Reply(from, bytes))
            }
            else => std::future::pending().await,
        }
    }
}

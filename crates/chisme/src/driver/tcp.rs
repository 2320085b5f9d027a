//! Connects the node to its lifelines, host probes and seed probes.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{Input, ProbeId, SeedPort};

use super::Driver;
use crate::net::lifelines::{FirstBytes, LifelineEvent, probe};

/// How long to wait for a seed's TCP greeting. Short enough that the probe of a seed finishes
/// before the next probe starts and before the dial times out.
const SEED_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl Driver {
    pub(super) fn handle_lifeline(&mut self, event: LifelineEvent) {
        let now = self.platform.now();
        match event {
            LifelineEvent::Ended { lifeline, connected } => {
                if let Err(error) = &connected {
                    self.warnings.socket_failed(error, now);
                }
                self.input(Input::LifelineEnded { lifeline, was_open: connected.is_ok() });
            }
            LifelineEvent::Accepted(FirstBytes { from, bytes, connection }) => {
                if let Some(session) = self.node.accept_lifeline(from, &bytes, self.clock.now()) {
                    self.lifelines.keep(session, connection);
                    self.close_stale_lifelines();
                }
                self.drain_outputs();
            }
            LifelineEvent::Refused(from) => self.warnings.connection_refused(from, now),
            LifelineEvent::AcceptFailed(error) => self.warnings.socket_failed(&error, now),
        }
    }

    /// Frees the places that the lifelines of vanished hosts hold.
    pub(super) fn close_stale_lifelines(&mut self) {
        let snapshot = self.snapshot();
        self.lifelines.close_stale(|session| snapshot.others().any(|one| one.session == session));
    }

    pub(super) fn probe_host(&mut self, member: SocketAddr, probe: ProbeId) {
        // Skip blocked members so that they look like dead hosts.
        if self.socket.blocked.contains(&member) || !self.probes.hosts.has_room() {
            return;
        }
        let responds = self.socket.transport.probe_host(member);
        self.probes.hosts.spawn(member, async move { Some((probe, responds.await)) });
    }

    pub(super) fn handle_host_probe(&mut self, probe: ProbeId, result: io::Result<()>) {
        match result {
            Ok(()) => self.input(Input::HostAnswered(probe)),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                self.input(Input::HostReset(probe));
            }
            Err(error) => self.warnings.socket_failed(&error, self.platform.now()),
        }
    }

    /// Probes an unresponsive seed over TCP, to find out whether a node is running there.
    pub(super) fn probe_seed(&mut self, addr: SocketAddr) {
        let connecting = self.socket.transport.connect(addr);
        self.probes.seeds.spawn(async move {
            let port = tokio::time::timeout(SEED_PROBE_TIMEOUT, probe(connecting)).await;
            let port = port.unwrap_or(SeedPort::Silent);
            Input::SeedProbed { addr, port }
        });
    }
}

//! Asks the kernel which ports of the services without a check are open. It does not connect to
//! them, because servers log or block idle connections.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use chisme::{Instance, Member, Service};
use tokio::time::{Instant, sleep_until};

use crate::process::os::listening_sockets;
use crate::services::desired::listener::Port;
use crate::services::desired::state::DesiredState;

const INTERVAL: Duration = Duration::from_secs(1);

/// How soon the kernel is asked after a change, such as a new registration. The delay lets a burst
/// of changes share one request.
const DELAY_AFTER_CHANGE: Duration = Duration::from_millis(50);

pub(super) struct Ports {
    due: Instant,
    /// Set if this system cannot list its sockets at all.
    is_unsupported: bool,
}

impl Ports {
    pub(super) fn new() -> Self {
        Self { due: Instant::now(), is_unsupported: false }
    }

    /// Waits until [`changes`](Self::changes) should be called. Cancel safe.
    pub(super) async fn wait(&self, state: &DesiredState) {
        if self.is_unsupported || state.watched_services().next().is_none() {
            return std::future::pending().await;
        }
        sleep_until(self.due).await;
    }

    pub(super) fn ask_soon(&mut self) {
        self.due = self.due.min(Instant::now() + DELAY_AFTER_CHANGE);
    }

    /// Returns each watched service whose port differs from what `state` knows, by its ID.
    pub(super) fn changes(&mut self, state: &DesiredState, local: &Member) -> Vec<(String, Port)> {
        self.due = Instant::now() + INTERVAL;
        let mut changes = self.ask(state, local);
        // A long list arrives in parts, and can skip a socket if another closes between two parts.
        if changes.iter().any(|(_, port)| *port == Port::Closed) {
            let again = self.ask(state, local);
            changes.retain(|change| again.contains(change));
        }
        changes
    }

    fn ask(&mut self, state: &DesiredState, local: &Member) -> Vec<(String, Port)> {
        let sockets = listening_sockets();
        if let Err(error) = &sockets {
            tracing::debug!("cannot list the listening sockets: {error}");
            self.is_unsupported = error.kind() == io::ErrorKind::Unsupported;
        }
        let mut changes = Vec::new();
        for service in state.watched_services() {
            let port = match &sockets {
                Ok(sockets) => find_port(service, local, sockets),
                Err(_) => Port::Unknown,
            };
            if state.is_changed_by(service.id(), port) {
                changes.push((service.id().to_owned(), port));
            }
        }
        changes
    }
}

fn find_port(service: &Service, local: &Member, sockets: &[SocketAddr]) -> Port {
    // The service has an address now if it was found on the host of the agent's container.
    let published = local.services().find(|one| one.id() == service.id());
    if published.is_some_and(|published| published.address().is_some()) {
        return Port::Unknown;
    }
    let mut bound = Vec::new();
    for socket in sockets.iter().filter(|socket| socket.port() == service.port()) {
        if socket.ip().is_unspecified() {
            return Port::Open;
        }
        bound.push(socket.ip());
    }
    let offered = Instance::new(local.clone(), service.clone()).ips();
    if offered.iter().any(|ip| bound.contains(ip)) { Port::Open } else { Port::Closed }
}

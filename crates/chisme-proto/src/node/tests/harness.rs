//! Test network extensions that need access to private items: the foca boundary checks and datagram
//! forging.

use std::any::Any;

use super::boundary_checks::Boundary;
use super::network::Network;
use super::network::setup::{START, addr, name, session};
use crate::types::{Flags, Status};
use crate::wire::envelope::{self, Header, Salt, Sequence};
use crate::wire::tests::golden::ring;
use crate::wire::{Body, Kind, Sender, Update, write_updates};
use crate::{DownCause, DownReason, Endpoints, Session};

/// The last octet of the source address of forged datagrams.
const FORGER: u8 = 99;

impl Network {
    /// Returns an empty network that runs the foca boundary checks after each input.
    pub(super) fn checked() -> Self {
        let mut net = Self::default();
        net.observer = Some(Box::new(Boundary::default()));
        net
    }

    /// Returns a network with the foca boundary checks enabled, in which nodes 1 to `count` have
    /// formed a cluster.
    pub(super) fn joined(count: u8) -> Self {
        let mut net = Self::checked();
        net.form_cluster(count);
        net
    }

    pub(super) fn boundary(&self) -> &Boundary {
        let observer: &dyn Any = self.observer.as_deref().expect("the network is checked");
        observer.downcast_ref().expect("the observer is a `Boundary`")
    }

    /// Replaces node `n` with a process whose session starts now.
    pub(super) fn restart(&mut self, n: u8) {
        let unix_millis = START + self.now.as_nanos() / 1_000_000;
        self.start_with(n, |setup| setup.identity.session = Session::new(unix_millis, n.into()));
    }

    /// Sends node `to` a forged datagram that impersonates node `by`.
    pub(super) fn forge(&mut self, by: u8, to: u8, body: &Body<'_>) {
        let forged = self.sent.iter().filter(|datagram| datagram.from == addr(FORGER)).count();
        let header = Header {
            version: 1,
            kind: body.kind() as u8,
            sender: session(by),
            receiver: self.node(to).session(),
            sequence: Sequence(5_001 + forged as u64),
        };
        let sender = Sender {
            name: name(by),
            endpoints: Endpoints::one(addr(by)),
            incarnation: 0,
            flags: Flags::default(),
        };
        let mut datagram = envelope::start();
        body.append_to(&sender, &mut datagram);
        let salt = (body.kind() == Kind::Keys).then_some(Salt([0; 8]));
        envelope::seal(ring().primary(), salt, &header, &mut datagram);
        self.inject(addr(FORGER), addr(to), datagram);
        self.deliver_all();
    }

    /// Forges an update from node `by` that tells node `to` the status of node `about`.
    pub(super) fn report(&mut self, (by, to): (u8, u8), about: u8, status: Status) {
        let update = Update::new(name(about), session(about), Endpoints::one(addr(about)), status);
        let cause = DownCause::new(DownReason::NoResponse, std::time::Duration::from_millis(3_100));
        let body = write_updates(&[update.with_cause(cause)]);
        self.forge(by, to, &Body::Updates(body.into()));
    }
}

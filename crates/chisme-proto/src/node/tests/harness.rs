//! Test network extensions that need access to private items: the foca boundary checks and datagram
//! forging.

use std::any::Any;
use std::net::SocketAddr;

use super::boundary_checks::Boundary;
use super::network::setup::{START, addr, name, session};
use super::network::{Datagram, Network};
use crate::types::{Flags, Status};
use crate::wire::envelope::{self, Header, Sequence};
use crate::wire::tests::golden::ring;
use crate::wire::{Body, Kind, Sender, Update, pad_to, parse_anonymous, write_updates};
use crate::{DownCause, DownReason, Endpoints, Session};

/// The last octet of the source address of forged datagrams.
const FORGER: u8 = 99;

/// Everything about a forged datagram but its body.
pub(super) struct Forgery {
    pub(super) from: SocketAddr,
    pub(super) header: Header,
    pub(super) sender: Sender,
    pub(super) padded_len: usize,
}

impl Forgery {
    pub(super) fn seal(&self, body: &Body<'_>) -> Vec<u8> {
        let mut sections = Vec::new();
        body.append_to(&self.sender, &mut sections);
        self.seal_sections(&sections)
    }

    pub(super) fn seal_sections(&self, sections: &[u8]) -> Vec<u8> {
        let mut datagram = envelope::start();
        datagram.extend_from_slice(sections);
        pad_to(self.padded_len, &mut datagram);
        envelope::seal(ring().primary(), &self.header, &mut datagram);
        datagram
    }
}

impl Datagram {
    /// Decrypts and parses the body.
    pub(super) fn body(&self) -> Body<'static> {
        let kind = Kind::decode(self.bytes[1]).expect("the kind is known");
        let sections = envelope::open_datagram(&ring(), &self.bytes).expect("it is authentic");
        // A body borrows from its sections.
        parse_anonymous(kind, sections.leak()).expect("the body is valid")
    }
}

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
        let datagram = self.forgery(by, to, body.kind()).seal(body);
        self.inject(addr(FORGER), addr(to), datagram);
        self.deliver_all();
    }

    /// Returns a valid envelope for a `kind` datagram from node `by` to node `to`.
    pub(super) fn forgery(&mut self, by: u8, to: u8, kind: Kind) -> Forgery {
        self.forgeries += 1;
        let is_for_anybody = matches!(kind, Kind::Hello | Kind::Redial);
        let header = Header {
            version: 2,
            kind: kind as u8,
            sender: session(by),
            receiver: if is_for_anybody { Session::NONE } else { self.node(to).session() },
            sequence: Sequence(5_000 + self.forgeries),
        };
        let sender = Sender {
            name: name(by),
            endpoints: Endpoints::one(addr(by)),
            incarnation: 0,
            flags: Flags::default(),
        };
        let padded_len =
            if matches!(kind, Kind::Hello | Kind::Proof) { 448 } else { envelope::OVERHEAD };
        Forgery { from: addr(by), header, sender, padded_len }
    }

    /// Forges an update from node `by` that tells node `to` the status of node `about`.
    pub(super) fn report(&mut self, (by, to): (u8, u8), about: u8, status: Status) {
        let update = Update::new(name(about), session(about), Endpoints::one(addr(about)), status);
        let cause = DownCause::new(DownReason::NoResponse, std::time::Duration::from_millis(3_100));
        let body = write_updates(&[update.with_cause(cause)]);
        self.forge(by, to, &Body::Updates(body.into()));
    }
}

//! A DNS server without sockets, for the fuzz target `dns`.

use std::sync::Arc;
use std::time::Duration;

use chisme::internal::Record;
use chisme::test_util::{MemberFixture, SnapshotFixture};
use chisme::{Member, MemberState, Service, Snapshot};
use hickory_proto::op::{Message, MessageType};

use super::query::Transport;
use super::responder::Responder;
use super::response;
use crate::agent::catalog::Listing;
use crate::agent::status::refusals::Refusals;
use crate::config::dns_domain::Domain;
use crate::listener::source::Source;

/// A DNS server that knows a few members.
pub struct NameServer(Responder);

impl NameServer {
    /// Returns a server for the domain `x`, which is short enough for the fuzzer to find quickly.
    ///
    /// # Panics
    /// Never: the domain is valid.
    pub fn start() -> Self {
        let mut members = Vec::new();
        for (number, name) in ["a@h", "b@h.x", "a@i", "long-name-of-a-member@h"].iter().enumerate()
        {
            let mut member = Member::started(name, 1);
            let ip = [10, 0, 0, u8::try_from(number).expect("there are four")];
            member = member.with_addr((ip, 1).into());
            member = member.with_addr(([0xfd00, 0, 0, 0, 0, 0, 0, 1], 1).into());
            let mut record = Record::default();
            for service in ["s", "s.t", "s/u"] {
                record = record.with_service(Service::new(service, 80).with_version("v2"));
            }
            member.set_record(record.into());
            members.push(member);
        }
        members[1].state = MemberState::Suspect;
        let snapshot = Arc::new(Snapshot::new(members.remove(0), members));
        let domain = Domain::parse("x").expect("a domain");
        Self(Responder::new(&domain, "c", Duration::ZERO, Arc::new(Refusals::new()), move || {
            Some(Listing { snapshot: Arc::clone(&snapshot), is_complete: true })
        }))
    }

    /// Answers a message over each transport and validates the responses.
    ///
    /// # Panics
    /// If a response is too long, or if hickory cannot parse it.
    pub fn ask(&self, message: &[u8]) {
        if let Some(answer) = response::truncated(message) {
            assert!(answer.len() <= message.len(), "a victim would get more than was sent");
            Message::from_vec(&answer).expect("a valid answer");
        }
        for transport in [Transport::Udp, Transport::Tcp] {
            let Some(answer) = self.0.answer(message, transport, Source::Local).message else {
                continue;
            };
            assert!(transport == Transport::Tcp || answer.len() <= 1232);
            let read = Message::from_vec(&answer).expect("a valid answer");
            assert_eq!(read.metadata.message_type, MessageType::Response);
            assert_eq!(answer[..2], message[..2], "the number of the query");
        }
    }
}

//! Seals outbound datagrams: numbers, pads, authenticates and encrypts them.

use super::{PADDED_HANDSHAKE_LEN, Security};
use crate::Session;
use crate::context::Context;
use crate::crypto::{Key, TAG_LEN};
use crate::wire::envelope::{self, Header};
use crate::wire::{self, Body, Kind};

impl Security {
    /// Encodes `body` into a sealed datagram addressed to the session `receiver`.
    pub(crate) fn seal(
        &mut self,
        receiver: Session,
        body: &Body<'_>,
        digest: Option<u64>,
        cx: &mut Context<'_>,
    ) -> Vec<u8> {
        let (header, mut datagram) = self.encode_unsealed(receiver, body, digest, cx);
        seal_in_place(self.keys.primary(), &header, &mut datagram, cx);
        datagram
    }

    pub(super) fn encode_unsealed(
        &mut self,
        receiver: Session,
        body: &Body<'_>,
        digest: Option<u64>,
        cx: &Context<'_>,
    ) -> (Header, Vec<u8>) {
        let kind = body.kind();
        self.sequence.0 += 1;
        let header = Header {
            version: cx.config.versions.min,
            kind: kind as u8,
            sender: cx.local.session,
            receiver,
            sequence: self.sequence,
        };
        let mut datagram = envelope::start();
        let mut sender = cx.local.as_sender(cx.now);
        let all_endpoints = sender.endpoints;
        sender.endpoints = all_endpoints.primaries();
        // Most datagram kinds omit the fallback endpoints, because the receiver already knows them
        // or will learn them from updates.
        if names_all_endpoints(kind) {
            sender.endpoints = all_endpoints;
        }
        body.append_to(&sender, &mut datagram);
        if kind == Kind::HelloAck && datagram.len() + TAG_LEN > PADDED_HANDSHAKE_LEN {
            // Re-encode without the fallback endpoints, because a HelloAck must not be larger than
            // the Hello.
            datagram = envelope::start();
            sender.endpoints = all_endpoints.primaries();
            body.append_to(&sender, &mut datagram);
        }
        if let Some(digest) = digest {
            wire::attach_digest(digest, &mut datagram);
            wire::attach_revoked(&self.keys.revoked(), &mut datagram);
        }
        if matches!(kind, Kind::Hello | Kind::Proof) {
            wire::pad_to(PADDED_HANDSHAKE_LEN, &mut datagram);
        }
        (header, datagram)
    }
}

/// Encrypts and authenticates a datagram from [`Security::encode_unsealed`], and counts it as sent.
pub(super) fn seal_in_place(
    key: &Key,
    header: &Header,
    datagram: &mut Vec<u8>,
    cx: &mut Context<'_>,
) {
    envelope::seal(key, header, datagram);
    debug_assert!(header.kind != Kind::HelloAck as u8 || datagram.len() <= PADDED_HANDSHAKE_LEN);
    cx.counters.datagrams_sent += 1;
    cx.counters.bytes_sent += datagram.len() as u64;
}

/// Returns whether this kind of datagram lists all of the sender's endpoints, rather than one per
/// address family.
const fn names_all_endpoints(kind: Kind) -> bool {
    matches!(kind, Kind::Hello | Kind::HelloAck | Kind::Proof | Kind::Welcome | Kind::EchoReply)
}

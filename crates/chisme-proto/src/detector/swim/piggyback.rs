//! Puts updates into packets: those of foca's queue, those for the neighbours, and what this node says of itself.

use super::Swim;
use super::codec::carries_updates;
use crate::context::Context;
use crate::membership::{LocalMember, Members};
use crate::types::{Id, Index};
use crate::wire::{Body, Message, PacketWriter, Update};

/// The limit of packets that each neighbour gets at once. They have room for about 300 updates.
const MAX_BROADCAST_PACKETS: usize = 16;

impl Swim {
    /// Returns a packet as it travels: first an update if there is one, then what this node says of itself if that is new, and
    /// then the present status of the members that foca has chosen.
    pub(crate) fn finish(
        &mut self,
        message: Message,
        first: Option<Update>,
        about: &[Index],
        local: &LocalMember,
        members: &Members,
    ) -> Vec<u8> {
        let mut packet = PacketWriter::new(message, local.room());
        if let Some(update) = first {
            packet.add(&update);
        }
        if !carries_updates(&message) {
            return packet.bytes;
        }
        self.add_own_update(&mut packet, local);
        add_updates(&mut packet, about, members);
        packet.bytes
    }

    /// Returns whether random members have to hear of something.
    pub(crate) fn has_pending_gossip(&self) -> bool {
        self.own_transmissions > 0 || self.foca.updates_backlog() > 0
    }

    /// Returns whether the neighbours have to hear of something.
    pub(crate) fn has_pending_broadcast(&self) -> bool {
        self.own_transmissions > 0 || !self.pending.is_empty()
    }

    /// Sends each of these members a packet of waiting updates.
    pub(crate) fn gossip_to(&mut self, members: &[Id], cx: &mut Context<'_>) {
        for to in members {
            let about = self.next_updates();
            let packet = self.finish(Message::Gossip, None, &about, cx.local, cx.members);
            cx.send_to(*to, Body::Swim(packet.into()));
        }
    }

    /// Sends each neighbour what has changed since the last call, in up to [`MAX_BROADCAST_PACKETS`]. Anti-entropy finds the rest.
    pub(crate) fn broadcast_to(&mut self, neighbours: &[Id], cx: &mut Context<'_>) {
        if neighbours.is_empty() {
            return;
        }
        let updates = self.pending.take(cx.members);
        let mut rest = updates.as_slice();
        for _ in 0..MAX_BROADCAST_PACKETS {
            let mut packet = PacketWriter::new(Message::Gossip, cx.local.room());
            self.add_own_update(&mut packet, cx.local);
            let added = packet.add_all(rest);
            for to in neighbours {
                cx.send_to(*to, Body::Swim(packet.bytes.clone().into()));
            }
            rest = &rest[added..];
            if rest.is_empty() || added == 0 {
                return;
            }
        }
    }

    /// Adds what this node says of itself, if that is new.
    fn add_own_update(&mut self, packet: &mut PacketWriter, local: &LocalMember) {
        if self.own_transmissions > 0 && packet.add(&local.update()) {
            self.own_transmissions -= 1;
        }
    }

    /// Takes a packet of updates from foca's queue. Those that foca has told least come first. foca adds updates only to messages,
    /// and costs least if it answers a Ping: for gossip it would go through all members. So this invents a Ping, and does not send the Ack.
    pub(super) fn next_updates(&mut self) -> Vec<Index> {
        let Some(anybody) = self.foca.iter_members().next().map(|member| *member.id()) else {
            return Vec::new();
        };
        self.hand_over(anybody, Message::Ping(0));
        self.effects.written.pop().map_or(Vec::new(), |ack| ack.about)
    }
}

/// Adds the present status of these members, as far as there is room.
fn add_updates(packet: &mut PacketWriter, about: &[Index], members: &Members) {
    for index in about {
        // It may have been forgotten since.
        let Some(member) = members.at(*index) else { continue };
        if !packet.add(&member.update()) {
            return;
        }
    }
}

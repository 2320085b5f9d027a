//! Handles datagrams that have waited in the socket while this process was paused.
//!
//! Such a datagram is no sign of life, because its sender may have exited since. A leave is final,
//! though, and no other member may be left to repeat it. Without these leaves, a member that
//! restarts gracefully during the pause is reported down.

use std::net::SocketAddr;

use super::Node;
use crate::context::Spread;
use crate::membership::Details;
use crate::security::{Datagram, Inbound};
use crate::types::canonical;
use crate::wire::{Body, Kind, Update, envelope, parse_updates};
use crate::{MemberState, Rejection};

impl Node {
    pub(super) fn handle_stale_datagram(&mut self, from: SocketAddr, bytes: &[u8]) {
        // The backlog probably carries a suspicion. Refute it now, because the process may stall
        // again before the next probe arrives. Without this, one run of the `lifeguard-interval`
        // scenario has 124 false Downs.
        if self.local.health.note_stale_datagram(self.now) {
            self.refute(self.local.incarnation);
        }
        // Opening other kinds could use up the rate limits that fresh handshakes need.
        let kind = envelope::unauthenticated_kind(bytes).and_then(Kind::from_u8);
        if !matches!(kind, Some(Kind::Leaving | Kind::Updates | Kind::Sync)) {
            return;
        }
        let from = canonical(from);
        if let Err(reason) = self.take_leaves(from, bytes) {
            self.run(|components, cx| components.security.reject(from, reason, cx));
        }
    }

    /// Authenticates a datagram and applies its leaves. A replayed leave is still true, so the
    /// replay check is skipped: it would record the sender's session, which may have ended.
    fn take_leaves(&mut self, from: SocketAddr, bytes: &[u8]) -> Result<(), Rejection> {
        self.check_source(from)?;
        let mut plain = Vec::new();
        let inbound =
            self.run(|components, cx| components.security.open(from, bytes, &mut plain, cx))?;
        let Inbound::Named(Datagram { peer, body, .. }) = inbound else { return Ok(()) };
        match body {
            Body::Leaving(leaving) => {
                self.mark_as_left(&peer, leaving.last);
            }
            Body::Updates(updates) => {
                for update in &parse_updates(&updates).map_err(|_| Rejection::Malformed)? {
                    self.take_leave(update);
                }
            }
            Body::Sync(body) => {
                for row in body.rows() {
                    self.take_leave(&row.update);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Applies `update` if it reports the leave of a known session.
    fn take_leave(&mut self, update: &Update) {
        if update.status().state != MemberState::Left {
            return;
        }
        let Some(member) = self.members.in_session(update.hash(), update.session) else { return };
        let details = Details { last: update.last_published(), ..Details::default() };
        self.apply_update(member.id(), update.status(), details, Spread::Yes);
    }
}

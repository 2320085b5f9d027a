//! Notifies a process whose name has a newer session.

use super::Security;
use super::rate_limits::AnswerClass;
use crate::Session;
use crate::context::Context;
use crate::membership::Peer;
use crate::types::NameHash;
use crate::wire::{Body, Notice};

impl Security {
    /// Returns the newest session of a name that this node knows, its own name included.
    pub(crate) fn newest_session(&self, hash: NameHash, cx: &Context<'_>) -> Option<Session> {
        if hash == cx.local.hash {
            return Some(cx.local.session);
        }
        let known = cx.members.find(hash).map(|entry| entry.id().session);
        known.max(self.windows.newest(hash))
    }

    /// Tells a process that its session is not the newest of its name. It then takes a session above the newest
    /// one, or stops if that one is up.
    pub(crate) fn notify_stale_session(&mut self, peer: &Peer, cx: &mut Context<'_>) {
        let Some(session) = self.newest_session(peer.hash, cx) else { return };
        if session <= peer.session || !self.may_answer(AnswerClass::Outdated, peer.from, cx) {
            return;
        }
        let mut holder = None;
        if let Some(entry) = cx.members.in_session(peer.hash, session)
            && entry.is_up()
        {
            holder = Some(entry.reachable());
        } else if peer.hash == cx.local.hash {
            holder = Some(cx.local.endpoints);
        }
        let notice = match holder {
            Some(holder) => Notice::Conflict { session, holder },
            None => Notice::Superseded { session },
        };
        cx.send(peer.from, peer.session, Body::Notice(notice));
    }
}

//! Notifies a process that its session has been superseded.

use super::Security;
use super::rate_limits::AnswerClass;
use crate::Session;
use crate::context::Context;
use crate::membership::Peer;
use crate::types::NameHash;
use crate::wire::{Body, Notice};

impl Security {
    /// Returns the newest known session for a name, which may be this node's own name.
    pub(crate) fn newest_session(&self, hash: NameHash, cx: &Context<'_>) -> Option<Session> {
        if hash == cx.local.hash {
            return Some(cx.local.session);
        }
        let known = cx.members.find(hash).map(|entry| entry.id().session);
        known.max(self.windows.newest(hash))
    }

    /// Tells a peer that a newer session exists under its name. The peer then supersedes that
    /// session, or gives up the name if the session is still running.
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

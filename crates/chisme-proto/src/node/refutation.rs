//! Refutes what others claim about this node, with a higher incarnation or a new session.

use rand::RngExt;

use super::Node;
use crate::types::{Incarnation, LAST_INCARNATION, Status};
use crate::wire::Update;
use crate::{MemberState, Session};

impl Node {
    /// Handles an update about this node. Anybody may send it, also a member that is down here.
    pub(super) fn handle_update_about_self(&mut self, update: &Update) {
        if update.session != self.local.session {
            self.counters.updates_withheld += 1;
            return;
        }
        self.handle_status_about_self(update.status());
    }

    /// Refutes a status of the present session, unless it is true.
    pub(super) fn handle_status_about_self(&mut self, status: Status) {
        match status.state {
            // Only a faulty member can have made that up. Others would not believe an earlier incarnation.
            MemberState::Alive if status.incarnation > self.local.incarnation => {
                self.refute(status.incarnation);
            }
            MemberState::Alive => {}
            MemberState::Suspect | MemberState::Down => self.refute(status.incarnation),
            // A member that has left cannot come back in the same session.
            MemberState::Left => self.start_session_above(self.local.session),
        }
    }

    /// Refutes a suspicion or a Down with a higher incarnation, if it is about the present one.
    pub(super) fn refute(&mut self, accused: Incarnation) {
        if accused >= LAST_INCARNATION {
            // In this session, no member would believe that this node is there.
            return self.start_session_above(self.local.session);
        }
        if accused < self.local.incarnation {
            self.counters.updates_withheld += 1;
            return;
        }
        self.counters.refutations += 1;
        self.raise_incarnation_above(accused);
    }

    /// Takes a higher incarnation. foca gossips it within the group, and the neighbours get it at once.
    pub(super) fn raise_incarnation_above(&mut self, old: Incarnation) {
        self.local.incarnation = old + 1;
        self.run(|components, cx| {
            components.swim.refute(old, cx);
            components.broadcast.spread_own_update(cx);
        });
    }

    /// A newer session of this node's name is known: the node takes one above it.
    pub(super) fn supersede_session(&mut self, known: Session) {
        let is_too_far_ahead = self.run(|_, cx| cx.is_too_far_ahead(known));
        if known > self.local.session && !is_too_far_ahead {
            self.start_session_above(known);
        }
    }

    pub(super) fn start_session_above(&mut self, known: Session) {
        self.local.session = known.above(self.rng.random());
        self.local.incarnation = 0;
        self.local.progress.checkpoint = 0;
        tracing::info!(session = %self.local.session, "this node takes a new session");
        self.run(|components, cx| {
            components.swim.restart(cx);
            components.broadcast.spread_own_update(cx);
            components.pubsub.restart(cx);
            components.anti_entropy.view_changed(cx);
            components.join.restart(cx);
            // Members that have ignored the old session get the time to answer.
            components.verifier.restart(cx);
        });
    }
}

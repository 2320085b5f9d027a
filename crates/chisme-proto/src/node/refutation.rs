//! Refutes what others claim about this node, with a higher incarnation or a new session.

use rand::RngExt;

use super::Node;
use crate::types::{Incarnation, LAST_INCARNATION};
use crate::wire::Update;
use crate::{MemberState, Session};

impl Node {
    /// Handles an update about this node. Anybody may send it, also a member that is down here.
    pub(super) fn hear_of_me(&mut self, update: &Update) {
        if update.session != self.me.session {
            self.counters.updates_withheld += 1;
            return;
        }
        let status = update.status();
        match status.state {
            // Only a faulty member can have made that up. Others would not believe an earlier incarnation.
            MemberState::Alive if status.incarnation > self.me.incarnation => {
                self.refute(status.incarnation);
            }
            MemberState::Alive => {}
            MemberState::Suspect | MemberState::Down => self.refute(status.incarnation),
            // A member that has left cannot come back in the same session.
            MemberState::Left => self.take_session_above(self.me.session),
        }
    }

    /// Refutes a suspicion or a Down with a higher incarnation, if it is about the present one.
    pub(super) fn refute(&mut self, accused: Incarnation) {
        if accused >= LAST_INCARNATION {
            // In this session, no member would believe that this node is there.
            return self.take_session_above(self.me.session);
        }
        if accused < self.me.incarnation {
            self.counters.updates_withheld += 1;
            return;
        }
        self.counters.refutations += 1;
        self.me.incarnation = self.components.swim.refute(accused);
        self.announce();
    }

    /// Tells others at once what this node says of itself now.
    pub(super) fn announce(&mut self) {
        self.run(|components, cx| components.gossip.forward_soon(cx));
    }

    /// A newer session of this node's name is known: the node takes one above it.
    pub(super) fn go_above(&mut self, known: Session) {
        let is_too_far = self.run(|_, cx| cx.is_too_far(known));
        if known > self.me.session && !is_too_far {
            self.take_session_above(known);
        }
    }

    pub(super) fn take_session_above(&mut self, known: Session) {
        self.me.session = known.above(self.rng.random());
        self.me.incarnation = 0;
        tracing::info!(session = %self.me.session, "this node takes a new session");
        self.run(|components, cx| {
            components.swim.restart(cx);
            components.swim.tell_of_self();
            components.gossip.forward_soon(cx);
            components.records.restart(cx);
            components.messages.restart(cx);
            components.sync.view_changed(cx);
            components.join.restart(cx);
            // Members that have ignored the old session get the time to answer.
            components.detector.restart(cx);
        });
    }
}

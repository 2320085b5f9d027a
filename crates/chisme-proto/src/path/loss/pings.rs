//! Sends the pings of one count, and matches the answers to them.

use rand::RngExt;

use super::verdict::{Answers, PINGS, PINGS_PER_ROUND};
use crate::context::{Action, Context, Transmission};
use crate::types::{Id, NameHash};
use crate::wire::{Body, Token};

/// How many rounds make up a member's probe timeout.
pub(super) const ROUNDS_PER_TIMEOUT: u32 = 2;

/// A running count. Its pings are Echos with consecutive tokens: first those for the member, and
/// then those for the control group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pings {
    first_token: u64,
    pub(super) answers: Answers,
}

impl Pings {
    pub(super) fn new(cx: &mut Context<'_>) -> Self {
        Self { first_token: cx.rng.random(), answers: Answers::default() }
    }

    /// Begins the next round.
    pub(super) fn send_round(&mut self, member: Id, cx: &mut Context<'_>) {
        let first = self.answers.sent();
        self.answers.rounds += 1;
        if first == PINGS {
            return;
        }
        if self.answers.rounds == 2 && self.answers.of_member == 0 {
            // Only the address in use may be broken, while callers use another one.
            cx.act(Action::FindPath(member));
        }
        let controls = controls(member, NameHash::from_bytes(cx.rng.random()), cx);
        for (position, &control) in (first..self.answers.sent()).zip(controls.iter().cycle()) {
            self.send(member, position, cx);
            self.send(control, PINGS + position, cx);
        }
    }

    fn send(&self, to: Id, position: u32, cx: &mut Context<'_>) {
        let token = Token(self.first_token.wrapping_add(position.into()));
        cx.send_now(to, Body::Echo(token.into()), Transmission::Plain);
    }

    pub(super) fn handle_echo_reply(&mut self, token: Token) {
        let Ok(position) = u32::try_from(token.0.wrapping_sub(self.first_token)) else { return };
        if position < self.answers.sent() {
            let rounds_ago = self.answers.rounds - 1 - position / PINGS_PER_ROUND;
            self.answers.is_late |= rounds_ago >= ROUNDS_PER_TIMEOUT;
            self.answers.of_member += 1;
        } else if (PINGS..2 * PINGS).contains(&position) {
            self.answers.of_controls += 1;
        }
    }
}

/// Returns whether there is any member to compare `member` with.
pub(super) fn has_controls(member: Id, cx: &Context<'_>) -> bool {
    !controls(member, NameHash::default(), cx).is_empty()
}

/// Picks the control group of one round: the members that follow `start` on the ring, except for
/// those whose paths are known to be bad.
fn controls(member: Id, start: NameHash, cx: &Context<'_>) -> Vec<Id> {
    let mut controls = Vec::new();
    for other in cx.members.up_after(start) {
        if other.id() != member && !other.is_unreachable() && other.loss_percent().is_none() {
            controls.push(other.id());
        }
        if controls.len() == PINGS_PER_ROUND as usize {
            break;
        }
    }
    controls
}

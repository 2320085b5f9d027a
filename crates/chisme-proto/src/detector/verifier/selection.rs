//! Decides which members ask a suspect.
//!
//! A member that was not answered goes on asking. Of the others, only the *near* ones ask until they know more: the last members
//! before the suspect, by name hash. The rest waits for what these find out. Each of them asks once now and then, because it may
//! have missed a refutation.
//!
//! If a thousand members asked, a process with little time could answer none of them, and would stay suspect.

use rand::RngExt;

use crate::context::Context;
use crate::types::Id;

/// How many members ask a suspect when others have suspected it for one suspicion timeout.
const NEAR: usize = 3;

/// How many members ask one that another node has found down.
const NEAR_IF_DOWN: usize = 32;

/// How many of the others ask a suspect in each suspicion timeout, on average.
const FAR: usize = 128;

/// The same while churn is high. The suspect may be a seed that has hundreds of callers to answer.
const FAR_IN_CHURN: usize = 16;

/// Returns whether this node asks a suspect until it knows more.
pub(super) fn is_near(member: &Id, cx: &Context<'_>) -> bool {
    is_among(NEAR, member, cx)
}

/// The same for a member that another node has found down.
pub(super) fn is_near_if_down(member: &Id, cx: &Context<'_>) -> bool {
    is_among(NEAR_IF_DOWN, member, cx)
}

/// Returns whether it is the turn of this node to ask a suspect that is not near.
pub(super) fn has_turn(cx: &mut Context<'_>) -> bool {
    let far = if cx.has_high_churn() { FAR_IN_CHURN } else { FAR };
    cx.rng.random_range(0..=cx.members.up()) < far
}

/// Returns whether a member is among the next `near` ones after this node, by name hash. Suspects count, too: an overloaded host may
/// have hundreds of them.
fn is_among(near: usize, member: &Id, cx: &Context<'_>) -> bool {
    let mut next = cx.members.up_after(cx.me.hash).take(near);
    next.any(|next| next.id() == *member)
}

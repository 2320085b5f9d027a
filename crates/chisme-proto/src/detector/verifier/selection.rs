//! Selects the verifiers of a suspect: the members that probe it.
//!
//! A member whose probe has failed keeps probing. Of the others, only the last members before the suspect, by name hash, probe it
//! until they know more. The rest wait for their result, and send a spot check now and then, because they may have missed a
//! refutation.
//!
//! If a thousand members probed it, an overloaded process could answer none of them, and would stay suspect.

use rand::RngExt;

use crate::context::Context;
use crate::types::Id;

/// How many members probe a suspect when others have suspected it for one suspicion timeout.
const SUSPECT_VERIFIERS: usize = 3;

/// How many members probe one that another node has found down.
const DOWN_VERIFIERS: usize = 32;

/// How many of the others probe a suspect in each suspicion timeout, on average.
const SPOT_CHECKS: usize = 128;

/// The same while churn is high. The suspect may be a seed that has hundreds of callers to answer.
const SPOT_CHECKS_IN_CHURN: usize = 16;

/// Returns whether this node probes a suspect until it knows more.
pub(super) fn verifies_suspect(member: &Id, cx: &Context<'_>) -> bool {
    is_among_successors(SUSPECT_VERIFIERS, member, cx)
}

/// The same for a member that another node has found down.
pub(super) fn verifies_down(member: &Id, cx: &Context<'_>) -> bool {
    is_among_successors(DOWN_VERIFIERS, member, cx)
}

/// Returns whether it is the turn of this node to probe a suspect of which it is no verifier.
pub(super) fn is_spot_check_due(cx: &mut Context<'_>) -> bool {
    let spot_checks = if cx.has_high_churn() { SPOT_CHECKS_IN_CHURN } else { SPOT_CHECKS };
    cx.rng.random_range(0..=cx.members.up()) < spot_checks
}

/// Returns whether a member is among the next `count` ones after this node, by name hash. Suspects count, too: an overloaded host may
/// have hundreds of them.
fn is_among_successors(count: usize, member: &Id, cx: &Context<'_>) -> bool {
    let mut next = cx.members.up_after(cx.local.hash).take(count);
    next.any(|next| next.id() == *member)
}

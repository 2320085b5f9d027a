//! Checks what `publish` does on a node that has joined, and has no peer left:
//!
//! > Without peers, `publish` succeeds, unless a peer went down within the last minute without
//! > having exited.
//!
//! `deliveries` checks that both results come with the delivery to the node's own subscribers.

use std::time::Duration;

use chisme_proto::{Command, DownReason, Input, MemberView, NodeName, PublishError, RequestId};

use crate::world::{Observer, World};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct LonePublishes {
    /// The request that a lone node is handling, with the result that it must return at once.
    due: Option<(RequestId, Result<(), PublishError>)>,
}

impl Observer for LonePublishes {
    fn input(&mut self, world: &World, machine: usize, input: &Input<'_>) {
        let Input::Command(Command::Publish { request, .. }) = input else { return };
        let host = &world.hosts[machine];
        let Some(process) = &host.process else { return };
        if !process.node.reach().state.has_joined() || process.node.status().live > 1 {
            return;
        }
        let now = host.clock.local(world.now);
        let members = process.node.members();
        let misses_peer = members.iter().any(|one| may_still_run(one) && now - one.since < MINUTE);
        let result = if misses_peer { Err(PublishError::NotConfirmed) } else { Ok(()) };
        self.due = Some((*request, result));
    }

    fn drained(&mut self, world: &World, machine: usize, _: &[NodeName]) {
        let Some((request, expected)) = self.due.take() else { return };
        let host = &world.hosts[machine];
        let answer = host.log.published.iter().rfind(|(answered, _)| *answered == request);
        let result = answer.map(|(_, result)| *result);
        if result != Some(expected) {
            world.report_violation(&format!(
                "{} has no peers, and publish returns {result:?} instead of {expected:?}",
                host.label
            ));
        }
    }
}

/// Returns whether a member is down without evidence that it has exited.
fn may_still_run(member: &MemberView) -> bool {
    let reason = member.down_cause.as_ref().map(|cause| cause.reason);
    matches!(reason, Some(DownReason::NoResponse | DownReason::Frozen))
}

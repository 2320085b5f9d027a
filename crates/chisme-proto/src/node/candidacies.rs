//! Connects the `leases` component to application commands and this node's record.

use super::{Node, Phase};
use crate::{CandidacyCommand, CandidacyError, CandidacyId, Change, Output, Participant, Subject};

impl Node {
    pub(super) fn handle_candidacy_command(&mut self, id: CandidacyId, command: CandidacyCommand) {
        let CandidacyCommand::Begin { goal, bound, lease } = command else {
            return self.run(|components, cx| components.leases.handle_command(id, &command, cx));
        };
        let result = if self.phase == Phase::Running {
            self.run(|components, cx| components.leases.begin(id, goal, bound, lease, cx))
        } else {
            Err(CandidacyError::Leaving)
        };
        self.update_claims();
        self.output(Output::CandidacyBegun { candidacy: id, result });
    }

    /// Updates the key claims to match the service statuses in this node's record.
    pub(super) fn update_claims(&mut self) {
        self.run(|components, cx| components.leases.update_claims(&components.metadata.own(), cx));
    }

    pub(super) fn announce(&mut self, subject: Subject, participant: Option<Participant>) {
        self.run(|components, cx| components.metadata.announce(subject, participant, cx));
        self.emit_own_changes(vec![Change::Candidacies]);
    }
}

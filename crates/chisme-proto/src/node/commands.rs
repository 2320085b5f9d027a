//! Executes each [`Command`] from the application.

use super::{Node, Phase};
use crate::context::Spread;
use crate::membership::Churn;
use crate::membership::readiness;
use crate::types::{Flags, NameHash, Status};
use crate::wire::Update;
use crate::{
    CandidacyCommand, CandidacyError, CandidacyId, Change, Command, Identity, MemberState,
    NodeName, Output, Participant, PublishError, RecordEdit, RequestId, Subject,
};

impl Node {
    pub(super) fn handle_command(&mut self, command: Command) {
        match command {
            Command::Connect { request, contacts } => {
                self.run(|components, cx| components.join.connect(request, contacts, cx));
            }
            Command::Ping { request, name } => {
                self.run(|components, cx| components.join.ping(request, &name, cx));
            }
            Command::Forget(name) => self.forget(&name),
            Command::Leave => self.leave(),
            Command::SetSiblings(siblings) => self.components.join.set_siblings(siblings),
            Command::SetKeys(new) => {
                let keys = &mut self.components.security.keys;
                *keys = new.inheriting_from(keys.clone());
            }
            Command::SetAccepted(cookies) => {
                let keys = &mut self.components.security.keys;
                *keys = keys.with_configured(&cookies);
            }
            Command::DiscardKey(key) => self.components.security.keys.discard(key),
            Command::SetSaved(key) => self.components.security.saved_key = Some(key),
            Command::ChangeKeys { request, change } => {
                self.run(|components, cx| components.security.change_keys(request, change, cx));
            }
            Command::EditRecord { request, edit } => self.edit_record(request, edit),
            Command::Publish { request, .. } if self.phase == Phase::Leaving => {
                self.output(Output::Published { request, result: Err(PublishError::Stopped) });
            }
            Command::Publish { request, topic, data } => self.run(|components, cx| {
                components.pubsub.publish(request, &topic, &data, cx);
            }),
            Command::Candidacy(id, command) => self.handle_candidacy_command(id, command),
            Command::SetClock(unix_millis) => self.local.clock.set(unix_millis, self.now),
            Command::SetAddresses { endpoints, all } => self.move_to(endpoints, all),
            Command::ResolveSeeds => self.output(Output::ResolveSeeds),
            Command::Assume(members) => self.assume(&members),
        }
    }

    /// Marks a down member as permanently removed, at the user's request.
    fn forget(&mut self, name: &NodeName) {
        let Some(entry) = self.members.find(NameHash::of(name)) else { return };
        if entry.state() == MemberState::Down {
            self.apply(entry.id(), Status::forgotten(entry.status.incarnation));
        }
    }

    fn edit_record(&mut self, request: RequestId, edit: RecordEdit) {
        let old = self.components.metadata.own();
        let result = self.run(|components, cx| components.metadata.edit(edit, cx));
        if result == Ok(true) {
            self.update_claims();
            self.emit_own_changes(self.components.metadata.own().changes_since(&old));
        }
        self.output(Output::RecordEdited { request, result: result.map(drop) });
    }

    /// Adds members supplied by the application, without verifying or broadcasting them.
    fn assume(&mut self, members: &[Identity]) {
        for member in members {
            if member.name == self.local.name || !member.endpoints.are_usable() {
                continue;
            }
            let alive = Status::new(MemberState::Alive, 0);
            let update = Update::new(member.name.clone(), member.session, member.endpoints, alive);
            let max_freeze = self.local.max_freeze;
            let update = update.with_flags(Flags {
                accepts_lifelines: true,
                max_freeze,
                ..Flags::default()
            });
            if !self.admits_assumed(&update) {
                self.counters.updates_withheld += 1;
                continue;
            }
            let id = self.accept_update(&update, None, Spread::No);
            self.members.note_answer(&id);
            if let Some(entry) = self.members.at(id.index)
                && let Some(path) = self.local.address_of(entry)
            {
                self.set_path(id, path);
            }
        }
        // Reset the churn detector because these were not real joins.
        self.members.churn = Churn::default();
        self.update_readiness(readiness::Evidence::ListComplete);
        self.run(|components, cx| components.anti_entropy.postpone_round(cx));
    }

    fn admits_assumed(&mut self, update: &Update) -> bool {
        if let Some(entry) = self.members.find(update.hash())
            && update.session < entry.id().session
        {
            return false;
        }
        let verdict = self.admission().check(update);
        self.admit_or_verify(update, verdict)
    }
}

/// Leader election and key ownership.
impl Node {
    pub(super) fn handle_candidacy_command(&mut self, id: CandidacyId, command: CandidacyCommand) {
        let CandidacyCommand::Begin { goal, mode, lease } = command else {
            return self.run(|components, cx| components.leases.handle_command(id, &command, cx));
        };
        let result = if self.phase == Phase::Running {
            self.run(|components, cx| components.leases.begin(id, goal, mode, lease, cx))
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

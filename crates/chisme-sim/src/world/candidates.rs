//! Acts as the application on each machine whose setup makes it a candidate for a job, and checks
//! that no two of them lead at once.

use chisme_proto::{CandidacyCommand, CandidacyId, Command, Goal, Input, LeaseTime, Right, Term};

use super::World;
use super::event::Scheduled;

/// The id of that candidacy. Those of tests begin with 1.
const ID: CandidacyId = CandidacyId(0);

impl World {
    /// Makes a new process a candidate, if its setup says so.
    pub(super) fn begin_candidacy(&mut self, index: usize) {
        let host = &self.hosts[index];
        let Some(bound) = host.setup.max_candidates else { return };
        if host.setup.baseline.is_some() {
            return;
        }
        let run = host.run;
        let goal = Goal::Lead("scenario".to_owned());
        let begin = CandidacyCommand::Begin { goal, bound, lease: LeaseTime::DEFAULT };
        self.feed_candidacy(index, begin);
        self.ask_for_votes(index, run);
    }

    /// Campaigns or renews, and repeats that for as long as the process runs.
    pub(super) fn ask_for_votes(&mut self, index: usize, run: u64) {
        let host = &self.hosts[index];
        if host.run != run || host.process.is_none() {
            return;
        }
        if !host.is_frozen() {
            let renew = self.term_of(index).map(CandidacyCommand::Renew);
            self.feed_candidacy(index, renew.unwrap_or(CandidacyCommand::Campaign));
        }
        let next = self.now + LeaseTime::DEFAULT.command_interval();
        self.schedule(next, Scheduled::AskForVotes { host: index, run });
    }

    /// Ends the run if two machines lead. Call it after each grant.
    pub(super) fn check_single_leader(&self) {
        let mut leaders = (0..self.hosts.len()).filter(|index| self.term_of(*index).is_some());
        if let (Some(one), Some(other)) = (leaders.next(), leaders.next()) {
            let [one, other] = [one, other].map(|index| &self.hosts[index].label);
            self.broken(&format!("{one} and {other} both lead"));
        }
    }

    /// Returns the term in which the process on a machine leads now.
    fn term_of(&self, index: usize) -> Option<Term> {
        let host = &self.hosts[index];
        host.process.as_ref()?;
        let (_, _, grant) = host.record.grants.iter().rfind(|(_, id, _)| *id == ID)?;
        let grant = grant.as_ref().filter(|grant| host.clock.local(self.now) < grant.until)?;
        let Right::Lead(term) = grant.right else { return None };
        Some(term)
    }

    fn feed_candidacy(&mut self, index: usize, command: CandidacyCommand) {
        self.feed(index, Input::Command(Command::Candidacy(ID, command)));
    }
}

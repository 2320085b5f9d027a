//! Simulates an application that runs leader election on each machine with `max_candidates` set,
//! and checks that there is at most one leader at a time.

use chisme_proto::{CandidacyCommand, CandidacyId, Command, Goal, Input, LeaseTime, Right, Term};

use super::World;
use super::event::Scheduled;

/// The simulated application's candidacy ID. Tests use IDs from 1 up.
const ID: CandidacyId = CandidacyId(0);

impl World {
    /// Enters a newly started process in the election, if `max_candidates` is set.
    pub(super) fn begin_candidacy(&mut self, index: usize) {
        let host = &self.hosts[index];
        let Some(bound) = host.setup.max_candidates else { return };
        let run = host.run;
        let goal = Goal::Lead("scenario".to_owned());
        let begin = CandidacyCommand::Begin { goal, bound, lease: LeaseTime::DEFAULT };
        self.feed_candidacy(index, begin);
        self.ask_for_votes(index, run);
    }

    /// Campaigns for leadership or renews the lease, then reschedules itself until the process
    /// exits.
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

    /// Fails the run if two machines are leader at the same time. Call this after each grant.
    pub(super) fn check_single_leader(&self) {
        let mut leaders = (0..self.hosts.len()).filter(|index| self.term_of(*index).is_some());
        if let (Some(one), Some(other)) = (leaders.next(), leaders.next()) {
            let [one, other] = [one, other].map(|index| &self.hosts[index].label);
            self.report_violation(&format!("{one} and {other} both lead"));
        }
    }

    /// Returns the machine's leadership term, or `None` if it is not currently the leader.
    fn term_of(&self, index: usize) -> Option<Term> {
        let host = &self.hosts[index];
        host.process.as_ref()?;
        let (_, _, grant) = host.log.grants.iter().rfind(|(_, id, _)| *id == ID)?;
        let grant = grant.as_ref().filter(|grant| host.clock.local(self.now) < grant.until)?;
        let Right::Lead(term) = grant.right else { return None };
        Some(term)
    }

    fn feed_candidacy(&mut self, index: usize, command: CandidacyCommand) {
        self.feed(index, Input::Command(Command::Candidacy(ID, command)));
    }
}

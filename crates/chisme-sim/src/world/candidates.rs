//! Simulates an application that runs leader election on each machine with `max_candidates` set,
//! and checks that there is at most one leader at a time.

use chisme_proto::{
    CandidacyCommand, CandidacyId, Command, Goal, Grant, Input, Instant, QuorumMode, Right,
};

use super::World;
use super::event::Scheduled;
use super::host::HeldTerm;

/// The simulated application's candidacy ID. Tests use IDs from 1 up.
const ID: CandidacyId = CandidacyId(0);

impl World {
    /// Enters a newly started process in the election, if `max_candidates` is set.
    pub(super) fn begin_candidacy(&mut self, index: usize) {
        let host = &self.hosts[index];
        let Some(bound) = host.setup.max_candidates else { return };
        let run = host.run;
        let goal = Goal::Lead("scenario".to_owned());
        let mode = QuorumMode::MajorityOf(bound);
        let begin = CandidacyCommand::Begin { goal, mode, lease: host.setup.lease };
        self.feed_candidacy(index, begin);
        self.ask_for_votes(index, run);
    }

    /// Stops the work and ends the candidacy, as an application does before it leaves.
    pub(super) fn withdraw_candidacy(&mut self, index: usize) {
        if self.hosts[index].setup.max_candidates.is_some() {
            self.resign(index);
            self.feed_candidacy(index, CandidacyCommand::Withdraw);
        }
    }

    /// Campaigns for leadership or renews the lease, then reschedules itself until the process
    /// exits.
    pub(super) fn ask_for_votes(&mut self, index: usize, run: u64) {
        let host = &self.hosts[index];
        if host.run != run || host.process.is_none() {
            return;
        }
        let next = self.now + host.setup.lease.command_interval();
        self.schedule(next, Scheduled::AskForVotes { host: index, run });
        if self.hosts[index].is_frozen() {
            return;
        }
        match self.current_term(index) {
            Some(held) => self.feed_candidacy(index, CandidacyCommand::Renew(held.term)),
            None => {
                self.resign(index);
                self.feed_candidacy(index, CandidacyCommand::Campaign);
            }
        }
    }

    /// Passes a grant to the simulated application, or logs it for a test's own candidacy. Fails
    /// the run if two machines then lead at the same time.
    pub(super) fn granted(&mut self, index: usize, candidacy: CandidacyId, grant: Option<Grant>) {
        if candidacy != ID {
            return self.hosts[index].log.grants.push((self.now, candidacy, grant));
        }
        let Some(Grant { right: Right::Lead(term), until, .. }) = grant else {
            return self.resign(index);
        };
        let Some(process) = &mut self.hosts[index].process else { return };
        process.term = Some(HeldTerm { term, until });
        if self.current_term(index).is_none() {
            return;
        }
        let Some(previous) = self.latest_leader.replace(index) else { return };
        if previous != index && self.current_term(previous).is_some() {
            let [one, other] = [previous, index].map(|index| &self.hosts[index].label);
            self.report_violation(&format!(
                "{one} and {other} both lead{}",
                self.excess_candidates()
            ));
        }
    }

    /// Returns the machines that are configured as candidates.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = usize> {
        (0..self.hosts.len()).filter(|&index| self.hosts[index].setup.max_candidates.is_some())
    }

    /// Returns a hint if there are more candidates than a bound allows, or else an empty string.
    fn excess_candidates(&self) -> String {
        let count = self.candidates().count();
        match self.hosts.iter().filter_map(|host| host.setup.max_candidates).min() {
            Some(bound) if bound < count => {
                format!(" ({count} nodes are candidates, but max_candidates is {bound})")
            }
            _ => String::new(),
        }
    }

    /// Returns the latest leader and the end of its term, which may have passed. Returns `None` if
    /// that leader has resigned, exited or is frozen.
    pub(crate) fn working_leader(&self) -> Option<(usize, Instant)> {
        let machine = self.latest_leader?;
        let host = &self.hosts[machine];
        if host.is_frozen() {
            return None;
        }
        let held = host.process.as_ref()?.term?;
        Some((machine, host.clock.when(held.until)))
    }

    /// Returns whether a leader is doing the job now.
    pub(crate) fn has_leader(&self) -> bool {
        self.working_leader().is_some_and(|(_, until)| self.now < until)
    }

    /// Returns whether all working candidates vote, and one of them leads with votes that it has
    /// got after `since`. Also true if there is no such candidate.
    pub(crate) fn is_election_over(&self, since: Instant) -> bool {
        let mut has_candidates = false;
        for host in self.candidates().map(|index| &self.hosts[index]) {
            let Some(process) = host.process.as_ref().filter(|_| !host.is_frozen()) else {
                continue;
            };
            has_candidates = true;
            if process.node.local().record.candidacies().values().any(|own| !own.is_voting) {
                return false;
            }
        }
        let Some((leader, until)) = self.working_leader() else { return !has_candidates };
        let lease = self.hosts[leader].setup.lease;
        self.now < until && until + lease.stop_time() >= since + lease.length()
    }

    /// Returns the machine's term, unless it has expired.
    fn current_term(&self, index: usize) -> Option<HeldTerm> {
        let host = &self.hosts[index];
        host.process.as_ref()?.term.filter(|held| host.clock.local(self.now) < held.until)
    }

    /// Releases the votes of a term that has ended, as an application does by dropping its guard.
    fn resign(&mut self, index: usize) {
        let Some(process) = &mut self.hosts[index].process else { return };
        if let Some(held) = process.term.take() {
            self.feed_candidacy(index, CandidacyCommand::Resign(held.term));
        }
    }

    fn feed_candidacy(&mut self, index: usize, command: CandidacyCommand) {
        self.feed(index, Input::Command(Command::Candidacy(ID, command)));
    }
}

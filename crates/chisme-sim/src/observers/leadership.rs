//! Measures how long the scenario's job has no working leader.

use chisme_proto::Instant;

use super::figures::{Impact, ImpactKind, JobFigures};
use crate::world::{Observer, Scheduled, World, seconds};

/// Follows the job's leader. Between two events, only the expiry of a term changes anything, so the
/// times are exact.
pub(crate) struct Leadership {
    /// The figures, without the current gap.
    figures: JobFigures,
    /// When the current leadership or gap began.
    since: Instant,
    checked: Instant,
    /// If set, collects the changes of the leader.
    recorded: Option<Vec<Impact>>,
}

impl Observer for Leadership {
    fn begins(&mut self, world: &World, _: &Scheduled) {
        self.catch_up(world);
    }

    fn faults_due(&mut self, world: &World) {
        self.catch_up(world);
    }

    fn catch_up(&mut self, world: &World) {
        let since = std::mem::replace(&mut self.checked, world.now);
        let working = world.working_leader().filter(|(_, until)| since < *until);
        self.set_leader(world, working.map(|(machine, _)| machine), since);
        if let Some((_, until)) = working.filter(|(_, until)| *until <= world.now) {
            self.set_leader(world, None, until);
        }
    }
}

impl Leadership {
    /// Starts measuring now.
    pub(crate) fn new(world: &World) -> Self {
        let leader = world.latest_leader.filter(|_| world.has_leader());
        let gaps = u64::from(leader.is_none());
        let figures = JobFigures { leader, gaps, ..JobFigures::default() };
        Self { figures, since: world.now, checked: world.now, recorded: None }
    }

    /// Also keeps the changes, beginning with the current state.
    pub(crate) fn recording(self, world: &World) -> Self {
        Self { recorded: Some(vec![impact(world, self.figures.leader, self.since)]), ..self }
    }

    /// Returns the changes since the last call.
    pub(crate) fn take_impacts(&mut self) -> Vec<Impact> {
        self.recorded.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(crate) fn figures(&self) -> JobFigures {
        self.figures_at(self.checked)
    }

    fn figures_at(&self, at: Instant) -> JobFigures {
        let mut figures = self.figures;
        if figures.leader.is_none() {
            let gap = (at - self.since).as_secs_f64();
            figures.without_leader += gap;
            figures.longest_gap = figures.longest_gap.max(gap);
        }
        figures
    }

    fn set_leader(&mut self, world: &World, leader: Option<usize>, at: Instant) {
        if leader == self.figures.leader {
            return;
        }
        if let Some(recorded) = &mut self.recorded {
            let mut impact = impact(world, leader, at);
            if self.figures.leader.is_none() {
                let gap = (at - self.since).as_secs_f64();
                impact.text += &format!(", after {gap:.3} s without a leader");
            }
            recorded.push(impact);
        }
        self.figures = JobFigures { leader, ..self.figures_at(at) };
        self.figures.gaps += u64::from(leader.is_none());
        self.since = at;
    }
}

fn impact(world: &World, leader: Option<usize>, at: Instant) -> Impact {
    let at = seconds(at);
    let Some(machine) = leader else {
        return Impact { at, kind: ImpactKind::NoLeader, text: "the job has no leader".to_owned() };
    };
    let text = format!("the leader is {}", world.hosts[machine].label);
    Impact { at, kind: ImpactKind::Leader(machine), text }
}

//! The clock of a node. It converts the times in members and events to wall-clock time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use chisme_proto::{Event as NodeEvent, Instant, MemberView};

use super::context::NodeContext;
use super::event::Event;
use super::member::Member;
use crate::platform::Platform;

/// Converts the time of the state machine, which starts with the driver, to the time of day.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    platform: Arc<dyn Platform>,
    /// The uptime of the host at the start.
    start: Duration,
    start_of_day: SystemTime,
    /// The round-trip times and random numbers of the members in the view.
    pub(crate) context: NodeContext,
    /// When the node last heard another one, in nanoseconds after the start. 0 if never.
    heard: Arc<AtomicU64>,
}

impl Clock {
    pub(crate) fn start(platform: Arc<dyn Platform>, context: NodeContext) -> Self {
        let (start, start_of_day) = (platform.uptime(), platform.time_of_day());
        Self { platform, start, start_of_day, context, heard: Arc::default() }
    }

    pub(crate) fn now(&self) -> Instant {
        let elapsed = self.platform.uptime().saturating_sub(self.start);
        Instant::from_nanos(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX))
    }

    pub(crate) fn set_heard(&self, at: Option<Instant>) {
        self.heard.store(at.map_or(0, Instant::as_nanos), Ordering::Relaxed);
    }

    /// Returns when the node last heard another one.
    pub(crate) fn last_heard(&self) -> Option<Instant> {
        let at = self.heard.load(Ordering::Relaxed);
        (at > 0).then(|| Instant::from_nanos(at))
    }

    /// Converts `at` for the timers of the node's runtime.
    pub(crate) fn to_tokio(&self, at: Instant) -> tokio::time::Instant {
        let wait = at - self.now();
        (self.platform.now() + wait).into()
    }

    pub(crate) fn time_of_day(&self, at: Instant) -> SystemTime {
        self.start_of_day + Duration::from_nanos(at.as_nanos())
    }

    pub(crate) fn member(&self, view: MemberView) -> Member {
        let since = self.time_of_day(view.since);
        Member::new(view, since, &self.context)
    }

    /// Converts an event of the state machine to the public type. None for a kind that this crate
    /// does not know.
    pub(crate) fn event(&self, event: NodeEvent) -> Option<Event> {
        Some(match event {
            NodeEvent::Up(view) => Event::Up(self.member(view)),
            NodeEvent::Suspect(view) => Event::Suspect(self.member(view)),
            NodeEvent::Busy(view) => Event::Busy(self.member(view)),
            NodeEvent::Recovered(view) => Event::Recovered(self.member(view)),
            NodeEvent::Down(view) => Event::Down(self.member(view)),
            NodeEvent::Left(view) => Event::Left(self.member(view)),
            NodeEvent::Updated(view) => Event::Updated(self.member(view)),
            NodeEvent::Unreachable(view) => Event::Unreachable(self.member(view)),
            NodeEvent::Reachable(view) => Event::Reachable(self.member(view)),
            NodeEvent::SelfUpdated(view) => {
                let mut member = self.member(view);
                member.is_local = true;
                Event::Updated(member)
            }
            NodeEvent::CutOff => Event::CutOff,
            NodeEvent::Reconnected => Event::Reconnected,
            NodeEvent::NameConflict { name, holder, claimant, ours } => {
                Event::NameConflict { name, holder, claimant, ours }
            }
            NodeEvent::Refused { peer, by_peer, reason } => {
                Event::Refused { peer, by_peer, reason }
            }
            NodeEvent::Unreached { advertised, observed } => {
                Event::Unreached { advertised, observed }
            }
            NodeEvent::Rejected { from, reason, count } => Event::Rejected { from, reason, count },
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use chisme_proto::{Endpoints, MemberState, Session};

    use super::*;

    #[test]
    fn busy_member_is_reported() {
        let name = "a@h".parse().expect("a name");
        let mut view = MemberView::new(name, Session::from_u64(1), Endpoints::default());
        view.state = MemberState::Suspect;
        view.is_busy = true;
        let clock = Clock::start(Arc::new(crate::platform::OperatingSystem), NodeContext::new(0));
        let event = clock.event(NodeEvent::Busy(view));
        let Some(Event::Busy(member)) = event else { panic!("{event:?}") };
        assert!(member.is_busy);
    }
}

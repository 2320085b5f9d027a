//! Checks cluster-wide invariants and counts membership events.
//!
//! See `event_order` and `resource_limits` for per-node checks, and `judge` for false Downs and
//! detection times.

use std::collections::BTreeMap;

use chisme_proto::{Event, Instant, MemberState, MemberView, NameHash, NodeName, Session};

use super::figures::Figures;
use super::judge::GRACE;
use crate::world::{FastMap, Observer, ProcessState, World, label};

/// Checks membership events against the true state of each process, and counts them.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    /// Maps each node name seen so far to its index in `processes`.
    names: FastMap<NameHash, usize>,
    /// For each name, every process that has used it.
    processes: Vec<Vec<Process>>,
    /// The most recent process on each machine, with its latest session.
    present: FastMap<usize, (ProcessId, Session)>,
    /// The number of times a member came back up after being declared down, keyed by the observer's
    /// machine, the observer's run number and the member's name.
    revivals: BTreeMap<(usize, u64, NameHash), u32>,
    /// When a clogged link has last delivered old datagrams. They may announce a process that has
    /// exited since, which the guarantees allow.
    last_release: Instant,
    /// The run's metrics. This observer fills in the event counts.
    pub(crate) figures: Figures,
}

/// The position of a process in `Invariants::processes`.
#[derive(Clone, Copy, Debug)]
struct ProcessId {
    name: usize,
    process: usize,
}

/// The history of one process, from start to exit.
#[derive(Debug, Default)]
struct Process {
    /// Every session that the process has used. A process starts a new session when it discovers
    /// that its name has been used with a newer one.
    sessions: Vec<Session>,
    leaving: bool,
    ended: Option<ProcessState>,
    /// The number of running observers that see the process as up.
    observers: usize,
    /// The first time after the process exited at which no observer saw it as up.
    unseen_since: Option<Instant>,
}

impl Observer for Invariants {
    fn started(&mut self, world: &World, machine: usize) {
        let host = &world.hosts[machine];
        if let Some(process) = &host.process {
            self.starts(machine, &host.setup.name, process.node.session());
        }
    }

    fn leaves(&mut self, _: &World, machine: usize) {
        if let Some(process) = self.process_on(machine) {
            process.leaving = true;
        }
    }

    fn ends(&mut self, world: &World, machine: usize, how: ProcessState) {
        let host = &world.hosts[machine];
        if host.process.is_some() {
            self.ended(machine, how, &host.log.view.showing(), world.now);
        }
    }

    /// Re-reads the session after each input, because a node starts a new session when it discovers
    /// that its name has been used with a newer one.
    fn handled(&mut self, world: &World, machine: usize) {
        if let Some(process) = &world.hosts[machine].process {
            self.takes_session(machine, process.node.session());
        }
    }

    fn event(&mut self, world: &World, machine: usize, event: &Event) {
        let host = &world.hosts[machine];
        if let Event::Left(member) = event
            && let Some(known) = host.log.view.of(&member.name)
            && !known.state.is_up()
        {
            // Ignore a `Left` event for a member that is already down, because its departure has
            // been counted.
            return;
        }
        if let Event::Up(member) = event
            && let Some(known) = host.log.view.of(&member.name)
            && known.state == MemberState::Down
            && known.session == member.session
        {
            self.revived(machine, host.run, &member.name);
        }
        self.last_release = world.last_release;
        let held = self.reports(event, world.now);
        if let Err(violation) = held {
            world.report_violation(&format!("{}: {violation}", host.label));
        }
    }

    fn acquainted(&mut self, _: &World) {
        let running = self.processes.iter_mut().flatten().filter(|process| process.ended.is_none());
        let running: Vec<&mut Process> = running.collect();
        let others = running.len() - 1;
        for process in running {
            process.observers = others;
        }
    }
}

impl Invariants {
    fn starts(&mut self, machine: usize, name: &NodeName, session: Session) {
        let next = self.processes.len();
        let name = *self.names.entry(NameHash::of(name)).or_insert(next);
        if name == next {
            self.processes.push(Vec::new());
        }
        let id = ProcessId { name, process: self.processes[name].len() };
        let sessions = vec![session];
        let process = Process { sessions, ..Process::default() };
        self.processes[name].push(process);
        self.present.insert(machine, (id, session));
    }

    /// Records a process exit. `shows` lists the members that the process saw as up, each of which
    /// loses an observer.
    fn ended(
        &mut self,
        machine: usize,
        how: ProcessState,
        shows: &[(NameHash, Session)],
        now: Instant,
    ) {
        for &(name, session) in shows {
            if let Some(id) = self.find_process(name, session) {
                self.at(id).lose_observer(now);
            }
        }
        if let Some(process) = self.process_on(machine) {
            process.ended = Some(how);
            process.unseen_since = (process.observers == 0).then_some(now);
        }
    }

    fn takes_session(&mut self, machine: usize, session: Session) {
        if let Some((id, last)) = self.present.get_mut(&machine)
            && *last != session
        {
            *last = session;
            self.processes[id.name][id.process].sessions.push(session);
        }
    }

    /// Records an event. Returns an error if the event violates an invariant.
    fn reports(&mut self, event: &Event, now: Instant) -> Result<(), String> {
        match event {
            Event::Up(member) => return self.up(member, now),
            Event::Left(member) => return self.left(member, now),
            Event::Down(member) => self.down(member, now),
            _ => {}
        }
        Ok(())
    }

    /// Checks that an Up event refers to a real process and does not resurrect one that all nodes
    /// have known to be dead for longer than `GRACE`.
    fn up(&mut self, member: &MemberView, now: Instant) -> Result<(), String> {
        let hash = NameHash::of(&member.name);
        let Some(id) = self.find_process(hash, member.session) else {
            let problem = if self.names.contains_key(&hash) {
                "in a session that no process ever had"
            } else {
                "but nobody has ever started it"
            };
            return Err(format!("{} is up, {problem}", label(&member.name)));
        };
        let last_release = self.last_release;
        let process = self.at(id);
        process.observers += 1;
        if let Some(unseen_since) = process.unseen_since
            && now.saturating_since(unseen_since.max(last_release)) > GRACE
        {
            return Err(format!(
                "{} is up again, although its process has exited and all nodes had known that for {:?}",
                label(&member.name),
                now - unseen_since
            ));
        }
        Ok(())
    }

    /// Counts a member coming back up after `observer` declared it down. The second time this
    /// happens for the same observer and member, it also counts as a flap.
    fn revived(&mut self, observer: usize, run: u64, member: &NodeName) {
        self.figures.revivals += 1;
        let times = self.revivals.entry((observer, run, NameHash::of(member))).or_default();
        *times += 1;
        if *times == 2 {
            self.figures.flaps += 1;
        }
    }

    fn down(&mut self, member: &MemberView, now: Instant) {
        self.figures.downs += 1;
        if let Some(id) = self.find_process(NameHash::of(&member.name), member.session) {
            self.at(id).lose_observer(now);
        }
    }

    /// Checks that a member reported as left really did leave, or was removed with `forget`.
    fn left(&mut self, member: &MemberView, now: Instant) -> Result<(), String> {
        let Some(id) = self.find_process(NameHash::of(&member.name), member.session) else {
            return Ok(());
        };
        let process = self.at(id);
        process.lose_observer(now);
        let has_stopped = process.ended == Some(ProcessState::Left);
        if process.leaving || has_stopped || member.is_forgotten {
            return Ok(());
        }
        Err(format!("{} is reported as left, but it never did", label(&member.name)))
    }

    fn find_process(&self, name: NameHash, session: Session) -> Option<ProcessId> {
        let name = *self.names.get(&name)?;
        let mut runs = self.processes[name].iter();
        let process = runs.rposition(|process| process.sessions.contains(&session))?;
        Some(ProcessId { name, process })
    }

    fn at(&mut self, id: ProcessId) -> &mut Process {
        &mut self.processes[id.name][id.process]
    }

    fn process_on(&mut self, machine: usize) -> Option<&mut Process> {
        let (id, _) = *self.present.get(&machine)?;
        Some(self.at(id))
    }
}

impl Process {
    fn lose_observer(&mut self, now: Instant) {
        self.observers = self.observers.saturating_sub(1);
        if self.observers == 0 && self.ended.is_some() {
            self.unseen_since.get_or_insert(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observers::event_order::tests::named;
    use chisme_proto::MemberState;

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    fn member(node: usize, session: u64) -> MemberView {
        named(&format!("n{node}@sim"), MemberState::Alive, session)
    }

    /// Starts three processes, with sessions 100, 101 and 102.
    fn started() -> Invariants {
        let mut watch = Invariants::default();
        for node in 0..3 {
            let name = member(node, 1).name;
            watch.starts(node, &name, Session::from_u64(100 + node as u64));
        }
        watch
    }

    /// Starts three processes that all see each other as up.
    fn formed() -> Invariants {
        let mut watch = started();
        for observer in 0..3 {
            for subject in (0..3).filter(|subject| *subject != observer) {
                emit(&mut watch, Event::Up, subject, 1).expect("the node is running");
            }
        }
        watch
    }

    fn emit(
        watch: &mut Invariants,
        event: fn(MemberView) -> Event,
        subject: usize,
        seconds: u64,
    ) -> Result<(), String> {
        let view = member(subject, 100 + subject as u64);
        watch.reports(&event(view), at(seconds))
    }

    fn end(watch: &mut Invariants, node: usize, how: ProcessState, seconds: u64) {
        watch.ended(node, how, &[], at(seconds));
    }

    #[test]
    fn exited_process_stays_down_once_all_nodes_detect_it() {
        let mut acquainted = started();
        acquainted.acquainted(&World::new(1));
        [formed(), acquainted].into_iter().for_each(stays_dead);
    }

    fn stays_dead(mut watch: Invariants) {
        end(&mut watch, 2, ProcessState::PoweredOff, 10);
        emit(&mut watch, Event::Down, 2, 15).expect("the subject has crashed");
        emit(&mut watch, Event::Up, 2, 60).expect("n1 still believes in it");
        emit(&mut watch, Event::Down, 2, 70).expect("the subject has crashed");
        emit(&mut watch, Event::Down, 2, 70).expect("the subject has crashed");
        emit(&mut watch, Event::Up, 2, 71).expect("a datagram was still on its way");
        emit(&mut watch, Event::Down, 2, 72).expect("the subject has crashed");
        let error = emit(&mut watch, Event::Up, 2, 100).expect_err("risen from the dead");
        assert!(error.contains("n2 is up again") && error.contains("30s"), "{error}");
    }

    #[test]
    fn clogged_link_may_announce_an_exited_process_only_when_it_is_released() {
        for (released, is_allowed) in [(59, true), (30, false)] {
            let mut watch = started();
            end(&mut watch, 2, ProcessState::PoweredOff, 10);
            watch.last_release = at(released);
            assert_eq!(emit(&mut watch, Event::Up, 2, 60).is_ok(), is_allowed);
        }
    }

    #[test]
    fn exited_observer_no_longer_counts() {
        let mut watch = formed();
        end(&mut watch, 2, ProcessState::PoweredOff, 10);
        emit(&mut watch, Event::Down, 2, 15).expect("the subject has crashed");
        let name = NameHash::of(&member(2, 1).name);
        let shows = [(name, Session::from_u64(102))];
        watch.ended(1, ProcessState::PoweredOff, &shows, at(20));
        assert!(
            emit(&mut watch, Event::Up, 2, 41).is_err(),
            "no observer has seen it as up since 20 s"
        );
    }

    #[test]
    fn only_started_processes_may_be_up() {
        let mut watch = formed();
        let up = |node, session| Event::Up(member(node, session));
        assert!(watch.reports(&up(7, 107), at(5)).is_err(), "there is no n7");
        assert!(watch.reports(&up(1, 999), at(5)).is_err(), "n1 never had that session");
        watch.takes_session(1, Session::from_u64(999));
        watch.reports(&up(1, 999), at(5)).expect("n1 went above a session");
    }

    #[test]
    fn left_event_requires_a_leave() {
        let mut watch = formed();
        assert!(emit(&mut watch, Event::Left, 1, 5).is_err());
        let mut watch = formed();
        watch.leaves(&World::new(1), 1);
        emit(&mut watch, Event::Left, 1, 5).expect("the subject is leaving");
    }
}

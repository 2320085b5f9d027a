//! Runs a `chisme agent` process and captures its events, log and exit status. The process is
//! killed on drop.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::Value;
use tempfile::TempDir;

use super::files::temp_dir;
use super::run::Run;
use super::wait::{DEADLINE, until, until_some};
use super::{Spec, cli, system};

/// The events that a transient suspicion produces.
const SUSPICION: [&str; 3] = ["suspect", "busy", "recovered"];

/// A membership event from the agent's stdout.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    /// The time at which the test read the event.
    pub(crate) at: Instant,
    /// The agent's timestamp, in Unix nanoseconds.
    pub(crate) t: u64,
    /// The event type, such as `ready`, `up` or `suspect`.
    pub(crate) event: String,
    /// The name of the member that changed. For a `ready` event, this is the agent's own name.
    pub(crate) peer: String,
    /// The number of members that are up, including the agent.
    pub(crate) n: u64,
}

/// A running agent.
pub(crate) struct Agent {
    /// The full node name, as `name@host`.
    pub(crate) name: String,
    started: Instant,
    spec: Spec,
    child: Child,
    dir: PathBuf,
    _own_dir: Option<TempDir>,
    changes: Arc<Mutex<Vec<Change>>>,
    log: Arc<Mutex<String>>,
}

impl Agent {
    pub(super) fn start(spec: Spec) -> Self {
        system::raise_open_files();
        let mut own_dir = None;
        let dir = match &spec.dir {
            Some(dir) => dir.clone(),
            None => {
                let new = temp_dir();
                own_dir.insert(new).path().to_owned()
            }
        };
        let mut command = spec.command(&dir);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let started = Instant::now();
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let changes = Arc::default();
        let log = Arc::default();
        read_changes(&spec.name, child.stdout.take().expect("piped"), Arc::clone(&changes));
        read_log(child.stderr.take().expect("piped"), Arc::clone(&log));
        let name = spec.name.clone();
        Self { name, started, spec, child, dir, _own_dir: own_dir, changes, log }
    }

    /// Waits for the `ready` event.
    #[track_caller]
    pub(crate) fn expect_ready(&mut self) {
        let end = Instant::now() + DEADLINE;
        while !self.changes().iter().any(|change| change.event == "ready") {
            let ended = self.child.try_wait().expect("wait for the child");
            assert!(ended.is_none(), "{} ended with {ended:?}:\n{}", self.name, self.log());
            assert!(Instant::now() < end, "{} is not ready:\n{}", self.name, self.log());
            std::thread::park_timeout(Duration::from_millis(5));
        }
    }

    /// Returns all events so far.
    pub(crate) fn changes(&self) -> Vec<Change> {
        self.changes.lock().expect("not poisoned").clone()
    }

    /// Returns the number of events so far. Pass it to [`since`](Self::since) to get only later
    /// events.
    pub(crate) fn mark(&self) -> usize {
        self.changes.lock().expect("not poisoned").len()
    }

    /// Returns the events after `mark`, each formatted as `EVENT PEER`.
    pub(crate) fn since(&self, mark: usize) -> Vec<String> {
        let changes = self.changes().into_iter().skip(mark);
        changes.map(|change| format!("{} {}", change.event, change.peer)).collect()
    }

    /// Like [`since`](Self::since), but omits suspicion events, which can occur at any time on a
    /// busy machine.
    pub(crate) fn since_without_suspicions(&self, mark: usize) -> Vec<String> {
        let mut lines = self.since(mark);
        lines.retain(|line| !SUSPICION.iter().any(|event| line.starts_with(event)));
        lines
    }

    /// Returns how many times the agent has reported `event` for `peer`.
    pub(crate) fn count(&self, event: &str, peer: &str) -> usize {
        let changes = self.changes();
        changes.iter().filter(|change| change.event == event && change.peer == peer).count()
    }

    /// Returns the arrival time of the first `event` for `peer` after `mark`.
    pub(crate) fn when(&self, event: &str, peer: &str, mark: usize) -> Option<Instant> {
        let mut later = self.changes().into_iter().skip(mark);
        later.find(|change| change.event == event && change.peer == peer).map(|change| change.at)
    }

    /// Replays the agent's events and returns the names of the peers that are up.
    pub(crate) fn view(&self) -> BTreeSet<String> {
        let mut view = BTreeSet::new();
        let mut last_events = BTreeMap::new();
        for Change { event, peer, .. } in self.changes() {
            let last_event = last_events.insert(peer.clone(), event.clone());
            match event.as_str() {
                "left" if last_event.as_deref() == Some("down") => {}
                "up" => {
                    assert!(view.insert(peer.clone()), "{}: a second up of {peer}", self.name);
                }
                "down" | "left" => {
                    assert!(view.remove(&peer), "{}: {event} of {peer}, not up", self.name);
                }
                _ => {}
            }
        }
        view
    }

    /// Waits until the agent sees exactly these peers as up.
    #[track_caller]
    pub(crate) fn expect_view(&self, names: &[&str]) {
        let wanted: BTreeSet<_> = names.iter().map(|&name| name.to_owned()).collect();
        let end = Instant::now() + DEADLINE;
        loop {
            let view = self.view();
            if view == wanted {
                return;
            }
            assert!(
                Instant::now() < end,
                "after {DEADLINE:?} {} should see exactly {wanted:?}; it sees {view:?}",
                self.name
            );
            std::thread::park_timeout(Duration::from_millis(20));
        }
    }

    /// Waits for the agent to report `event` for `peer`, and returns the event's arrival time.
    #[track_caller]
    pub(crate) fn expect(&self, event: &str, peer: &str) -> Instant {
        let what = format!("{} prints {event} {peer}", self.name);
        until_some(&what, || self.when(event, peer, 0))
    }

    /// Returns the agent's stderr so far.
    pub(crate) fn log(&self) -> String {
        self.log.lock().expect("not poisoned").clone()
    }

    /// Waits until the log contains all of `texts`.
    #[track_caller]
    pub(crate) fn expect_log(&self, texts: &[&str]) {
        let what = format!("the log of {} contains {texts:?}", self.name);
        until(&what, || {
            let log = self.log();
            texts.iter().all(|text| log.contains(text))
        });
    }

    /// Returns the agent's runtime directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Runs a client command against this agent.
    pub(crate) fn run(&self, arguments: &[&str]) -> Run {
        cli::chisme(&self.dir, arguments)
    }

    /// Returns the output of `chisme status --json`.
    #[track_caller]
    pub(crate) fn status(&self) -> Value {
        cli::chisme_json(&self.dir, &["status", "--json"])
    }

    /// Returns a counter from `chisme status --json`.
    #[track_caller]
    pub(crate) fn counter(&self, name: &str) -> u64 {
        let status = self.status();
        let counter = status["counters"][name].as_u64();
        counter.unwrap_or_else(|| panic!("no counter {name} in {status}"))
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    #[track_caller]
    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("the process is there");
    }

    /// Kills the agent with SIGKILL.
    #[track_caller]
    pub(crate) fn kill(&mut self) {
        self.child.kill().expect("the process is there");
        self.child.wait().expect("wait for the child");
    }

    /// Sends SIGSTOP and waits until every thread has stopped. Without the wait, a thread on
    /// another CPU could still answer a datagram.
    pub(crate) fn freeze(&self) {
        self.signal(Signal::STOP);
        // `waitid` reports the stop only after the last thread has stopped.
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        until(&format!("{} has stopped", self.name), || {
            waitid(WaitId::Pid(self.pid()), options).expect("wait for the child").is_some()
        });
    }

    /// Resumes a frozen agent with SIGCONT.
    pub(crate) fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Triggers a graceful leave with SIGTERM and waits for the agent to exit with status 0.
    #[track_caller]
    pub(crate) fn leave(&mut self) {
        self.signal(Signal::TERM);
        assert_eq!(self.expect_end(), Some(0), "a graceful end:\n{}", self.log());
    }

    /// Waits for the agent to exit. Returns its exit code, or `None` if a signal killed it.
    #[track_caller]
    pub(crate) fn expect_end(&mut self) -> Option<i32> {
        self.ended().code()
    }

    /// Waits for the agent to exit and returns its full exit status.
    #[track_caller]
    pub(crate) fn ended(&mut self) -> ExitStatus {
        let what = format!("{} has ended", self.name);
        until_some(&what, || self.child.try_wait().expect("wait for the child"))
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("wait for the child").is_none()
    }

    /// Returns the spec that the agent was started from.
    pub(crate) const fn spec(&self) -> &Spec {
        &self.spec
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("{self:?}");
        }
    }
}

impl fmt::Debug for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "--- {}", self.name)?;
        let changes = self.changes.lock().map(|changes| changes.clone()).unwrap_or_default();
        for Change { at, event, peer, n, .. } in &changes {
            let after = at.duration_since(self.started).as_secs_f64();
            writeln!(f, "{after:8.3} {event} {peer} ({n})")?;
        }
        let log = self.log.lock().map(|log| log.clone()).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        for line in &lines[lines.len().saturating_sub(40)..] {
            writeln!(f, "  | {line}")?;
        }
        Ok(())
    }
}

fn read_changes(name: &str, pipe: impl Read + Send + 'static, changes: Arc<Mutex<Vec<Change>>>) {
    let name = name.to_owned();
    std::thread::spawn(move || {
        for line in BufReader::new(pipe).lines().map_while(Result::ok) {
            let at = Instant::now();
            let change = parse_change(at, &line).unwrap_or_else(|| {
                panic!("{name} printed a line that is not the promised interface: {line}")
            });
            // Skip events that have no peer, because they describe the agent's own state.
            if !change.peer.is_empty() {
                changes.lock().expect("not poisoned").push(change);
            }
        }
    });
}

fn parse_change(at: Instant, line: &str) -> Option<Change> {
    let value: Value = serde_json::from_str(line).ok()?;
    // Require the `node` field, although its value is not needed here.
    value["node"].as_str()?;
    Some(Change {
        at,
        t: value["t"].as_u64()?,
        event: value["event"].as_str()?.to_owned(),
        peer: value["peer"].as_str().unwrap_or_default().to_owned(),
        n: value["n"].as_u64()?,
    })
}

fn read_log(mut pipe: impl Read + Send + 'static, log: Arc<Mutex<String>>) {
    std::thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(len @ 1..) = pipe.read(&mut buffer) {
            let text = String::from_utf8_lossy(&buffer[..len]).into_owned();
            log.lock().expect("not poisoned").push_str(&text);
        }
    });
}

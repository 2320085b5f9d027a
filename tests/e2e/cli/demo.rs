//! The demo runs all its steps and always stops its agents on exit.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::harness::cli::CHISME;
use crate::harness::run::clean;
use crate::harness::wait::until_some;
use crate::harness::{Run, secs, temp_dir, until};

/// The demo enforces its own 85 s timeout, so this test only checks the minimum duration.
#[test]
#[ignore = "slow: the demo pauses for its readers"]
fn demo_shows_a_table_and_a_result_for_each_step() {
    let started = Instant::now();
    let output = Run::of(clean(&mut Command::new(CHISME)).arg("demo")).expect_success();
    assert!(started.elapsed() > secs(20), "people need time to read it");
    assert!(!output.contains('\u{1b}'), "plain lines when not on a terminal");
    assert!(output.lines().all(|line| line.len() <= 80), "{output}");

    let paragraphs: Vec<&str> = output.split("\n\n").collect();
    let [_introduction, steps @ .., summary] = &paragraphs[..] else { panic!("{output}") };
    let first_rows = [
        "node1@demo - alive alive alive alive",
        "node1@demo - alive down alive alive",
        "node1@demo - alive alive alive alive",
        "node1@demo - alive down down down",
        "node1@demo - alive alive alive alive",
        "node1@demo - alive alive left alive",
    ];
    assert_eq!(steps.len(), 3 * first_rows.len(), "{output}");
    for (step, first_row) in steps.chunks(3).zip(first_rows) {
        let [title, table, result] = step else { unreachable!("the length was checked") };
        let results = result.lines().filter(|line| !line.contains("Process IDs"));
        assert_eq!((title.lines().count(), results.count()), (1, 1), "{output}");
        let row = table.lines().nth(1).expect("a row after the header");
        assert!(row.split_whitespace().eq(first_row.split(' ')), "{title}\n{table}");
    }
    assert!(output.contains("(reason: process_exited)."), "{output}");
    assert!(summary.contains("to detect a crash"), "{summary}");
}

/// A running demo and the processes that it has started.
struct Running {
    demo: Child,
    agents: Vec<u32>,
    /// Keeps the stdout pipe open because the demo exits when the pipe closes.
    _stdout: BufReader<ChildStdout>,
    /// Cleans up the temporary files that a killed demo leaves behind.
    _dir: TempDir,
}

impl Running {
    /// Starts a demo and reads its output until all agents are ready.
    fn start() -> Self {
        let dir = temp_dir();
        let mut command = Command::new(CHISME);
        clean(&mut command).arg("demo").env("TMPDIR", dir.path());
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut demo = command.spawn().expect("spawn");
        let mut stdout = BufReader::new(demo.stdout.take().expect("piped"));
        let mut lines = stdout.by_ref().lines().map(|line| line.expect("text"));
        let line = lines.find(|line| line.contains("Process IDs")).expect("the first step ends");
        let words = line.split([' ', ',', '.']);
        let agents: Vec<u32> = words.filter_map(|word| word.parse().ok()).collect();
        assert_eq!(agents.len(), 5);
        assert!(agents.iter().all(|&pid| is_alive(pid)));
        Self { demo, agents, _stdout: stdout, _dir: dir }
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.demo.id().cast_signed()).expect("a process");
        kill_process(pid, signal).expect("send the signal");
    }

    /// Waits for the demo and all its agents to exit.
    fn expect_end(mut self) -> ExitStatus {
        let status =
            until_some("the demo has ended", || self.demo.try_wait().expect("wait for the child"));
        until("no agent is left", || !self.agents.iter().any(|&pid| is_alive(pid)));
        status
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Ignore errors because the demo may have exited already.
        let _ = self.demo.kill();
        let _ = self.demo.wait();
    }
}

/// Returns whether the process exists and is not a zombie.
fn is_alive(pid: u32) -> bool {
    let state = Run::of(Command::new("ps").args(["-o", "stat=", "-p", &pid.to_string()])).stdout;
    state.trim().chars().next().is_some_and(|state| state != 'Z')
}

#[test]
#[ignore = "needs ps"]
fn interrupted_demo_stops_its_agents() {
    for (signal, status) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        let demo = Running::start();
        demo.signal(signal);
        assert_eq!(demo.expect_end().code(), Some(status));
    }
}

#[test]
#[ignore = "needs ps"]
fn killed_demo_leaves_no_agent() {
    let demo = Running::start();
    demo.signal(Signal::KILL);
    assert_eq!(demo.expect_end().code(), None);
}

#[test]
#[ignore = "needs ps"]
fn demo_fails_if_agent_ends_unexpectedly() {
    let demo = Running::start();
    let victim = Pid::from_raw(demo.agents[0].cast_signed()).expect("a process");
    kill_process(victim, Signal::KILL).expect("send the signal");
    assert_eq!(demo.expect_end().code(), Some(1));
}

//! Ctrl-C makes each command print its partial results and exit.

use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::fixtures::{SPLIT, ScenarioDir};
use crate::harness::wait::until_some;

#[test]
fn ctrl_c_prints_results_so_far() {
    let dir = ScenarioDir::with(SPLIT);
    let mut command = dir.command(&["run", "split", "--seeds", "1..1000000"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("spawn");
    // Wait for 2 s of CPU time, which is enough for some runs to finish.
    let has_worked = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).ok()?;
        let ticks: u64 = stat.split_whitespace().nth(13)?.parse().ok()?;
        (ticks > 200).then_some(())
    };
    until_some("some runs have ended", has_worked);
    let pid = Pid::from_raw(child.id().cast_signed()).expect("a process");
    kill_process(pid, Signal::INT).expect("send the signal");
    let status =
        until_some("the simulator has ended", || child.try_wait().expect("wait for the child"));
    assert_eq!(status.code(), Some(130));
    let table =
        std::io::read_to_string(child.stdout.take().expect("piped")).expect("read the output");
    assert!(table.contains("split") && table.contains("RUNS"), "{table}");
    let output =
        std::io::read_to_string(child.stderr.take().expect("piped")).expect("read the output");
    assert!(output.contains("interrupted"), "{output}");
}

/// Starts a command and sends SIGINT once it has installed a handler. Returns the exit code and
/// stderr.
fn interrupted(mut command: Command) -> (Option<i32>, String) {
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("spawn");
    let pid = Pid::from_raw(child.id().cast_signed()).expect("a process");
    let caught = || {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?.trim();
        let mask = u64::from_str_radix(mask, 16).ok()?;
        (mask & (1 << (Signal::INT.as_raw() - 1)) != 0).then_some(())
    };
    until_some("the simulator handles SIGINT", caught);
    kill_process(pid, Signal::INT).expect("send the signal");
    let status =
        until_some("the simulator has ended", || child.try_wait().expect("wait for the child"));
    let err =
        std::io::read_to_string(child.stderr.take().expect("piped")).expect("read the output");
    (status.code(), err)
}

#[test]
fn ctrl_c_interrupts_every_command() {
    let long = SPLIT.replace("for = \"20s\"", "for = \"700h\"");
    let dir = ScenarioDir::with(&long);
    let page = dir.file("r.html");
    let page = page.to_str().expect("valid UTF-8");
    let (status, err) = interrupted(dir.command(&["replay", "split", "--seed", "1"]));
    assert!(status == Some(130) && err.contains("interrupted"), "{status:?} {err}");
    let (status, err) = interrupted(dir.command(&["run", "split", "--report", page]));
    assert!(status == Some(130) && err.contains("no report was written"), "{status:?} {err}");
    // Ctrl-C also interrupts a slow run with 1,000 nodes.
    let short = ScenarioDir::with(SPLIT);
    let long = ["run", "split", "--set", "nodes.count=1000"];
    let (status, err) = interrupted(short.command(&long));
    assert!(status == Some(130) && err.contains("interrupted"), "{status:?} {err}");
    let (status, err) = interrupted(short.command(&["swarm"]));
    assert!(status == Some(130) && err.contains("interrupted"), "{status:?} {err}");
}

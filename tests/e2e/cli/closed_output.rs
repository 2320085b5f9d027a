//! How commands exit when their output is closed or full, or when the agent they follow stops.

use std::io::{BufRead as _, BufReader, PipeReader, PipeWriter, Read as _, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::io::ioctl_fionbio;
use rustix::process::Signal;

use crate::harness::cli::CHISME;
use crate::harness::run::clean;
use crate::harness::wait::until_some;
use crate::harness::{Agent, Loopback, Program, Spec, temp_dir, until};

fn command(runtime_dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(CHISME);
    clean(&mut command).env("CHISME_RUNTIME_DIR", runtime_dir).args(arguments);
    command.stdin(Stdio::null());
    command
}

/// Returns the write end of a pipe with a closed read end.
fn broken_pipe() -> PipeWriter {
    std::io::pipe().expect("a pipe").1
}

/// Returns a pipe on which the next write blocks.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    ioctl_fionbio(&writer, true).expect("make the pipe non-blocking");
    while writer.write(b"\n").is_ok() {}
    ioctl_fionbio(&writer, false).expect("make the pipe blocking");
    (reader, writer)
}

#[track_caller]
fn end(mut child: Child) -> Option<i32> {
    until_some("the command has ended", || child.try_wait().expect("wait for the child")).code()
}

#[test]
fn closed_stderr_keeps_exit_status() {
    let dir = temp_dir();
    for (arguments, status) in [(&["nodes"][..], 1), (&["instances", "no name"], 2)] {
        let child = command(dir.path(), arguments).stderr(broken_pipe()).spawn().expect("spawn");
        assert_eq!(end(child), Some(status), "{arguments:?}");
    }
}

/// Without an agent, the command has a warning to print.
#[test]
fn run_waits_a_second_for_its_last_messages_and_then_exits() {
    let dir = temp_dir();
    let (_reader, stderr) = full_pipe();
    let script = "echo started; exec sleep 600";
    let mut run = command(dir.path(), &["run", "--service", "web:8080", "--", "sh", "-c", script]);
    let mut run = Program::start_with_stderr(&mut run, stderr.into());
    run.expect("started");

    let stopping = Instant::now();
    run.signal(Signal::TERM);
    assert_eq!(run.expect_end(), Some(128 + Signal::TERM.as_raw()));
    assert!(stopping.elapsed() >= Duration::from_secs(1), "it has not waited for the reader");
}

/// The comma in the tag makes the command print a note before it starts the program.
#[test]
fn full_stderr_does_not_delay_the_program() {
    let dir = temp_dir();
    let (_reader, stderr) = full_pipe();
    let arguments = ["run", "--service", "web:8080", "--tag", "a,b", "--", "echo", "started"];
    Program::start_with_stderr(&mut command(dir.path(), &arguments), stderr.into())
        .expect("started");
}

#[test]
fn leader_whose_program_cannot_start_gives_up_its_job_although_stderr_is_full() {
    let loopback = Loopback::new();
    let agent = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let (_reader, stderr) = full_pipe();
    let arguments = ["run", "--leader", "job", "--allow-split-brain", "--", "/nonexistent"];
    let mut run = Program::start_with_stderr(&mut command(agent.dir(), &arguments), stderr.into());
    assert_eq!(run.expect_end(), Some(1));
}

/// The loopback address makes the command print a note before it holds the service.
#[test]
fn full_stderr_does_not_stop_a_held_service_from_being_renewed() {
    let loopback = Loopback::new();
    let agent = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let (_reader, stderr) = full_pipe();
    let register = ["services", "register", "web", "--port=8080", "--address=127.0.0.1", "--hold"];
    let _holder = Program::start_with_stderr(&mut command(agent.dir(), &register), stderr.into());
    until("the service is registered", || lists_web(&agent));
    assert!(agent.run(&["services", "deregister", "web"]).succeeded());
    until("the command has registered the service again", || lists_web(&agent));
}

fn lists_web(agent: &Agent) -> bool {
    agent.run(&["services"]).stdout.contains("web")
}

#[test]
fn follower_ends_when_reader_closes_pipe() {
    let dir = temp_dir();
    let loopback = Loopback::new();
    let agent = Spec::named("n1").no_seeds().bind(&loopback.at(1)).runtime_dir(dir.path());
    let _agent = agent.start_ready();
    for arguments in [&["events"][..], &["instances", "billing", "--watch"]] {
        let mut follower = command(dir.path(), arguments);
        let mut follower = follower.stdout(Stdio::piped()).spawn().expect("spawn");
        let mut stdout = BufReader::new(follower.stdout.take().expect("piped"));
        stdout.read_line(&mut String::new()).expect("a first line");
        drop(stdout);
        // There are no further events, so the command must notice the closed pipe without writing
        // to it.
        assert_eq!(end(follower), Some(0), "{arguments:?}");
    }
}

#[test]
fn follower_ends_when_agent_stops() {
    let dir = temp_dir();
    let loopback = Loopback::new();
    let agent = Spec::named("n1").no_seeds().bind(&loopback.at(1)).runtime_dir(dir.path());
    let mut agent = agent.start_ready();
    let follow = |arguments: &[&str]| {
        let mut follower = command(dir.path(), arguments);
        let follower = follower.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut follower = follower.spawn().expect("spawn");
        let mut stdout = BufReader::new(follower.stdout.take().expect("piped"));
        stdout.read_line(&mut String::new()).expect("a first line");
        (follower, stdout)
    };
    let followers = [follow(&["events"]), follow(&["instances", "billing", "--watch"])];
    agent.leave();
    for (mut follower, _stdout) in followers {
        let mut stderr = follower.stderr.take().expect("piped");
        assert_eq!(end(follower), Some(1));
        let mut text = String::new();
        stderr.read_to_string(&mut text).expect("read the output");
        assert_eq!(text, "error: the agent has stopped\n");
    }
}

#[test]
fn demo_ends_quietly_if_stdout_closes() {
    let dir = temp_dir();
    let mut demo = command(dir.path(), &["demo"]);
    demo.env("TMPDIR", dir.path()).stdout(broken_pipe()).stderr(Stdio::piped());
    let mut demo = demo.spawn().expect("spawn");
    let mut stderr = demo.stderr.take().expect("piped");
    assert_eq!(end(demo), Some(1), "it has not shown everything");
    let mut text = String::new();
    stderr.read_to_string(&mut text).expect("read the output");
    assert_eq!(text, "");
}

/// Only Linux has `/dev/full`.
#[cfg(target_os = "linux")]
mod linux {
    use std::process::Stdio;

    use super::command;
    use crate::harness::{Run, temp_dir};

    #[test]
    fn failed_write_to_stdout_is_an_error() {
        let dir = temp_dir();
        let full = std::fs::File::options().write(true).open("/dev/full").expect("Linux has it");
        let mut shell = command(dir.path(), &["completions", "bash"]);
        let child = shell.stdout(full).stderr(Stdio::piped()).spawn().expect("spawn");
        let ended = child.wait_with_output().expect("wait for the child");
        assert_eq!(ended.status.code(), Some(1));
        assert!(
            String::from_utf8_lossy(&ended.stderr).contains("cannot write to stdout"),
            "{ended:?}"
        );
        assert!(Run::of(&mut command(dir.path(), &["completions", "bash"])).succeeded());
    }
}

//! Tests stopping an agent with Ctrl-C, a terminal hangup or a closed stdin.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::cli::{CHISME, chisme_json};
use crate::harness::terminal::Terminal;
use crate::harness::{Loopback, Spec, until};

/// Sends SIGINT to an agent twice and returns its exit status. The second signal is sent `pause`
/// after the agent starts to leave. Returns `None` if the machine was so slow that the agent may
/// have left before the second signal.
fn interrupt_twice(loopback: &Loopback, pause: Duration) -> Option<i32> {
    let mut one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
    one.expect_view(&[&two.name]);
    // Freeze the peer to slow down the leave. n1 then waits a full second for the peer's
    // acknowledgement.
    two.freeze();
    let first_signal = Instant::now();
    one.signal(Signal::INT);
    one.expect_log(&["leaving the cluster"]);
    std::thread::sleep(pause);
    one.signal(Signal::INT);
    if first_signal.elapsed() >= Duration::from_secs(1) {
        return None;
    }
    one.expect_end()
}

/// The test retries, because on a busy machine the second signal may arrive after the agent has
/// left.
#[test]
fn second_ctrl_c_exits_immediately() {
    let loopback = Loopback::new();
    until("a second Ctrl-C ends an agent", || {
        interrupt_twice(&loopback, Duration::from_millis(200)) == Some(130)
    });
}

/// The `timeout` command signals the process and then its group, so the agent gets two signals. The
/// test retries, because a busy machine may space them too far apart.
#[test]
fn signals_in_quick_succession_count_as_one() {
    let loopback = Loopback::new();
    until("an agent leaves gracefully", || interrupt_twice(&loopback, Duration::ZERO) == Some(0));
}

#[test]
#[ignore = "needs python3"]
fn agent_leaves_when_its_terminal_closes() {
    let loopback = Loopback::new();
    let n1 = Spec::named("n1").bind(&loopback.at(1)).no_seeds().start_ready();
    let command = format!(
        "exec {CHISME} agent --name n2@chisme.test --bind {} --connect {} \
         --cookie 'a cookie that only the tests know'",
        loopback.at(2),
        loopback.at(1)
    );
    let terminal = Terminal::run(&command, &n1);
    n1.expect("up", "n2@chisme.test");
    drop(terminal);
    n1.expect("left", "n2@chisme.test");
}

/// A Python script that execs its arguments under a SIGALRM time limit, so that a failed test does
/// not leak the process. macOS has no `timeout` command.
const WITH_TIME_LIMIT: &str =
    "import os, signal, sys; signal.alarm(120); os.execv(sys.argv[1], sys.argv[1:])";

#[test]
#[ignore = "needs python3"]
fn background_agent_outlives_its_shell_and_reloads() {
    let n1 = Spec::named("n1").bind("127.0.0.1:0").no_seeds().start_ready();
    let log = n1.dir().join("log");
    // `set -m` puts the agent in a background process group, so it gets no SIGHUP when the shell
    // exits.
    let command = format!(
        "set -m; python3 -c '{WITH_TIME_LIMIT}' {CHISME} agent --name n2@chisme.test \
         --bind 127.0.0.1:0 --connect none --cookie secret 2>{} & read line",
        log.display()
    );
    let has_logged = |text| std::fs::read_to_string(&log).is_ok_and(|log| log.contains(text));
    let mut terminal = Terminal::run(&command, &n1);
    until("the agent has started", || has_logged("is listening on"));
    terminal.press(b"\n");
    until("the agent notices the exit of the shell", || has_logged("the terminal has closed"));
    let status = chisme_json(n1.dir(), &["status", "--json", "--node", "n2"]);
    let pid = Pid::from_raw(status["pid"].to_string().parse().expect("a number"));
    kill_process(pid.expect("not zero"), Signal::HUP).expect("send the signal");
    until("the agent has reloaded", || has_logged("reload: no changes"));
    n1.run(&["leave", "--node", "n2"]).expect_success();
}

#[test]
fn agent_leaves_on_stdin_close_only_if_configured() {
    let loopback = Loopback::new();
    // The harness gives each agent an empty stdin, so both agents see EOF immediately.
    let mut stays = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let spec = Spec::named("n2").no_seeds().bind(&loopback.at(2));
    let ended = spec.args(&["--exit-on-stdin-close", "true"]).run();
    assert_eq!(ended.status, Some(0), "{ended}");
    assert!(ended.stderr.contains("leaving the cluster: standard input was closed"), "{ended}");
    assert!(stays.is_running());
}

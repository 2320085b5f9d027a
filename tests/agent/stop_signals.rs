//! The signals that stop an agent: Ctrl-C, and the hangup of its terminal.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::cli::{CHISME, chisme_json};
use crate::harness::terminal::Terminal;
use crate::harness::{Loopback, Spec, until};

/// Sends SIGINT to an agent, and again `pause` after it has begun to leave. Returns its exit status.
fn interrupt_twice(loopback: &Loopback, pause: Duration) -> Option<i32> {
    let mut one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
    one.expect_view(&[&two.name]);
    // A node that leaves waits a second for the answer of this one.
    two.freeze();
    one.signal(Signal::INT);
    one.expect_log(&["leaving the cluster"]);
    std::thread::sleep(pause);
    one.signal(Signal::INT);
    one.expect_end()
}

/// On a busy machine the second signal may come after the agent has left. Then the test tries again.
#[test]
fn second_ctrl_c_ends_agent_at_once() {
    let loopback = Loopback::new();
    until("a second Ctrl-C ends an agent", || {
        interrupt_twice(&loopback, Duration::from_millis(200)) == Some(130)
    });
}

/// `timeout` signals the process, and then its group. On a busy machine the signals may be too far apart. Then the test tries
/// again.
#[test]
fn signals_in_quick_succession_count_as_one() {
    let loopback = Loopback::new();
    until("an agent leaves gracefully", || interrupt_twice(&loopback, Duration::ZERO) == Some(0));
}

#[test]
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

/// Becomes the program in its arguments, which SIGALRM ends if a failed test leaves it behind. macOS has no `timeout`.
const WITH_TIME_LIMIT: &str =
    "import os, signal, sys; signal.alarm(120); os.execv(sys.argv[1], sys.argv[1:])";

#[test]
fn background_agent_outlives_its_shell_and_reloads() {
    let n1 = Spec::named("n1").bind("127.0.0.1:0").no_seeds().start_ready();
    let log = n1.dir().join("log");
    // With job control, the agent is not in the foreground, so it gets no SIGHUP when the shell exits.
    let command = format!(
        "set -m; python3 -c '{WITH_TIME_LIMIT}' {CHISME} agent --name n2@chisme.test \
         --bind 127.0.0.1:0 --connect none --cookie secret 2>{} & read line",
        log.display()
    );
    let has_logged = |text| std::fs::read_to_string(&log).is_ok_and(|log| log.contains(text));
    let mut terminal = Terminal::run(&command, &n1);
    until("it has started", || has_logged("is listening on"));
    terminal.press(b"\n");
    until("it notices the exit of the shell", || has_logged("the terminal has closed"));
    let status = chisme_json(n1.dir(), &["status", "--json", "--node", "n2"]);
    let pid = Pid::from_raw(status["pid"].to_string().parse().expect("a number"));
    kill_process(pid.expect("not zero"), Signal::HUP).expect("it runs");
    until("it has reloaded", || has_logged("SIGHUP: no changes"));
    n1.run(&["leave", "--node", "n2"]).expect_success();
}

#[test]
fn agent_leaves_when_its_stdin_closes_if_it_is_told_to() {
    let loopback = Loopback::new();
    // The harness gives each agent an empty standard input.
    let mut stays = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let spec = Spec::named("n2").no_seeds().bind(&loopback.at(2));
    let ended = spec.args(&["--exit-on-stdin-close", "true"]).run();
    assert_eq!(ended.status, Some(0), "{ended}");
    assert!(ended.stderr.contains("leaving the cluster: standard input was closed"), "{ended}");
    assert!(stays.is_running());
}

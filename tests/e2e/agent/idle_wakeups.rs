//! An idle agent wakes for datagrams and probes only, and still notices changes on its host.
//!
//! The tests count events rather than CPU time. System load can cause extra wake-ups, so each
//! measurement is retried until it passes. An agent that polls would fail every attempt.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use rustix::process::Pid;

use crate::harness::cli::chisme_json;
use crate::harness::{Agent, Loopback, Net, Spec, chisme, secs, temp_dir, until};

/// The duration of one measurement, which spans several probe periods.
const OBSERVATION: Duration = secs(6);

/// The time limit for noticing a change in the runtime directory. It is shorter than the agent's
/// fallback poll interval.
const WITHOUT_POLL: Duration = secs(30);

/// Waits for `condition`. Fails if the wait is so long that the agent may have noticed the change
/// through its fallback poll rather than a notification.
#[track_caller]
fn before_next_poll(what: &str, condition: impl FnMut() -> bool) {
    let started = Instant::now();
    until(what, condition);
    assert!(started.elapsed() < WITHOUT_POLL, "only a poll has found that {what}");
}

/// The `/proc/PID/status` field that counts how often a thread has gone to sleep.
const SLEEPS: &str = "voluntary_ctxt_switches:";

/// Returns the number of times each thread has gone to sleep, keyed by thread id.
fn sleeps(agent: &Agent) -> BTreeMap<String, u64> {
    let mut sleeps = BTreeMap::new();
    let tasks = fs::read_dir(format!("/proc/{}/task", agent.pid().as_raw_nonzero()));
    for task in tasks.expect("the agent is running").flatten() {
        let status = fs::read_to_string(task.path().join("status")).unwrap_or_default();
        if let Some(count) = field(&status, SLEEPS) {
            sleeps.insert(task.file_name().to_string_lossy().into_owned(), count);
        }
    }
    sleeps
}

/// Returns the number of `read` system calls that the agent has made. This requires root because
/// the agent's process is not dumpable.
fn reads(agent: &Agent) -> u64 {
    let io = fs::read_to_string(format!("/proc/{}/io", agent.pid().as_raw_nonzero()));
    field(&io.expect("root may read it"), "syscr:").expect("a counter")
}

fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.trim().parse().ok()
}

/// Watches an agent for `OBSERVATION` and returns the wake-up count of each thread that woke.
fn observe(agent: &Agent) -> Vec<u64> {
    let before = sleeps(agent);
    std::thread::sleep(OBSERVATION);
    let mut wake_ups = Vec::new();
    for (thread, count) in sleeps(agent) {
        wake_ups.push(count - before.get(&thread).unwrap_or(&0));
    }
    wake_ups.retain(|count| *count > 0);
    wake_ups
}

/// Returns whether the process's main thread stays asleep for `OBSERVATION`. The node runs on a
/// separate thread.
pub(crate) fn main_thread_sleeps(process: Pid) -> bool {
    let path = format!("/proc/{}/status", process.as_raw_nonzero());
    let before = field(&fs::read_to_string(&path).expect("read the file"), SLEEPS);
    std::thread::sleep(OBSERVATION);
    before == field(&fs::read_to_string(&path).expect("read the file"), SLEEPS)
}

/// Returns the number of protocol events so far that justify a wake-up.
fn protocol_events(agent: &Agent) -> u64 {
    let status = chisme_json(agent.dir(), &["status", "--json", "--node", &agent.name]);
    let names = ["datagrams_received", "probes_sent", "probes_repeated", "sync_rounds"];
    names.iter().map(|name| status["counters"][name].as_u64().expect("a counter")).sum()
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn idle_agent_wakes_only_for_datagrams_and_probes() {
    let (loopback, dir) = (Loopback::new(), temp_dir());
    let agents = [1, 2].map(|host| {
        let spec = Spec::named(&format!("n{host}")).bind(&loopback.at(host));
        let spec = spec.args(&["--http", "127.0.0.1:0", "--dns", "127.0.0.1:0"]);
        let spec = spec.runtime_dir(dir.path());
        if host == 1 { spec.no_seeds() } else { spec.seeds(&[&loopback.at(1)]) }.start_ready()
    });
    let agent = &agents[0];
    agent.expect_view(&["n2@chisme.test"]);
    until("only the node's thread wakes, and only for the protocol", || {
        let before = protocol_events(agent);
        // Let the agent finish closing the status command's connection before measuring.
        std::thread::sleep(Duration::from_millis(100));
        let wake_ups = observe(agent);
        let events = protocol_events(agent) - before;
        println!("{wake_ups:?} wake-ups for {events} datagrams and probes");
        matches!(wake_ups[..], [node] if node <= events)
    });
}

#[test]
#[ignore = "needs root, ip, nft and bash"]
fn idle_agent_polls_neither_files_nor_addresses() {
    // Use a separate network namespace, because containers starting and stopping on the real host
    // would legitimately wake the agents.
    let net = Net::build(1);
    let host = net.host(1);
    // Both configurations make the agent watch for address changes. Neither has seeds, so the
    // agents send nothing.
    let guessing = Spec::named("n1").on(host).no_seeds().bind("0.0.0.0:4747").start_ready();
    let following = Spec::named("n2").on(host).no_seeds().bind("127.0.0.1:0");
    let following = following.args(&["--advertise", "127.0.0.0/8"]).start_ready();
    until("the agents read nothing, and n2 sleeps", || {
        let before = [reads(&guessing), reads(&following)];
        // Wake n1 with a datagram, because a node checks its addresses only when it is already
        // awake.
        let sent = host.command("bash").args(["-c", "echo >/dev/udp/127.0.0.1/4747"]).status();
        assert!(sent.expect("bash starts").success());
        let has_slept = main_thread_sleeps(following.pid());
        let after = [reads(&guessing), reads(&following)];
        println!("slept: {has_slept}; reads: {before:?}, then {after:?}");
        has_slept && before == after
    });
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn idle_agent_detects_runtime_directory_changes() {
    let (loopback, dir) = (Loopback::with_own_addresses(), temp_dir());
    let run = dir.path().join("run");
    let first = Spec::named("n1").no_seeds().bind(&loopback.at(1)).runtime_dir(&run).start_ready();
    until("the agent sleeps", || main_thread_sleeps(first.pid()));
    fs::rename(&run, dir.path().join("gone")).expect("rename the file");
    before_next_poll("it has a new socket", || chisme(&run, &["status"]).succeeded());

    // Check that n1 also watches the recreated directory by starting a sibling agent in it. n3 can
    // reach the sibling only if n1 has noticed it and reports its port.
    until("the agent sleeps again", || main_thread_sleeps(first.pid()));
    let name = format!("n2@{}", loopback.ip(1));
    let sibling =
        Spec::plain(&name).args(&["--name", &name]).cookie("a cookie that only the tests know");
    let sibling = sibling.no_seeds().bind(&format!("{}:0", loopback.ip(1)));
    let _sibling = sibling.runtime_dir(&run).start_ready();
    let caller = Spec::named("n3").no_seeds().bind(&loopback.at(3)).start_ready();
    let peer = format!("n2@{}", loopback.at(1));
    before_next_poll("the caller finds the sibling", || {
        caller.run(&["connect", &peer]).succeeded()
    });
}

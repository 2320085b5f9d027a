//! `chisme run` registers a service while a program runs, and drains the service before the program
//! stops.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::fixtures::{AgentFixture, web};
use crate::harness::cli::{CHISME, start};
use crate::harness::http::{Api, agent};
use crate::harness::system::find_program;
use crate::harness::terminal::Terminal;
use crate::harness::{Agent, Loopback, Program, Spec, chisme, holds_for, secs, until};

fn answers(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).is_ok()
}

#[test]
#[ignore = "needs python3"]
fn upgrade_on_a_shared_port_keeps_the_service_registered() {
    find_program(&["python3"]);
    let fixture = AgentFixture::new();
    let _agent = fixture.start(&[]);
    let server = "import socket; s = socket.socket(); \
                  s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1); \
                  s.bind(('127.0.0.1', 19063)); s.listen()\nwhile 1: s.accept()[0].close()";
    let version = |version: &str| {
        let run = ["run", "--service", "web:19063", "--version", version];
        let check = ["--check", "tcp://127.0.0.1:19063", "--rise", "3", "--"];
        start(fixture.path(), &[&run[..], &check, &["python3", "-c", server]].concat())
    };
    let mut first = version("1");
    until("the first version runs", || fixture.has(&["web running 1"]));
    let mut second = version("2");
    until("others see the second version", || fixture.has(&["web running 2"]));
    // Version 1 renews its lease every 3 s. These renewals must not overwrite version 2.
    holds_for("nothing changes", secs(7), || fixture.has(&["web running 2"]));
    second.signal(Signal::TERM);
    second.expect_end();
    until("the first version is back", || fixture.has(&["web running 1"]));
    first.signal(Signal::TERM);
    first.expect_end();
    assert!(fixture.has(&[]));
}

#[test]
fn program_is_drained_right_after_its_predecessor_was_killed() {
    expect_drain_after_a_kill(|_| {});
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn program_is_drained_although_a_restarted_agent_has_restored_the_killed_lease() {
    expect_drain_after_a_kill(|agent| {
        agent.kill();
        *agent = agent.spec().start_ready();
        // A pause does not count against a lease, so the lease is younger than the agent's uptime.
        agent.freeze();
        holds_for("the agent is paused", secs(5), || agent.is_running());
        agent.thaw();
    });
}

fn expect_drain_after_a_kill(meanwhile: impl Fn(&mut Agent)) {
    let fixture = AgentFixture::new();
    let mut agent = fixture.start(&[]);
    let version = |version: &str| {
        let run = ["run", "--service", "web:80", "--version", version, "--drain", "1h"];
        let rest = ["--check", "exec:true", "--", "sleep", "600"];
        let program = start(fixture.path(), &[run.as_slice(), &rest].concat());
        until("the service runs", || fixture.has(&[&format!("web running {version}")]));
        program
    };
    version("1").signal(Signal::KILL);
    let restarted = version("2");
    meanwhile(&mut agent);
    restarted.signal(Signal::TERM);
    until("the service drains", || fixture.has(&["web draining 2"]));
}

/// A server that, on SIGTERM, prints whether its service is already draining.
const REPORTS_SIGNALS: &str = "
import signal, socket, sys, time
def report(*_):
    agent = socket.socket(socket.AF_UNIX)
    agent.connect(sys.argv[1])
    agent.sendall(b'GET /v1/services HTTP/1.0\\r\\nHost: localhost\\r\\n\\r\\n')
    print('SIGTERM', 'draining' in agent.makefile().read(), flush=True)
signal.signal(signal.SIGTERM, report)
server = socket.create_server(('127.0.0.1', 19064))
print('ready', flush=True)
while True: time.sleep(1)
";

/// Signals the whole process group, as terminals and the `timeout` command do. In contrast, systemd
/// with `KillMode=mixed` sends SIGTERM only to the main process.
#[test]
#[ignore = "needs python3"]
fn signal_to_whole_group_arrives_once_after_drain() {
    find_program(&["python3"]);
    let fixture = AgentFixture::new();
    let _agent = fixture.start(&[]);
    let Api::Unix(socket) = Api::of(fixture.path()) else { unreachable!("it is a path") };
    let socket = socket.to_str().expect("valid UTF-8");
    let run = ["run", "--service", "web:19064", "--", "python3", "-c", REPORTS_SIGNALS, socket];
    let mut command = Command::new(CHISME);
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let program = Program::start(command.env("CHISME_RUNTIME_DIR", fixture.path()).args(run));
    program.expect("ready");
    until("the service runs", || fixture.has(&["web running"]));
    kill_process_group(program.pid(), Signal::TERM).expect("send the signal");
    program.expect("SIGTERM True");
    holds_for("there is one signal", secs(2), || {
        program.lines().iter().filter(|line| line.starts_with("SIGTERM")).count() == 1
    });
    program.signal(Signal::KILL);
    until("the supervisor has killed it", || !answers(19064));
}

#[test]
#[ignore = "needs python3"]
fn program_started_by_a_shell_exits_with_chisme_run() {
    let fixture = AgentFixture::new();
    let _agent = fixture.start(&[]);
    for signal in [Signal::TERM, Signal::KILL] {
        let script = format!("{}; echo ended", web("19065").join(" "));
        let run = ["run", "--service", "web:19065", "--", "sh", "-c", &script];
        let mut program = start(fixture.path(), &run);
        until("the service runs", || fixture.has(&["web running"]));
        program.signal(signal);
        program.expect_end();
        if signal == Signal::TERM {
            assert!(!answers(19065), "the port is free at once");
        }
        until("the program has ended", || !answers(19065));
    }
}

/// A web server that closes its port on SIGTERM, and exits 2 s later.
const CLOSES_PORT: &str = "
import http.server, signal, threading, time
server = http.server.ThreadingHTTPServer(('127.0.0.1', 19066), http.server.SimpleHTTPRequestHandler)
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
print('ready', flush=True)
server.serve_forever(); server.socket.close(); time.sleep(2)
";

/// Mimics how Kubernetes terminates a `sidecar.yaml` pod: first the `preStop` hooks, then SIGTERM.
#[test]
#[ignore = "needs python3"]
fn pod_termination_drops_no_requests() {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/kubernetes/sidecar.yaml");
    let manifest = fs::read_to_string(manifest).expect("read the file");
    let deployment = manifest.split("\n---\n").last().expect("a document");
    let deployment: Value = serde_yaml_ng::from_str(deployment).expect("YAML");
    let pod = &deployment["spec"]["template"]["spec"];
    let hook = |container: &Value| container["lifecycle"]["preStop"].clone();
    let drain = hook(&pod["initContainers"][0])["exec"]["command"].clone();
    assert_eq!(drain, json!(["/chisme", "services", "drain", "billing", "--until-restart"]));
    let pause = hook(&pod["containers"][0])["sleep"]["seconds"].as_u64().expect("a time");
    assert!(pause >= 1, "a change may take a second to reach all members");

    let fixture = AgentFixture::new();
    let config = fixture.path().join("agent.toml");
    let text = "[[service]]\nname = 'billing'\nport = 19066\ncheck = { target = 'http://127.0.0.1:19066/' }\n";
    fs::write(&config, text).expect("write the file");
    let service = Program::start(Command::new("python3").args(["-c", CLOSES_PORT]));
    service.expect("ready");
    let _agent = fixture.start(&["--config", config.to_str().expect("valid UTF-8")]);
    let other = Spec::named("n2").bind(&fixture.loopback.at(2)).seeds(&[&fixture.loopback.at(1)]);
    let other = other.start_ready();
    let api = Api::of(other.dir());
    // Returns whether an instance is listed, and asserts that a listed instance accepts
    // connections.
    let call = || {
        let found = api.get("/v1/instances/billing").json().get(0).is_some();
        assert!(!found || answers(19066), "a request was refused");
        found
    };
    until("others call it", call);
    chisme(fixture.path(), &["services", "drain", "billing"]).expect_success();
    until("the others know that it drains", || {
        call();
        api.get("/v1/services").json()[0]["service"]["status"] == "draining"
    });
    kill_process(service.pid(), Signal::TERM).expect("send the signal");
    holds_for("no request is refused", secs(2), || !call());
}

#[test]
#[ignore = "needs python3"]
fn service_is_registered_while_a_command_runs() {
    find_program(&["python3"]);
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &[]);
    let status = || api.get("/v1/services").json()[0]["service"]["status"].clone();
    let start = |args: &[&str]| start(n1.dir(), args);
    let mut hold =
        start(&["--node", "n1", "services", "register", "job", "--port", "80", "--hold"]);
    until("the service is registered", || status() == "running");
    // Deregistration must still work once a second agent shares the runtime directory.
    let second =
        Spec::named("n2").bind(&loopback.at(2)).runtime_dir(n1.dir()).no_seeds().start_ready();
    hold.signal(Signal::TERM);
    assert_eq!(hold.expect_end(), Some(0));
    assert_eq!(status(), Value::Null);
    drop(second);

    // Without `--check`, the service counts as running as soon as its port is open.
    let slow = r#"trap 'while [ -e "$0" ]; do sleep 0.1; done; kill $!; exit 3' TERM
        python3 -m http.server --bind 127.0.0.1 19043 & wait"#;
    let open_request =
        tempfile::NamedTempFile::new_in("/tmp").expect("create a temp file").into_temp_path();
    let path = open_request.to_str().expect("valid UTF-8");
    let mut run = start(&["run", "--service", "web:19043", "--", "sh", "-c", slow, path]);
    until("the service runs", || status() == "running");
    run.signal(Signal::TERM);
    until("the service drains", || status() == "draining");
    open_request.close().expect("removed");
    assert_eq!(run.expect_end(), Some(3));
    assert_eq!(status(), Value::Null);
}

const PYTHON_SERVICE: &str = "
import http.server, signal, sys, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(503 if os.path.exists(sys.argv[2]) else 200)
        self.end_headers()
signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
print('serving', flush=True)
http.server.HTTPServer((sys.argv[1].split(':')[0], int(sys.argv[1].split(':')[1])), Handler).serve_forever()
";

#[test]
#[ignore = "needs python3"]
fn service_status_follows_the_program_health_check() {
    find_program(&["python3"]);
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &[]);
    let (n2, other) = agent(&loopback, 2, &[]);
    n1.expect("up", &n2.name);
    let broken =
        tempfile::NamedTempFile::new_in("/tmp").expect("create a temp file").into_temp_path();
    let server = loopback.service(1).to_string();
    let service = format!("billing:{}", loopback.service(1).port());
    let check = format!("http://{server}/");
    let options = ["run", "--service", &service, "--check", &check, "--interval", "500ms", "--"];
    let program = ["python3", "-c", PYTHON_SERVICE, &server, broken.to_str().expect("valid UTF-8")];
    let status = || {
        let services = other.get("/v1/services").json();
        services[0]["service"]["status"].as_str().unwrap_or("none").to_owned()
    };
    let mut program = start(n1.dir(), &[&options[..], &program].concat());
    program.expect("serving");
    until("the service fails at first", || status() == "starting");
    std::fs::remove_file(&broken).expect("remove the file");
    until("the service runs", || status() == "running");
    std::fs::write(&broken, "").expect("write the file");
    until("the check fails the service with a reason", || {
        let services = chisme(n2.dir(), &["services"]).expect_success();
        services.contains("failing") && services.contains("HTTP status 503")
    });
    std::fs::remove_file(&broken).expect("remove the file");
    until("the service runs again", || status() == "running");

    program.signal(Signal::TERM);
    assert_eq!(program.expect_end(), Some(7), "the status of the program");
    until("the service is gone from the other node", || status() == "none");
    assert_eq!(api.get("/v1/services").json(), json!([]));
}

const SURVIVOR: &str = "
import signal, time
words = iter(['first', 'second', 'third'])
signal.signal(signal.SIGINT, lambda *_: print(next(words), flush=True))
print('ready', flush=True)
while True:
    time.sleep(0.05)  # a signal just before signal.pause() would wait for the next one
";

/// The terminal delivers Ctrl-C to the program directly, so `chisme run` must not forward it again.
#[test]
#[ignore = "needs python3"]
fn program_gets_each_signal_once() {
    expect_each_signal_once(&[]);
}

/// Presses Ctrl-C, sends each signal in `interrupts`, and then sends SIGTERM.
fn expect_each_signal_once(interrupts: &[Signal]) {
    let loopback = Loopback::new();
    let n1 = Spec::named("n1").bind(&loopback.at(1)).no_seeds().start_ready();
    let api = Api::of(n1.dir());
    let status = || api.get("/v1/services").json()[0]["service"]["status"].clone();
    let script = NamedTempFile::new_in("/tmp").expect("create a temp file");
    std::fs::write(script.path(), SURVIVOR).expect("write the file");
    let run = format!("{CHISME} run --service job:80 --check exec:true --fall 100");
    let run = format!("echo 'pid'=$$.; exec {run} -- python3 {}", script.path().display());
    let mut terminal = Terminal::run(&run, &n1);
    let pid = terminal.expect("pid=");
    let pid = pid.split_once('.').and_then(|(pid, _)| Pid::from_raw(pid.parse().ok()?));
    let pid = pid.expect("a process id");
    terminal.expect("ready");
    until("the service runs", || status() == "running");

    terminal.press(b"\x03");
    terminal.expect("first");
    assert_eq!(status(), "running", "the program goes on");
    let mut words = ["second", "third"].into_iter();
    for signal in interrupts {
        // Wait until the previous signal is delivered, because the kernel coalesces identical
        // pending signals.
        until("`chisme run` has received the last signal", || !has_pending_signal(pid));
        kill_process(pid, *signal).expect("send the signal");
        terminal.expect(words.next().expect("a word for each"));
        assert_eq!(status(), "draining");
    }
    kill_process(pid, Signal::TERM).expect("send the signal");
    assert_eq!(terminal.expect_end(), Some(143));
    assert!(!terminal.expect("first").contains(words.next().expect("a word is left")));
}

/// Returns whether a process, or one of its descendants, has yet to handle a signal. Linux only.
fn has_pending_signal(process: Pid) -> bool {
    let status = fs::read_to_string(format!("/proc/{process}/status")).expect("read the file");
    let mask = status.lines().find_map(|line| line.strip_prefix("ShdPnd:")).expect("a mask");
    if u64::from_str_radix(mask.trim(), 16) != Ok(0) {
        return true;
    }
    let children = format!("/proc/{process}/task/{process}/children");
    let children = fs::read_to_string(children).expect("read the file");
    children.split_whitespace().map(parse_pid).any(has_pending_signal)
}

/// Returns a shell script that prints its parent's PID, and then runs a web server on `port`.
fn shell_with_server(port: u16) -> String {
    format!("echo supervisor=$PPID; {}; echo ended", web(&port.to_string()).join(" "))
}

fn parse_pid(text: &str) -> Pid {
    let digits = text.split(|c: char| !c.is_ascii_digit()).find(|part| !part.is_empty());
    digits.and_then(|digits| Pid::from_raw(digits.parse().ok()?)).expect("a process id")
}

#[test]
#[ignore = "needs python3"]
fn program_ends_when_its_supervisor_is_killed() {
    let loopback = Loopback::new();
    let (agent, _) = agent(&loopback, 1, &[]);
    let port = loopback.service(1).port();
    for role in [&["--service", "web:80"][..], &["--leader", "job", "--allow-split-brain"]] {
        let script = shell_with_server(port);
        let mut run = start(agent.dir(), &[&["run"], role, &["--", "sh", "-c", &script]].concat());
        let supervisor = parse_pid(&run.expect("supervisor="));
        until("the server runs", || answers(port));
        kill_process(supervisor, Signal::KILL).expect("send the signal");
        assert_eq!(run.expect_end(), Some(137));
        assert!(!answers(port), "the server has outlived `chisme run`");
    }
}

/// On a terminal, the program shares its process group with `chisme run`.
#[test]
#[ignore = "needs python3"]
fn program_on_a_terminal_ends_when_chisme_run_is_killed() {
    let loopback = Loopback::new();
    let (agent, _) = agent(&loopback, 1, &[]);
    let port = loopback.service(1).port();
    // Ignore SIGHUP, or the closing terminal would kill the server and the test would prove
    // nothing.
    let script = format!("trap \"\" HUP; {}", shell_with_server(port));
    let run = format!("echo 'pid'=$$.; exec {CHISME} run --service web:80 -- sh -c '{script}'");
    let terminal = Terminal::run(&run, &agent);
    let run = parse_pid(&terminal.expect("pid="));
    until("the server runs", || answers(port));
    kill_process(run, Signal::KILL).expect("send the signal");
    until("the server has ended", || !answers(port));
}

/// A container's entry point may start the agent in the background and then exec `chisme run`,
/// which inherits the agent as a child and must not kill it.
#[test]
#[ignore = "needs python3"]
fn earlier_child_of_chisme_run_keeps_running() {
    let loopback = Loopback::new();
    let (agent, _) = agent(&loopback, 1, &[]);
    let port = loopback.service(1).port();
    let server = web(&port.to_string()).join(" ");
    let run = format!("{CHISME} run --leader job --allow-split-brain -- true");
    let script = format!("{server} & echo server=$!; exec {run}");
    let mut shell = Command::new("sh");
    let mut run =
        Program::start(shell.env("CHISME_RUNTIME_DIR", agent.dir()).args(["-c", &script]));
    let server = parse_pid(&run.expect("server="));
    assert_eq!(run.expect_end(), Some(0));
    until("the server answers", || answers(port));
    kill_process(server, Signal::KILL).expect("send the signal");
}

/// Linux only: elsewhere, `chisme run` can neither find a process that has left the process group
/// nor distinguish `kill -INT` from Ctrl-C.
#[cfg(target_os = "linux")]
mod linux {
    use crate::discovery::fixtures::AgentFixture;
    use crate::harness::cli::start;

    #[test]
    #[ignore = "needs python3"]
    fn sigint_from_another_process_is_forwarded_once() {
        super::expect_each_signal_once(&[super::Signal::INT]);
    }

    #[test]
    #[ignore = "needs setsid"]
    fn program_that_goes_to_the_background_is_reported() {
        crate::harness::system::find_program(&["setsid"]);
        let fixture = AgentFixture::new();
        let _agent = fixture.start(&[]);
        // The daemon exits when the test's directory is removed, so it cannot outlive the test.
        let daemon = r#"setsid sh -c 'while [ -e "$0" ]; do sleep 0.1; done' "$0" & exit 5"#;
        let dir = fixture.path().to_str().expect("valid UTF-8");
        let run = ["run", "--service", "web:80", "--", "sh", "-c", daemon, dir];
        let mut program = start(fixture.path(), &run);
        program.expect("the program has moved to the background");
        assert_eq!(program.expect_end(), Some(5));
    }
}

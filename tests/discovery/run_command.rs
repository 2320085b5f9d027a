//! Services while agents, users, programs and hosts do what they do every day: restart, log out, upgrade, and end.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use rustix::process::{Signal, kill_process, kill_process_group};
use serde_json::{Value, json};

use crate::harness::cli::{CHISME, chisme_json, start};
use crate::harness::http::Api;
use crate::harness::{Agent, Loopback, Program, Spec, chisme, secs, turn, until, whenever_until};

/// An agent in a runtime directory that outlives it.
struct Place {
    loopback: Loopback,
    dir: tempfile::TempDir,
}

impl Place {
    fn new() -> Self {
        Self { loopback: Loopback::new(), dir: tempfile::tempdir().expect("made") }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    fn start(&self, more: &[&str]) -> Agent {
        let spec = Spec::named("n1").bind(&self.loopback.at(1)).no_seeds();
        spec.runtime_dir(self.path()).args(more).start_ready()
    }

    /// Returns the names of the agent's services with their states and versions.
    fn services(&self) -> Vec<String> {
        let rows = chisme_json(self.path(), &["services", "--json"]);
        let rows = rows.as_array().expect("a list").iter();
        let text = |value: &Value| value.as_str().expect("text").to_owned();
        let line = |row: &Value| {
            let service = &row["service"];
            [&service["name"], &service["status"], &service["version"]].map(text).join(" ")
        };
        rows.map(|row| line(row).trim_end().to_owned()).collect()
    }

    fn has(&self, services: &[&str]) -> bool {
        self.services() == services
    }
}

/// Returns the arguments of a web server in Python at a port of 127.0.0.1.
fn web(port: &str) -> [&str; 6] {
    ["python3", "-m", "http.server", "--bind", "127.0.0.1", port]
}

fn answers(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).is_ok()
}

#[test]
fn agent_restarts_with_all_its_services() {
    let place = Place::new();
    let config = place.path().join("agent.toml");
    let works = place.path().join("works");
    let text = format!(
        "[tags]\nzone = 'a'\n[[service]]\nname = 'file'\nport = 1\n\
         [[service]]\nname = 'checked'\nport = 2\n\
         check = {{ target = 'exec:test -e {}', rise = 9, fall = 100 }}\n",
        works.display()
    );
    fs::write(&config, text).expect("written");
    let config = ["--config", config.to_str().expect("text")];
    let mut agent = place.start(&config);
    let run = |arguments: &[&str]| chisme(place.path(), arguments).expect_success();
    run(&["tags", "set", "rack=b7"]);
    run(&["services", "register", "mail", "--port", "25", "--version", "2"]);
    run(&["services", "drain", "file"]);
    let serve = [&["run", "--service", "web:19061", "--"][..], &web("19061")].concat();
    let _program = start(place.path(), &serve);
    until("the web server runs", || {
        place.has(&["checked starting", "file draining", "mail running 2", "web running"])
    });
    run(&["services", "drain", "web"]);
    fs::write(works, "").expect("written");
    until("nine checks have succeeded", || {
        place.has(&["checked running", "file draining", "mail running 2", "web draining"])
    });
    for end in [Agent::leave, Agent::crash] {
        run(&["services", "drain", "checked", "--until-restart"]);
        until("others see it", || {
            place.has(&["checked draining", "file draining", "mail running 2", "web draining"])
        });
        end(&mut agent);
        agent = place.start(&config);
        let expected = ["checked running", "file draining", "mail running 2", "web draining"];
        assert_eq!(place.services(), expected);
        assert_eq!(run(&["tags", "list"]), "rack=b7\nzone=a\n");
    }
    run(&["services", "deregister", "mail"]);
    agent.leave();
    let _agent = place.start(&config);
    assert!(!place.services().concat().contains("mail"));
}

#[test]
fn drain_ends_when_the_service_is_registered_again() {
    let place = Place::new();
    let config = place.path().join("agent.toml");
    let write = |version: u8| {
        let check = "check = { target = 'exec:true', fall = 100 }";
        let text =
            format!("[[service]]\nname = 'web'\nport = 80\nversion = '{version}'\n{check}\n");
        fs::write(&config, text).expect("written");
    };
    write(1);
    let agent = place.start(&["--config", config.to_str().expect("text")]);
    until("it runs", || place.has(&["web running 1"]));
    let run = |arguments: &[&str]| chisme(place.path(), arguments).expect_success();
    run(&["services", "drain", "web"]);
    write(2);
    agent.signal(Signal::HUP);
    until("the file is read", || place.services()[0].ends_with('2'));
    assert_eq!(place.services(), ["web draining 2"]);
    // First a new version, and then the same offer again.
    for _ in 0..2 {
        let register = ["services", "register", "web", "--port", "80", "--version", "3"];
        run(&[&register[..], &["--check", "exec:true", "--fall", "100"]].concat());
        assert_eq!(place.services(), ["web running 3"]);
        run(&["services", "drain", "web"]);
        assert_eq!(place.services(), ["web draining 3"]);
    }
}

/// The system removes the runtime directory of a user who has logged out.
#[test]
fn agent_stays_in_reach_after_logout() {
    let place = Place::new();
    let agent = place.start(&[]);
    let serve = [&["run", "--service", "web:19062", "--"][..], &web("19062")].concat();
    let _program = start(place.path(), &serve);
    until("it runs", || place.has(&["web running"]));
    fs::remove_dir_all(place.path()).expect("it is there");
    agent.expect_log(&["the control socket was gone"]);
    // Longer than the lease of the service.
    whenever_until("the service is registered", secs(12), || place.has(&["web running"]));
}

#[test]
fn upgrade_at_one_port_keeps_an_instance() {
    let place = Place::new();
    let _agent = place.start(&[]);
    let server = "import socket; s = socket.socket(); \
                  s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1); \
                  s.bind(('127.0.0.1', 19063)); s.listen()\nwhile 1: s.accept()[0].close()";
    let version = |version: &str| {
        let run = ["run", "--service", "web:19063", "--version", version];
        let check = ["--check", "tcp://127.0.0.1:19063", "--rise", "3", "--"];
        start(place.path(), &[&run[..], &check, &["python3", "-c", server]].concat())
    };
    let mut first = version("1");
    until("the first version runs", || place.has(&["web running 1"]));
    let mut second = version("2");
    until("others see the second version", || place.has(&["web running 2"]));
    // The first one renews its lease every 3 s.
    whenever_until("nothing changes", secs(7), || place.has(&["web running 2"]));
    second.signal(Signal::TERM);
    second.expect_end();
    until("the first version is back", || place.has(&["web running 1"]));
    first.signal(Signal::TERM);
    first.expect_end();
    assert!(place.has(&[]));
}

/// Prints whether its service drains when it gets SIGTERM.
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

/// As `timeout` and the terminal do, and systemd with `KillMode=mixed` does not.
#[test]
fn signal_to_whole_group_arrives_once_after_drain() {
    let place = Place::new();
    let _agent = place.start(&[]);
    let Api::Unix(socket) = Api::of(place.path()) else { unreachable!("it is a path") };
    let socket = socket.to_str().expect("text");
    let run = ["run", "--service", "web:19064", "--", "python3", "-c", REPORTS_SIGNALS, socket];
    let mut command = Command::new(CHISME);
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let program = Program::start(command.env("CHISME_RUNTIME_DIR", place.path()).args(run));
    program.expect("ready");
    until("it runs", || place.has(&["web running"]));
    kill_process_group(program.pid(), Signal::TERM).expect("it runs");
    program.expect("SIGTERM True");
    whenever_until("there is one signal", secs(2), || {
        program.lines().iter().filter(|line| line.starts_with("SIGTERM")).count() == 1
    });
    program.signal(Signal::KILL);
    until("the guard has killed it", || !answers(19064));
}

#[test]
fn program_below_a_shell_ends_with_chisme_run() {
    let place = Place::new();
    let _agent = place.start(&[]);
    for signal in [Signal::TERM, Signal::KILL] {
        let script = format!("{}; echo ended", web("19065").join(" "));
        let run = ["run", "--service", "web:19065", "--", "sh", "-c", &script];
        let mut program = start(place.path(), &run);
        until("it runs", || place.has(&["web running"]));
        program.signal(signal);
        program.expect_end();
        if signal == Signal::TERM {
            assert!(!answers(19065), "the port is free at once");
        }
        until("the program has ended", || !answers(19065));
    }
}

#[test]
fn program_that_goes_to_the_background_is_reported() {
    let place = Place::new();
    let _agent = place.start(&[]);
    // The daemon ends when the test removes its directory.
    let daemon = r#"setsid sh -c 'while [ -e "$0" ]; do sleep 0.1; done' "$0" & exit 5"#;
    let dir = place.path().to_str().expect("text");
    let run = ["run", "--service", "web:80", "--", "sh", "-c", daemon, dir];
    let mut program = start(place.path(), &run);
    program.expect("the program has gone to the background");
    assert_eq!(program.expect_end(), Some(5));
}

/// SIGTERM closes the port, and open requests end later.
const CLOSES_PORT: &str = "
import http.server, signal, threading, time
server = http.server.ThreadingHTTPServer(('127.0.0.1', 19066), http.server.SimpleHTTPRequestHandler)
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
print('ready', flush=True)
server.serve_forever(); server.socket.close(); time.sleep(2)
";

/// Ends the service as Kubernetes ends a pod of `sidecar.yaml`: first all hooks at once, then SIGTERM.
#[test]
fn end_of_a_pod_refuses_no_request() {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/kubernetes/sidecar.yaml");
    let manifest = fs::read_to_string(manifest).expect("it is there");
    let deployment = manifest.split("\n---\n").last().expect("a document");
    let deployment: Value = serde_yaml_ng::from_str(deployment).expect("YAML");
    let pod = &deployment["spec"]["template"]["spec"];
    let hook = |container: &Value| container["lifecycle"]["preStop"].clone();
    let drain = hook(&pod["initContainers"][0])["exec"]["command"].clone();
    assert_eq!(drain, json!(["/chisme", "services", "drain", "billing", "--until-restart"]));
    let pause = hook(&pod["containers"][0])["sleep"]["seconds"].as_u64().expect("a time");
    assert!(
        pause >= 1,
        "`tests/bench/records.sh` allows a second for a change to reach all members"
    );

    let place = Place::new();
    let config = place.path().join("agent.toml");
    let text = "[[service]]\nname = 'billing'\nport = 19066\ncheck = { target = 'http://127.0.0.1:19066/' }\n";
    fs::write(&config, text).expect("written");
    let service = Program::start(Command::new("python3").args(["-c", CLOSES_PORT]));
    service.expect("ready");
    let _agent = place.start(&["--config", config.to_str().expect("text")]);
    let other = Spec::named("n2").bind(&place.loopback.at(2)).seeds(&[&place.loopback.at(1)]);
    let other = other.start_ready();
    let api = Api::of(other.dir());
    // Returns whether there was an instance. Each of them must answer.
    let call = || {
        let found = !api.get("/v1/instances/billing").json().as_array().expect("a list").is_empty();
        assert!(!found || answers(19066), "a request was refused");
        found
    };
    until("others call it", call);
    chisme(place.path(), &["services", "drain", "billing"]).expect_success();
    until("the others know that it drains", || {
        call();
        api.get("/v1/services").json()[0]["service"]["status"] == "draining"
    });
    kill_process(service.pid(), Signal::TERM).expect("it runs");
    whenever_until("no request is refused", secs(2), || !call());
}

/// Each change has its own copy of all services. The events must not keep these copies.
#[test]
fn many_registrations_take_little_memory() {
    turn::take();
    let place = Place::new();
    let agent = place.start(&[]);
    let api = Api::of(place.path());
    let private_kib = || {
        let status = fs::read_to_string(format!("/proc/{}/status", agent.pid().as_raw_pid()));
        let status = status.expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        let size = line.expect("Linux").trim().trim_end_matches(" kB");
        size.parse::<u64>().expect("a number")
    };
    let before = private_kib();
    for number in 0..600 {
        let path = format!("/v1/services/s{number}");
        assert_eq!(api.send("PUT", &path, "", r#"{"port": 80}"#).status, 200);
    }
    let more = private_kib() - before;
    assert!(more < 10_000, "{more} KiB");
}

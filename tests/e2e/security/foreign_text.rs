//! Text that is meant for one reader does not reach another, and foreign text does no harm.

use std::fs::{self, File, Permissions};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

use serde_json::json;

use crate::harness::http::{Api, agent};
use crate::harness::{Loopback, Spec, chisme, temp_dir, until, write_private};

#[test]
fn output_of_a_seed_command_reaches_only_the_log_and_the_unix_socket() {
    let loopback = Loopback::new();
    let seed = "exec:echo hunter$((1 + 1)) >&2; exit 3";
    let http = loopback.http(1).to_string();
    let spec = Spec::named("n1").bind(&loopback.at(1)).seeds(&[seed]);
    let agent = spec.args(&["--http", &http]).start_ready();
    let api = Api::Tcp(http);
    agent.expect_log(&["exit status: 3", "hunter2"]);
    until("the status has the line", || agent.status().to_string().contains("hunter2"));
    let public = api.get("/v1/status").body + &api.get("/ready").body;
    assert!(public.contains("exit status: 3") && !public.contains("hunter2"), "{public}");
}

#[test]
fn check_that_fails_after_a_good_status_drops_the_body() {
    let loopback = Loopback::new();
    let (agent, _) = agent(&loopback, 1, &[]);
    let listener = TcpListener::bind((loopback.ip(1), 0)).expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("a local address"));
    std::thread::spawn(move || {
        let mut stalled = Vec::new();
        for mut client in listener.incoming().flatten() {
            _ = client.read(&mut [0; 1024]);
            _ = client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\nhunter2");
            stalled.push(client);
        }
    });
    let api = Api::of(agent.dir());
    let check = json!({ "Name": "page", "HTTP": url, "Interval": "1h", "Timeout": "1s" });
    assert_eq!(api.send("PUT", "/v1/agent/check/register", "", &check.to_string()).status, 200);
    until("the check times out", || api.get("/v1/agent/checks").body.contains("no response"));
    assert!(!api.get("/v1/agent/checks").body.contains("hunter2"));
}

#[test]
fn wait_escapes_a_reason() {
    let loopback = Loopback::new();
    let (agent, _) = agent(&loopback, 1, &[]);
    agent.run(&["services", "register", "web", "--port", "80"]).expect_success();
    let path = "/v1/agent/service/maintenance/web?enable=true&reason=%1b%5b2J%0afine";
    assert_eq!(Api::of(agent.dir()).send("PUT", path, "", "").status, 200);
    until("a wait prints the reason", || {
        let run = agent.run(&["wait", "--service", "web", "--timeout", "500ms"]);
        assert!(!run.stderr.contains('\x1b') && run.stderr.lines().count() == 1, "{run}");
        run.stderr.contains(r"\u{1b}[2J\nfine")
    });
}

#[test]
fn json_escapes_c1_and_bidirectional_characters() {
    const NOTE: &str = "a\u{9b}2J\u{202e}\u{200f}\u{7f}\u{f1}";
    const ESCAPED: &str = "a\\u009b2J\\u202e\\u200f\\u007f\u{f1}";
    let loopback = Loopback::new();
    let (agent, _) = agent(&loopback, 1, &[]);
    agent.run(&["tags", "set", &format!("note={NOTE}")]).expect_success();
    assert!(agent.run(&["members", "--json"]).expect_success().contains(ESCAPED));
    let tags = agent.run(&["tags", "--json"]).expect_success();
    assert!(tags.contains(ESCAPED), "{tags}");
    assert_eq!(serde_json::from_str(&tags).ok(), Some(json!({ "note": NOTE })));
}

#[test]
fn lock_on_the_runtime_directory_does_not_stop_the_agent() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let lock = File::open(dir.path()).expect("open the directory");
    lock.lock().expect("lock the directory");
    Spec::named("n1").no_seeds().bind(&loopback.at(1)).runtime_dir(dir.path()).start_ready();
}

#[test]
fn script_check_cannot_talk_to_systemd() {
    let loopback = Loopback::new();
    let spec = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let agent = spec.env("NOTIFY_SOCKET", "/nonexistent").start_ready();
    let check = r#"exec:test -z "$NOTIFY_SOCKET""#;
    agent.run(&["services", "register", "web", "--port", "80", "--check", check]).expect_success();
    agent.run(&["wait", "--service", "web"]).expect_success();
}

#[test]
fn configuration_with_scripts_that_others_can_write_gets_a_warning() {
    let dir = temp_dir();
    let file = dir.path().join("web.json");
    let cookie = "5a".repeat(32);
    let config = dir.path().to_str().expect("valid UTF-8");
    let check = ["check", "--sname", "n1", "--cookie", &cookie, "--config", config];
    for (kind, mode, is_warned) in [
        (json!({ "args": ["true"], "interval": "1s" }), 0o666, true),
        (json!({ "args": ["true"], "interval": "1s" }), 0o644, false),
        (json!({ "ttl": "1s" }), 0o666, false),
    ] {
        write_private(&file, &json!({ "service": { "name": "web", "check": kind } }).to_string());
        fs::set_permissions(&file, Permissions::from_mode(mode)).expect("change the mode");
        let run = chisme(dir.path(), &check);
        assert!(run.succeeded(), "{run}");
        assert_eq!(run.stderr.contains("other users can write"), is_warned, "{run}");
    }
}

//! The status, the gauge and systemd's status line show the same problems, while they last.

use std::fs;
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;

use crate::harness::http::Api;
use crate::harness::wait::DEADLINE;
use crate::harness::{Agent, Loopback, Spec, temp_dir, until, write_private as write};

#[track_caller]
fn expect_problems(agent: &Agent, systemd: &UnixDatagram, parts: &[&str]) {
    let problems = agent.status()["problems"].to_string();
    assert!(parts.iter().all(|part| problems.contains(part)), "{problems}");
    assert!(!problems.contains("hunter2"), "{problems}");
    let metrics = Api::of(agent.dir()).get("/metrics").body;
    assert!(metrics.contains(&format!("\nchisme_problems {}\n", parts.len())), "{problems}");
    until(&format!("systemd shows {parts:?}"), || {
        let mut message = [0; 4096];
        let len = systemd.recv(&mut message).expect("the agent reports");
        let line = String::from_utf8_lossy(&message[..len]);
        parts.iter().all(|part| line.contains(part)) && line.contains("problem") != parts.is_empty()
    });
}

#[test]
fn failed_reload_and_pending_restart_are_problems() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let path = dir.path().to_str().expect("valid UTF-8");
    let socket = format!("{path}/notify");
    let systemd = UnixDatagram::bind(&socket).expect("bind the socket");
    systemd.set_read_timeout(Some(DEADLINE)).expect("set the timeout");
    let spec = Spec::named("n1").no_seeds().bind(&loopback.at(1)).env("NOTIFY_SOCKET", &socket);
    let agent = spec.args(&["--config", path]).start_ready();

    write(&dir.path().join("limits.toml"), "max_members = 7\n");
    for _ in 0..2 {
        assert!(agent.run(&["reload"]).expect_success().contains("`max_members` has changed"));
        expect_problems(&agent, &systemd, &["max_members"]);
    }

    let web = "[[service]]\nname = 'web'\nport = 80\n";
    write(&dir.path().join("web.toml"), &format!("{web}check = 'exec:mysql -phunter2'\n"));
    let failed = agent.run(&["reload"]);
    assert!(failed.status == Some(1) && failed.stderr.contains("web.toml, line 4"), "{failed}");
    expect_problems(&agent, &systemd, &["max_members", "web.toml, line 4"]);

    write(&dir.path().join("web.toml"), web);
    fs::remove_file(dir.path().join("limits.toml")).expect("remove the file");
    assert_eq!(agent.run(&["reload"]).expect_success(), "reloaded the configuration\n");
    expect_problems(&agent, &systemd, &[]);
    agent.run(&["instances", "web"]).expect_success();
    agent.run(&["services", "deregister", "web"]).expect_success();
    assert!(agent.run(&["reload"]).stderr.contains("web stays deregistered"));
}

#[test]
fn rotated_cookie_is_a_problem_until_it_is_saved() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let [config, file, next] = ["agent.toml", "cookie", "next"].map(|name| dir.path().join(name));
    let [old, new] = ["a1", "b2"].map(|digits| digits.repeat(32));
    write(&config, &format!("cookie = '{old}'\n"));
    write(&file, &old);
    write(&next, &new);
    let [saving, not_saving] =
        [(1, "--cookie-file", &file), (2, "--config", &config)].map(|(host, flag, path)| {
            let name = format!("n{host}@chisme.test");
            let spec = Spec::plain(&name).args(&[
                "--name",
                &name,
                flag,
                path.to_str().expect("valid UTF-8"),
            ]);
            spec.bind(&loopback.at(host)).seeds(&[&loopback.at(1)]).start_ready()
        });
    saving.run(&["wait", "--members", "2"]).expect_success();
    assert!(!has_unsaved_cookie(&not_saving));

    let rotate = ["keys", "rotate", "--cookie-file", next.to_str().expect("valid UTF-8")];
    saving.run(&rotate).expect_success();
    assert!(has_unsaved_cookie(&not_saving));
    until("the first agent has saved the cookie", || !has_unsaved_cookie(&saving));

    write(&config, &format!("cookie = '{new}'\n"));
    not_saving.run(&["reload"]).expect_success();
    assert!(!has_unsaved_cookie(&not_saving));
}

fn has_unsaved_cookie(agent: &Agent) -> bool {
    agent.status()["problems"].to_string().contains("cookie is not saved")
}

#[test]
#[ignore = "slow: waits for a failure to last"]
fn full_tcp_port_is_a_problem() {
    let loopback = Loopback::new();
    let agent = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let mut connections = Vec::new();
    until("the status names the limit", || {
        connections = (0..20).map(|_| TcpStream::connect(loopback.at(1))).collect();
        agent.status()["problems"].to_string().contains("connection limit and refuses 127.0.0.1")
    });
}

/// Linux only, because the tests change the limits of another process.
#[cfg(target_os = "linux")]
mod linux {
    use std::process::Command;

    use rustix::process::{Resource, Rlimit, getrlimit, prlimit};
    use serde_json::json;

    use crate::harness::cli::CHISME;
    use crate::harness::wait::until_some;
    use crate::harness::{Loopback, Program, Spec, temp_dir, until};

    #[test]
    #[ignore = "slow: waits for retries, and for a warning to end"]
    fn lack_of_descriptors_is_not_blamed_on_a_firewall() {
        let loopback = Loopback::new();
        let agent = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
        // The control server derives its connection limit from the open file limit when it starts,
        // which is just after the `ready` event. An answer shows that it has done so.
        agent.status();
        let none = Rlimit { current: Some(3), ..getrlimit(Resource::Nofile) };
        let usual = prlimit(Some(agent.pid()), Resource::Nofile, none).expect("set the limit");
        let _peer = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start();
        agent.expect_log(&["has run out of file descriptors: Too many open files"]);
        // After this time, the agent has failed to open three lifelines.
        std::thread::sleep(std::time::Duration::from_secs(10));

        prlimit(Some(agent.pid()), Resource::Nofile, usual).expect("set the limit");
        until("the problem has ended", || agent.status()["problems"] == json!([]));
        assert!(!agent.log().contains("is blocked"), "{}", agent.log());
    }

    #[test]
    #[ignore = "slow: starts an agent with each limit"]
    fn start_without_descriptors_names_the_cause() {
        let loopback = Loopback::new();
        let script = r#"ulimit -n $0 && exec "$@" 2>&1"#;
        for limit in 12.. {
            let dir = temp_dir();
            let mut command = Command::new("sh");
            command.args(["-c", script, &limit.to_string(), CHISME, "agent", "--name", "n@a.test"]);
            command.args(["--connect", "none", "--events", "json", "--bind", &loopback.at(1)]);
            command.env("CHISME_COOKIE", "c0".repeat(32)).env("CHISME_RUNTIME_DIR", dir.path());
            let agent = Program::start(&mut command);
            let line = until_some("the agent is ready or has failed", || {
                let mut lines = agent.lines().into_iter();
                lines.find(|line| line.starts_with("error") || line.contains(r#""ready""#))
            });
            if !line.starts_with("error") {
                assert!(!agent.lines().concat().contains("cannot listen"), "{:?}", agent.lines());
                return;
            }
            assert!(line.to_lowercase().contains("too many open files"), "{limit}: {line}");
        }
    }
}

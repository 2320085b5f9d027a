//! SIGHUP reloads the configuration file: seeds, cookie, tags and services.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::harness::pair::Pair;
use crate::harness::wait::until_some;
use crate::harness::{Loopback, Spec, chisme, temp_dir, until, write_private as write};

#[test]
fn sighup_reloads_seeds() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let path = dir.path().join("chisme.toml");
    write(&path, &format!("bind = ['{}']\nconnect = ['none']\n", loopback.at(1)));
    let one =
        Spec::named("n1").args(&["--config", path.to_str().expect("valid UTF-8")]).start_ready();
    let two = Spec::named("n2").no_seeds().bind(&loopback.at(2)).start_ready();
    write(&path, &format!("bind = ['{}']\nconnect = ['{}']\n", loopback.at(1), loopback.at(2)));
    one.signal(Signal::HUP);
    one.expect_view(&[&two.name]);

    write(&path, "connect = ['no seed at all']\n");
    one.signal(Signal::HUP);
    one.expect_log(&["no seed at all"]);
    two.expect_view(&[&one.name]);
}

#[test]
fn sighup_changes_cookie_without_losing_members() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let path = dir.path().join("cookie");
    write(&path, "the cookie of yesterday");
    let start = |host: u8| {
        let name = format!("n{host}@chisme.test");
        let spec = Spec::plain(&name).args(&["--name", &name, "--bind", &loopback.at(host)]);
        let spec = spec.args(&["--cookie-file", path.to_str().expect("valid UTF-8")]);
        if host == 1 { spec.no_seeds() } else { spec.seeds(&[&loopback.at(1)]) }.start_ready()
    };
    let agents = [start(1), start(2), start(3)];
    until("the agents see each other", || agents.iter().all(|agent| agent.view().len() == 2));

    // Switch all nodes at once. In production, they would first be configured to accept the new
    // cookie.
    write(&path, "the cookie of tomorrow");
    for agent in &agents {
        agent.signal(Signal::HUP);
    }
    let newcomer = start(4);
    until("the agent with the new cookie has joined", || newcomer.view().len() == 3);
    for agent in &agents {
        assert!(!agent.changes().iter().any(|change| change.event == "down"), "{agent:?}");
        assert!(!agent.log().contains("the cookie of"), "{agent:?}");
    }
}

/// A partially written file must not reset settings such as the cookie to their defaults.
#[test]
fn sighup_rejects_a_truncated_file() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let path = dir.path().join("chisme.toml");
    let lines = [
        format!("bind = '{}'\n", loopback.at(1)),
        "connect = 'none'\n".to_owned(),
        "cookie = 'a cookie of the tests'\n".to_owned(),
        "[[service]]\nname = 'job'\nport = 8000\n".to_owned(),
    ];
    write(&path, &lines.concat());
    let name = "n1@chisme.test";
    let spec =
        Spec::plain(name).args(&["--name", name, "--config", path.to_str().expect("valid UTF-8")]);
    let agent = spec.start_ready();
    for (cut, lost) in [
        (lines[..2].concat(), "`cookie`"),
        (lines.concat().replace("00\n", ""), "its final newline"),
        (lines[2..].concat(), "`connect`"),
    ] {
        write(&path, &cut);
        agent.signal(Signal::HUP);
        agent.expect_log(&["reload failed", &format!("no longer has {lost}")]);
    }
    assert!(agent.status()["seeds"][0].is_null());
    write(&path, &lines.concat().replace("8000", "8001"));
    agent.signal(Signal::HUP);
    agent.expect_log(&["reloaded the tags and services"]);
}

/// Simulates a slow copy: the file is written in stages, and SIGHUP arrives partway through.
#[test]
fn sighup_waits_until_the_file_is_written() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let path = dir.path().join("chisme.toml");
    let first = format!("bind = '{}'\nconnect = 'none'\ntags = {{ zone = 'a' }}\n", loopback.at(1));
    let second = first.replace("'a'", "'b'");
    let service = "[[service]]\nname = 'job'\nport = 8000\n";
    // The agent reads the file once it has been unchanged for 300 ms, so retry if a busy machine
    // stalls the writer for nearly that long.
    let agent = until_some("the file is written without a long gap", || {
        write(&path, &format!("{first}{service}"));
        let agent = Spec::named("n1").args(&["--config", path.to_str().expect("valid UTF-8")]);
        let agent = agent.start_ready();
        let mut last_write = Instant::now();
        write(&path, &second);
        agent.signal(Signal::HUP);
        for rest in ["", "", "", "", service] {
            std::thread::sleep(Duration::from_millis(100));
            let this_write = Instant::now();
            write(&path, &format!("{second}{rest}"));
            if last_write.elapsed() > Duration::from_millis(250) {
                return None;
            }
            last_write = this_write;
        }
        Some(agent)
    });
    agent.expect_log(&["reloaded the tags and services"]);
    assert_eq!(agent.run(&["tags", "list"]).expect_success(), "zone=b\n");
    assert!(agent.run(&["services"]).expect_success().contains("job"));
}

/// The cookie comes from an environment variable, so the agent cannot persist the rotated one.
#[test]
fn sighup_does_not_undo_a_key_rotation() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let (path, further) = (dir.path().join("chisme.toml"), dir.path().join("further"));
    write(&further, "a cookie of another time");
    let lines = format!("bind = '{}'\nconnect = 'none'\n", loopback.at(1));
    write(&path, &lines);
    let agent =
        Spec::named("n1").args(&["--config", path.to_str().expect("valid UTF-8")]).start_ready();
    let seals = || {
        let keys = agent.status()["keys"].as_array().cloned().expect("a list");
        let key = keys.into_iter().find(|key| key["seals"] == true).expect("one seals");
        key["key"].to_string()
    };
    let before = seals();
    let next = dir.path().join("next");
    write(&next, &"e3".repeat(32));
    agent
        .run(&["keys", "rotate", "--cookie-file", next.to_str().expect("valid UTF-8")])
        .expect_success();
    until("the agent seals with the new key", || seals() != before);
    let new = seals();
    write(&path, &format!("accept_cookie_file = '{}'\n{lines}", further.display()));
    agent.signal(Signal::HUP);
    agent.expect_log(&["also accepting the cookie from"]);
    assert_eq!(seals(), new);
}

#[test]
fn sighup_applies_only_changed_entries() {
    let dir = temp_dir();
    let path = dir.path().join("chisme.toml");
    let write = |text: &str| {
        fs::write(&path, text).expect("write the file");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("set permissions");
    };
    let service = |name: &str, port: u16| format!("[[service]]\nname = '{name}'\nport = {port}\n");
    write(&format!("[tags]\nzone = 'a'\nrack = '1'\n{}", service("billing", 80)));
    let pair = Pair::new(&["--config", path.to_str().expect("valid UTF-8")]);
    assert!(chisme(pair.dir(0), &["tags", "set", "owner=me"]).succeeded());
    assert!(chisme(pair.dir(0), &["services", "register", "mail", "--port", "25"]).succeeded());

    // A change made at run time survives a reload unless the same entry has changed in the file.
    // The reload must also succeed even though `billing` has already been deregistered.
    assert!(chisme(pair.dir(0), &["tags", "set", "rack=2"]).succeeded());
    assert!(chisme(pair.dir(0), &["services", "deregister", "billing"]).succeeded());
    write(&format!("[tags]\nzone = 'b'\nrack = '1'\n{}", service("search", 90)));
    pair.agents[0].signal(Signal::HUP);
    let names = |row: &Value| -> Vec<String> {
        let services = row["services"].as_array().expect("a list").iter();
        services.map(|service| service["name"].as_str().expect("a name").to_owned()).collect()
    };
    until("the peer sees the change", || {
        let row = pair.observed();
        row["tags"] == json!({ "owner": "me", "rack": "2", "zone": "b" })
            && names(&row) == ["mail", "search"]
    });

    // Tags and services share a 64 KiB limit, which applies only to the final result of a reload.
    // Replacing large tags with large metadata must therefore succeed.
    let long = "x".repeat(16_000);
    let four = |what: &str| (1..=4).map(|n| format!("{what}{n} = '{long}'\n")).collect::<String>();
    write(&format!("[tags]\nzone = 'b'\n{}", four("t")));
    pair.agents[0].signal(Signal::HUP);
    until("long tags are seen", || pair.observed()["tags"]["t4"] == long.as_str());
    write(&format!(
        "[tags]\nzone = 'b'\n{}[service.metadata]\n{}",
        service("search", 91),
        four("m")
    ));
    pair.agents[0].signal(Signal::HUP);
    until("long metadata are seen", || {
        let row = pair.observed();
        row["tags"].get("t1").is_none() && row["services"][1]["metadata"]["m4"] == long.as_str()
    });

    write(&format!("[tags]\nzone = 'c'\nlong = '{}'\n", "x".repeat(70_000)));
    pair.agents[0].signal(Signal::HUP);
    pair.agents[0].expect_log(&["reload failed", "tags"]);
    assert_eq!(pair.observed()["tags"]["zone"], "b");
}

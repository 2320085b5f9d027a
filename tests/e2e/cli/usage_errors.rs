//! Invalid input starts nothing and exits with status 2. A single error quotes the input and says
//! what is allowed.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::harness::loopback::INTERFACE;
use crate::harness::{Loopback, Spec, chisme, temp_dir};

fn bare(arguments: &[&str]) -> Spec {
    Spec::plain("nobody").args(arguments)
}

fn with_cookie(arguments: &[&str]) -> Spec {
    bare(arguments).cookie("a cookie that only the tests know")
}

#[test]
fn unknown_flags_and_commands_are_rejected() {
    with_cookie(&["--sname", "n1", "--frobnicate"]).run().expect_refused(&["--frobnicate"]);
    let dir = temp_dir();
    chisme(dir.path(), &["frobnicate"]).expect_refused(&["frobnicate"]);
}

/// Covers flags and commands that users of Erlang, Serf or Consul are likely to try.
#[test]
fn syntax_from_similar_tools_gets_a_hint() {
    with_cookie(&["-sname", "n1"]).run().expect_refused(&["write --sname"]);
    with_cookie(&["--sname", "n1", "-setcookie", "x"]).run().expect_refused(&["write --cookie"]);
    let dir = temp_dir();
    chisme(dir.path(), &["join", "10.0.0.7"]).expect_refused(&["chisme connect PEER"]);
    let all = chisme(dir.path(), &["help"]).expect_success();
    assert_eq!(all, chisme(dir.path(), &["--help"]).expect_success());
    let one = chisme(dir.path(), &["help", "members"]).expect_success();
    assert!(one.contains("Example") && one.contains("chisme members"), "{one}");
}

#[test]
fn error_about_a_number_says_what_is_expected() {
    let dir = temp_dir();
    let wait = chisme(dir.path(), &["wait", "--members", "two"]);
    wait.expect_refused(&["--members: \"two\": expected a whole number"]);
}

#[test]
fn invalid_names_are_rejected() {
    let long = format!("{}@host.example", "n".repeat(250));
    for (flag, name, say) in [
        ("--sname", "two words", "not allowed"),
        ("--name", "n1@two words.example", "not allowed"),
        ("--name", "node1", "name@host"),
        ("--name", "@example.com", "name@host"),
        ("--name", long.as_str(), "255"),
        ("--cluster", "two words", "not allowed"),
    ] {
        let quoted = if name.len() > 255 { name[..30].to_owned() } else { format!("{name:?}") };
        let spec =
            if flag == "--cluster" { with_cookie(&["--sname", "n1"]) } else { with_cookie(&[]) };
        spec.args(&[flag, name]).run().expect_refused(&[quoted.as_str(), say]);
    }
    with_cookie(&["--sname", "a", "--name", "b@example.com"])
        .run()
        .expect_refused(&["--sname", "--name"]);
}

#[test]
fn invalid_seeds_and_addresses_are_rejected() {
    for seed in ["no seed", "host:99999", "10.0.0.7:port", "_only.example.com:", "http://x", ""] {
        let run = with_cookie(&["--sname", "n1", "--connect", seed]).run();
        run.expect_refused(&[&format!("{seed:?}")]);
    }
    for flag in ["--bind", "--advertise", "--dns-server"] {
        with_cookie(&["--sname", "n1", flag, "some where"])
            .run()
            .expect_refused(&["some where", flag]);
    }
    let foreign = with_cookie(&["--sname", "n1", "--bind", "198.51.100.7"]).run();
    let problem = format!("this host has no address 198.51.100.7; it has {INTERFACE} (127.0.0.1)");
    assert!(!foreign.succeeded() && foreign.stderr.contains(&problem), "{foreign}");
    with_cookie(&["--sname", "n1", "--advertise", "0.0.0.0:4747"])
        .run()
        .expect_refused(&["0.0.0.0:4747", "--advertise"]);
}

#[test]
fn check_refuses_what_the_agent_refuses() {
    let dir = temp_dir();
    for (more, quotes) in [
        (&["--allow", "::ffff:10.0.0.0/104"][..], "such as 10.0.0.0/8"),
        (&["--http", "127.0.0.1:4780", "--dns", "127.0.0.1:4780"], "--http and --dns"),
    ] {
        let settings = [&["--sname", "n1", "--cookie", "of the tests"], more].concat();
        for run in
            [chisme(dir.path(), &[&["check"], &settings[..]].concat()), bare(&settings).run()]
        {
            assert!(!run.succeeded() && run.stderr.contains(quotes), "{run}");
        }
    }
}

#[test]
fn invalid_configuration_file_is_rejected() {
    let dir = temp_dir();
    let config = |text: &str| file(dir.path(), "chisme.toml", text, 0o600);
    for (text, quotes) in [
        ("sname = 'n1'\ncoookie = 'x'\n", ["coookie", "chisme.toml"]),
        ("sname = \n", ["chisme.toml", "1"]),
        ("sname = 7\n", ["sname", "chisme.toml"]),
    ] {
        let path = config(text);
        with_cookie(&["--config", path.to_str().expect("valid UTF-8")])
            .run()
            .expect_refused(&quotes);
    }
    with_cookie(&["--config", "/dev/zero"]).run().expect_refused(&["/dev/zero is not a file"]);
    with_cookie(&["--config", "/nowhere/chisme.toml"])
        .run()
        .expect_refused(&["/nowhere/chisme.toml"]);
}

#[test]
fn invalid_cookies_are_rejected() {
    bare(&["--sname", "n1", "--cookie", ""]).run().expect_refused(&["empty"]);
    bare(&["--sname", "n1"]).cookie("").run().expect_refused(&["empty"]);
    // The harness sets `HOME` to `/nonexistent`, so there is no default cookie file.
    let options = "/nonexistent does not exist, so run `chisme cookie --output FILE`";
    bare(&["--sname", "n1"]).run().expect_refused(&[options]);

    let dir = temp_dir();
    let open = file(dir.path(), "open", "a secret that all can read", 0o644);
    let run = bare(&["--sname", "n1", "--cookie-file", open.to_str().expect("valid UTF-8")]).run();
    run.expect_refused(&["0644", "chmod"]);
    assert!(!run.stderr.contains("a secret that"), "{run}");
    let empty = file(dir.path(), "empty", "\n", 0o400);
    bare(&["--sname", "n1", "--cookie-file", empty.to_str().expect("valid UTF-8")])
        .run()
        .expect_refused(&["empty"]);
    let pipe = dir.path().join("pipe");
    let made = std::process::Command::new("mkfifo").args(["-m", "600"]).arg(&pipe).status();
    assert!(made.expect("mkfifo").success());
    bare(&["--sname", "n1", "--cookie-file", pipe.to_str().expect("valid UTF-8")])
        .run()
        .expect_refused(&["is not a file"]);
    bare(&["--sname", "n1", "--cookie-file", "/nowhere/cookie"])
        .run()
        .expect_refused(&["/nowhere/cookie"]);
}

#[test]
fn new_cookie_file_is_private_and_works() {
    let dir = temp_dir();
    let path = dir.path().join("cookie");
    let path = path.to_str().expect("valid UTF-8");
    let printed = chisme(dir.path(), &["cookie", "--output", path]).expect_success();
    let text = fs::read_to_string(path).expect("read the file");
    let mode = fs::metadata(path).expect("read the metadata").permissions().mode() & 0o777;
    assert_eq!(mode, 0o400);
    assert!(text.trim().len() >= 32 && printed.is_empty(), "{printed}");
    assert!(
        !chisme(dir.path(), &["cookie", "--output", path]).succeeded(),
        "nothing is overwritten"
    );
    let homeless = chisme(dir.path(), &["cookie"]);
    homeless.expect_refused(&["/nonexistent does not exist: use --output FILE"]);

    let loopback = Loopback::new();
    let agent = |name: &str, host| {
        let spec = Spec::plain(name).args(&["--name", name, "--cookie-file", path]);
        spec.bind(&loopback.at(host))
    };
    let one = agent("n1@chisme.test", 1).no_seeds().start_ready();
    let two = agent("n2@chisme.test", 2).seeds(&[&loopback.at(1)]).start_ready();
    one.expect_view(&[&two.name]);
    // A busy machine can pause the agent, which causes an unrelated warning.
    let log = one.log();
    let mut warnings = log.lines().filter(|line| line.contains("WARN"));
    assert!(warnings.all(|line| line.contains("the process was paused")), "{log}");
}

#[test]
fn missing_agent_is_an_error() {
    let dir = temp_dir();
    let run = chisme(dir.path(), &["nodes"]);
    assert!(run.status == Some(1) && run.stderr.contains("agent"), "{run}");
}

fn file(dir: &Path, name: &str, text: &str, mode: u32) -> PathBuf {
    let path = dir.join(name);
    fs::write(&path, text).expect("write the file");
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("set permissions");
    path
}

#[test]
fn simulator_commands_name_their_program() {
    let dir = temp_dir();
    for arguments in [&["sim", "play"][..], &["sim"], &["sim", "run", "x", "--seeds", "1..3"]] {
        chisme(dir.path(), arguments).expect_refused(&["chisme-sim play"]);
    }
}

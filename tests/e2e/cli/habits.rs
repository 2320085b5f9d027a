//! The spellings that operators know from other agents work, and their mistakes are not silent.

use serde_json::Value;

use crate::harness::cli::CHISME;
use crate::harness::files::write_private;
use crate::harness::http::agent;
use crate::harness::run::clean;
use crate::harness::{Loopback, Run, chisme, temp_dir, until};

/// Runs `chisme check` with a name, a strong cookie, and these flags, variables and file.
fn check(flags: &str, variables: &[(&str, &str)], file: &str) -> Run {
    let dir = temp_dir();
    let config = dir.path().join("agent.toml");
    write_private(&config, file);
    let cookie = chisme(dir.path(), &["cookie", "--print"]).expect_success();
    let mut command = std::process::Command::new(CHISME);
    clean(&mut command).env("CHISME_COOKIE", cookie).envs(variables.iter().copied());
    command.args(["check", "--sname", "a", "--config"]).arg(config);
    Run::of(command.args(flags.split_whitespace()))
}

#[test]
fn cookie_is_neither_empty_nor_a_path_nor_published() {
    check("", &[("CHISME_COOKIE", "")], "").expect_refused(&["chisme cookie --print"]);
    check("--cookie=", &[], "").expect_refused(&["chisme cookie --print"]);
    check("", &[("CHISME_COOKIE", CHISME)], "").expect_refused(&["--cookie-file"]);
    check("--cookie /etc/not/mounted", &[], "").expect_refused(&["--cookie-file"]);
    check("--cookie ${SECRET}", &[], "").expect_refused(&["not expanded"]);
    check("", &[], "[tags]\ncookie = 'secret'\n").expect_refused(&["above the first"]);
}

#[test]
fn ignored_settings_cause_a_warning() {
    for (run, warning) in [
        (check("", &[], "[tags]\nallow = '10.0.0.0/8'\n"), "`allow`"),
        (check("", &[("CHISME_SEEDS", "a")], ""), "did you mean CHISME_CONNECT?"),
        (check("", &[("CHISME_PORT", "5000")], ""), "did you mean CHISME_BIND?"),
        (check("--prefer zoen", &[], ""), "--tag zoen="),
        (check("", &[("CHISME_TAG", "a=1 b=2")], ""), "a is one tag"),
        (check("--http-write", &[], ""), "add --http"),
        (check("--dns-domain consul", &[], ""), "add --dns"),
        (check("--cookie-file /etc/other", &[], ""), "CHISME_COOKIE is set too"),
        (check("--advertise 198.51.100.7", &[], ""), "this host has no address"),
        (check("--http 198.51.100.7", &[], ""), "this host has no address"),
    ] {
        assert!(run.succeeded() && run.stderr.contains(warning), "{warning}: {run}");
    }
    check("", &[], "[tags]\nhttp_write = true\n").expect_refused(&["above the first"]);
}

#[test]
fn usual_spellings_work_without_a_warning() {
    let kubernetes = [
        ("CHISME_SERVICE_HOST", "10.96.0.7"),
        ("CHISME_API_SERVICE_PORT_HTTP", "4780"),
        ("CHISME_PORT", "udp://10.96.0.7:4747"),
        ("CHISME_PORT_4747_UDP_PORT", "4747"),
    ];
    for (run, row) in [
        (check("--require-seeds", &kubernetes, ""), "require_seeds true"),
        (check("--lifelines false", &[], ""), "lifelines false"),
        (check("--http localhost --http-write --bind localhost", &[], ""), "http_write true"),
        (check("--dns-server 10.0.0.53", &[], ""), "dns_server 10.0.0.53"),
        (check("--seed one", &[], "connect = 'two'"), "connect one --seed"),
        (check("", &[("CHISME_SEED", "one")], ""), "connect one CHISME_SEED"),
        (check("", &[], "seed = 'one'"), "connect one"),
        (check("", &[("CHISME_TAG", "a=1,b=2")], ""), "tag a=1 b=2"),
    ] {
        let table = run.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(table.contains(row) && run.stderr.is_empty(), "{row}: {run}");
    }
}

#[test]
fn hint_names_only_flags_that_exist() {
    check("-retry-join=a", &[], "").expect_refused(&["write --connect"]);
    let unknown = check("-bootstrap", &[], "");
    unknown.expect_refused(&[]);
    assert!(!unknown.stderr.contains("--bootstrap"), "{unknown}");
    let of_another_command = chisme(temp_dir().path(), &["members", "-sname", "a"]);
    of_another_command.expect_refused(&[]);
    assert!(!of_another_command.stderr.contains("--sname"), "{of_another_command}");
}

#[test]
fn commands_share_one_grammar() {
    let loopback = Loopback::new();
    let (first, api) = agent(&loopback, 1, &[]);
    assert_eq!(api.get("/v1/members?tag=zone=b").status, 400, "a filter is not ignored");
    let (mut second, _) = agent(&loopback, 2, &["--tag", "zone=b"]);
    until("the tag selects its member", || {
        let table = first.run(&["members", "list", "--tag", "zone=b", "--show-tags"]).stdout;
        table.contains("zone=b") && !table.contains("n1@")
    });
    for noun in ["nodes", "members", "tags", "services", "leaders", "keys"] {
        first.run(&[noun]).expect_success();
        first.run(&[noun, "list"]).expect_success();
    }
    for name in ["n2", "n2@chisme", "n2.chisme.test"] {
        until("the member answers", || first.run(&["ping", name]).succeeded());
        second.run(&["--node", name, "nodes"]).expect_success();
    }
    first.run(&["forget", "chisme.test"]).expect_refused(&["use the full name"]);
    for missing in [
        "ping x",
        "forget x",
        "tags unset x",
        "services drain x",
        "instances list x",
        "--node x nodes",
    ] {
        let run = first.run(&missing.split(' ').collect::<Vec<_>>());
        assert!(run.status == Some(1) && !run.stderr.is_empty(), "{run}");
    }
    second.kill();
    until("a short name forgets it", || first.run(&["forget", "n2"]).succeeded());
}

#[test]
fn json_log_has_membership_and_no_tag_changes() {
    let loopback = Loopback::new();
    let (first, _) = agent(&loopback, 1, &["--log-format", "json"]);
    let (mut second, _) = agent(&loopback, 2, &[]);
    first.expect("up", &second.name);
    second.run(&["tags", "set", "load=7"]).expect_success();
    first.expect("updated", &second.name);
    second.leave();
    first.expect_log(&["member left"]);
    for line in first.log().lines() {
        let entry: Value = serde_json::from_str(line).expect(line);
        assert!(!entry["message"].as_str().expect(line).contains("tag load"), "{line}");
    }
}

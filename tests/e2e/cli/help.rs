//! Each command has a help text and a manual page.

use crate::harness::{chisme, temp_dir};

#[test]
fn every_command_has_help() {
    let dir = temp_dir();
    let help = chisme(dir.path(), &["--help"]).expect_success();
    for command in [
        "agent", "connect", "nodes", "members", "events", "ping", "leave", "status", "cookie",
        "demo",
    ] {
        assert!(help.contains(command), "{command} is missing in\n{help}");
        let help = chisme(dir.path(), &[command, "--help"]).expect_success();
        assert!(help.contains("Example"), "no example in\n{help}");
        assert!(!help.contains('\u{1b}'), "colours only on a terminal");
    }
    for shell in ["bash", "zsh", "fish"] {
        assert!(chisme(dir.path(), &["completions", shell]).expect_success().contains("chisme"));
    }
}

#[test]
fn each_command_has_manual_page() {
    let dir = temp_dir();
    let target = dir.path().join("man1");
    chisme(dir.path(), &["man", target.to_str().expect("valid UTF-8")]).expect_success();
    for page in ["chisme.1", "chisme-agent.1", "chisme-services-register.1"] {
        let text = std::fs::read_to_string(target.join(page)).expect(page);
        assert!(text.contains(".SH SYNOPSIS") && !text.contains('\x1b'), "{page}: {text}");
    }
}

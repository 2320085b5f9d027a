//! A small scenario in a temporary folder, and commands that use it.

use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::chisme_sim;
use crate::harness::run::{Run, clean};

pub(crate) const SPLIT: &str = r#"
why = "A cut heals. Nothing else."
expected = "One view again."
source = "none"
seeds = "1..3"

[nodes]
count = 8

[[fault]]
at = "5s"
for = "20s"
partition = { off = "half" }
"#;

/// A folder with one scenario named `split`.
pub(crate) struct ScenarioDir(pub(crate) TempDir);

impl ScenarioDir {
    pub(crate) fn with(text: &str) -> Self {
        let dir = TempDir::with_prefix("chisme").expect("a directory");
        std::fs::write(dir.path().join("split.toml"), text).expect("write the file");
        Self(dir)
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(chisme_sim());
        clean(&mut command).args(args).arg("--dir").arg(self.0.path());
        command
    }

    #[track_caller]
    pub(crate) fn sim(&self, args: &[&str]) -> Run {
        Run::of(&mut self.command(args))
    }
}

/// An expectation that no run meets.
pub(crate) const MISSED: &str = "\n[expect]\nconverged_within = \"1ms\"\n";

/// Finds the first `again:` line in `text` and runs its replay command in a shell.
#[cfg(unix)]
#[track_caller]
pub(crate) fn run_printed_command(text: &str) -> Run {
    let command = text.lines().find_map(|line| line.trim().strip_prefix("again: chisme-sim "));
    let command = command.unwrap_or_else(|| panic!("no command in {text}"));
    let mut shell = Command::new("sh");
    Run::of(clean(&mut shell).args(["-c", &format!("'{}' {command}", chisme_sim())]))
}

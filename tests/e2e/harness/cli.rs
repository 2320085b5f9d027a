//! Runs `chisme` client commands.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use super::program::Program;
use super::run::{Run, clean};
use super::wait::until_some;

/// The binary under test.
pub(crate) const CHISME: &str = env!("CARGO_BIN_EXE_chisme");

/// Runs a client command against the agents in `runtime_dir`.
pub(crate) fn chisme(runtime_dir: &Path, arguments: &[&str]) -> Run {
    Run::of(&mut command(runtime_dir, arguments))
}

/// Runs a client command and parses its output as JSON.
#[track_caller]
pub(crate) fn chisme_json(runtime_dir: &Path, arguments: &[&str]) -> Value {
    let out = chisme(runtime_dir, arguments).expect_success();
    serde_json::from_str(&out).unwrap_or_else(|error| panic!("{arguments:?}: {error}: {out}"))
}

/// Starts a client command that runs until the returned handle is dropped.
pub(crate) fn start(runtime_dir: &Path, arguments: &[&str]) -> Program {
    Program::start(&mut command(runtime_dir, arguments))
}

/// Reads the stdout of a streaming command, such as `chisme events`, one line after another.
pub(crate) struct Follower {
    program: Program,
    lines_read: usize,
}

impl Follower {
    /// Starts the command against the agent in `runtime_dir`.
    pub(crate) fn start(runtime_dir: &Path, arguments: &[&str]) -> Self {
        let mut command = command(runtime_dir, arguments);
        Self { program: Program::start_with_stderr(&mut command, Stdio::null()), lines_read: 0 }
    }

    /// Waits for a line that contains all of `texts`. Earlier lines are discarded.
    #[track_caller]
    pub(crate) fn expect(&mut self, texts: &[&str]) -> String {
        until_some(&format!("a line contains {texts:?}"), || self.find(texts))
    }

    /// Like [`expect`](Self::expect), but returns `None` instead of waiting.
    pub(crate) fn find(&mut self, texts: &[&str]) -> Option<String> {
        for line in self.program.lines().into_iter().skip(self.lines_read) {
            self.lines_read += 1;
            if texts.iter().all(|text| line.contains(text)) {
                return Some(line);
            }
        }
        None
    }
}

fn command(runtime_dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(CHISME);
    clean(&mut command).env("CHISME_RUNTIME_DIR", runtime_dir).args(arguments);
    command
}

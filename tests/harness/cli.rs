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
    Run::of(clean(&mut Command::new(CHISME)).env("CHISME_RUNTIME_DIR", runtime_dir).args(arguments))
}

/// Runs a client command and parses its output as JSON.
#[track_caller]
pub(crate) fn chisme_json(runtime_dir: &Path, arguments: &[&str]) -> Value {
    let out = chisme(runtime_dir, arguments).expect_success();
    serde_json::from_str(&out).unwrap_or_else(|error| panic!("{arguments:?}: {error}: {out}"))
}

/// A client command that runs until it is dropped, such as `chisme events`.
pub(crate) struct Follower {
    child: std::process::Child,
    lines: std::sync::mpsc::Receiver<String>,
}

impl Follower {
    /// Starts the command against the agent in `runtime_dir`.
    pub(crate) fn start(runtime_dir: &Path, arguments: &[&str]) -> Self {
        let mut command = Command::new(CHISME);
        clean(&mut command).env("CHISME_RUNTIME_DIR", runtime_dir).args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().expect("the binary is there");
        let pipe = child.stdout.take().expect("piped");
        let (send, lines) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let lines = std::io::BufRead::lines(std::io::BufReader::new(pipe));
            for line in lines.map_while(Result::ok) {
                if send.send(line).is_err() {
                    break;
                }
            }
        });
        Self { child, lines }
    }

    /// Waits for a line that contains all of `texts`. Earlier lines are discarded.
    #[track_caller]
    pub(crate) fn expect(&mut self, texts: &[&str]) -> String {
        until_some(&format!("a line contains {texts:?}"), || self.find(texts))
    }

    /// Like [`expect`](Self::expect), but returns `None` instead of waiting.
    pub(crate) fn find(&mut self, texts: &[&str]) -> Option<String> {
        self.lines.try_iter().find(|line| texts.iter().all(|text| line.contains(text)))
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts a client command that runs until it is dropped.
pub(crate) fn start(dir: &Path, args: &[&str]) -> Program {
    Program::start(Command::new(CHISME).env("CHISME_RUNTIME_DIR", dir).args(args))
}

//! A command on a pseudo-terminal.

use std::io::Write;
use std::process::{Child, ChildStdin, Command, Stdio};

use tempfile::NamedTempFile;

use super::Agent;
use super::run::clean;
use super::wait::until_some;

/// A command running on its own pseudo-terminal.
pub(crate) struct Terminal {
    process: Child,
    keys: ChildStdin,
    /// Captures everything written to the terminal.
    screen: NamedTempFile,
}

impl Terminal {
    /// Runs a shell command under `terminal.py`, with the runtime directory of `agent`.
    pub(crate) fn run(command: &str, agent: &Agent) -> Self {
        let screen = NamedTempFile::new_in("/tmp").expect("create a temp file");
        let mut process = clean(&mut Command::new("python3"))
            .args(["-c", include_str!("terminal.py"), command])
            .env("CHISME_RUNTIME_DIR", agent.dir())
            .env("TERM", "xterm")
            .env_remove("NO_COLOR")
            .stdin(Stdio::piped())
            .stdout(screen.reopen().expect("open the file"))
            .spawn()
            .expect("Python starts");
        let keys = process.stdin.take().expect("a pipe");
        Self { process, keys, screen }
    }

    /// Waits for `text` to appear and returns the output after it.
    #[track_caller]
    pub(crate) fn expect(&self, text: &str) -> String {
        until_some(&format!("the terminal shows {text:?}"), || {
            let all = std::fs::read(self.screen.path()).expect("read the file");
            let all = String::from_utf8_lossy(&all).into_owned();
            all.split_once(text).map(|(_, rest)| rest.to_owned())
        })
    }

    pub(crate) fn press(&mut self, keys: &[u8]) {
        self.keys.write_all(keys).expect("write");
    }

    #[track_caller]
    pub(crate) fn expect_end(&mut self) -> Option<i32> {
        let ended = || self.process.try_wait().expect("wait for the child");
        until_some("the command has ended", ended).code()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Killing the wrapper closes the terminal, which sends SIGHUP to the command.
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("--- the terminal showed {:?}", std::fs::read_to_string(self.screen.path()));
        }
    }
}

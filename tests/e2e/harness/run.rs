//! Runs commands and collects their output and exit status.

use std::fmt;
use std::io::Read;
use std::process::{Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use super::wait::{DEADLINE, until};

/// The result of a finished command.
pub(crate) struct Run {
    command: String,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    /// The exit code, or `None` if a signal killed the command.
    pub(crate) status: Option<i32>,
}

impl Run {
    /// Runs a command to completion.
    #[track_caller]
    pub(crate) fn of(command: &mut Command) -> Self {
        let text = format!("{command:?}");
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("{text}: {error}"));
        let stdout = read_to_end(child.stdout.take().expect("a pipe"));
        let stderr = read_to_end(child.stderr.take().expect("a pipe"));
        let end = std::time::Instant::now() + DEADLINE;
        let status = loop {
            if let Some(status) = child.try_wait().expect("wait for the child") {
                break status;
            }
            if std::time::Instant::now() > end {
                let threads = threads_of(child.id());
                let _ = child.kill();
                let _ = child.wait();
                panic!(
                    "{text} did not end within {DEADLINE:?}\nits threads:\n{threads}stdout: {}\nstderr: {}",
                    text_of(stdout),
                    text_of(stderr)
                );
            }
            std::thread::park_timeout(Duration::from_millis(5));
        };
        Self {
            command: text,
            stdout: text_of(stdout),
            stderr: text_of(stderr),
            status: status.code(),
        }
    }

    /// Returns whether the command exited with status 0.
    pub(crate) fn succeeded(&self) -> bool {
        self.status == Some(0)
    }

    /// Asserts that the command succeeded and returns its stdout.
    #[track_caller]
    pub(crate) fn expect_success(self) -> String {
        assert!(self.succeeded(), "it should succeed: {self}");
        self.stdout
    }

    /// Asserts that the command failed with a usage error: exit status 2, nothing on stdout, and a
    /// single error that contains all of `quotes`.
    #[track_caller]
    pub(crate) fn expect_refused(&self, quotes: &[&str]) {
        assert_eq!(self.status, Some(2), "bad input ends with status 2: {self}");
        assert_eq!(self.stdout, "", "nothing is started: {self}");
        for quote in quotes {
            assert!(self.stderr.contains(quote), "the error should contain {quote:?}: {self}");
        }
        let errors = self.stderr.lines().filter(|line| line.starts_with("error")).count();
        assert_eq!(errors, 1, "one error: {self}");
        assert!(!self.stderr.contains("panicked"), "an error, not a panic: {self}");
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { command, stdout, stderr, status } = self;
        write!(f, "{command}\nended with {status:?}\nstdout: {stdout}\nstderr: {stderr}")
    }
}

/// Removes the developer's own chisme settings from a command's environment.
pub(crate) fn clean(command: &mut Command) -> &mut Command {
    for (key, _) in std::env::vars_os() {
        let name = key.to_string_lossy();
        if name.starts_with("CHISME_") || name == "CLUSTER_DNS_NAME" {
            command.env_remove(&key);
        }
    }
    command
        .env("NO_COLOR", "1")
        .env("HOME", "/nonexistent")
        .env_remove("XDG_STATE_HOME")
        .env_remove("RUST_LOG")
}

/// Drains a pipe on a separate thread so that the child never blocks on a full pipe.
fn read_to_end(mut pipe: impl Read + Send + 'static) -> JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        let _ = pipe.read_to_end(&mut bytes);
        bytes
    })
}

/// Dumps each thread's state and current syscall, to help debug a hung process. Returns an empty
/// string on systems without `/proc`.
fn threads_of(process: u32) -> String {
    let mut lines = String::new();
    let Ok(threads) = std::fs::read_dir(format!("/proc/{process}/task")) else { return lines };
    for thread in threads.flatten() {
        for file in ["stat", "wchan", "syscall"] {
            let text = std::fs::read_to_string(thread.path().join(file)).unwrap_or_default();
            lines += text.trim_end();
            lines += " | ";
        }
        lines += "\n";
    }
    lines
}

fn text_of(reader: JoinHandle<Vec<u8>>) -> String {
    until("the pipe is closed", || reader.is_finished());
    let bytes = reader.join().expect("the reader does not panic");
    String::from_utf8_lossy(&bytes).into_owned()
}

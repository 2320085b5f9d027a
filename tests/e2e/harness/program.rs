//! Runs a background process other than an agent and captures its output.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use rustix::process::{Pid, Signal, kill_process};

use super::wait::until_some;

/// A process, and the lines that it has printed. Dropping it kills the process.
pub(crate) struct Program {
    process: Child,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Program {
    #[track_caller]
    pub(crate) fn start(command: &mut Command) -> Self {
        Self::start_with_stderr(command, Stdio::piped())
    }

    /// Like [`start`](Self::start), but lets the caller redirect stderr, which is captured only if
    /// it is piped.
    #[track_caller]
    pub(crate) fn start_with_stderr(command: &mut Command, stderr: Stdio) -> Self {
        let command = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(stderr);
        let mut process = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let lines = Arc::default();
        read_lines(process.stdout.take().expect("a pipe"), &lines);
        if let Some(stderr) = process.stderr.take() {
            read_lines(stderr, &lines);
        }
        Self { process, lines }
    }

    /// Returns the stdout and stderr lines so far.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.lines.lock().expect("not poisoned").clone()
    }

    /// Waits for a line that contains `text`, and returns it. Skips the first `mark` lines.
    #[track_caller]
    pub(crate) fn expect_after(&self, mark: usize, text: &str) -> String {
        until_some(&format!("a line with {text:?} in {:#?}", self.lines()), || {
            self.lines().into_iter().skip(mark).find(|line| line.contains(text))
        })
    }

    /// Waits for a line that contains `text`, and returns it.
    #[track_caller]
    pub(crate) fn expect(&self, text: &str) -> String {
        self.expect_after(0, text)
    }

    /// Waits for the program to exit and returns its exit code.
    #[track_caller]
    pub(crate) fn expect_end(&mut self) -> Option<i32> {
        let status = until_some("the program has ended", || {
            self.process.try_wait().expect("wait for the child")
        });
        status.code()
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.process)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("send the signal");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // Ignore errors because the process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("--- {:?} printed {:#?}", self.process, self.lines());
        }
    }
}

fn read_lines(pipe: impl Read + Send + 'static, lines: &Arc<Mutex<Vec<String>>>) {
    let lines = Arc::clone(lines);
    std::thread::spawn(move || {
        for line in BufReader::new(pipe).lines().map_while(Result::ok) {
            lines.lock().expect("not poisoned").push(line);
        }
    });
}

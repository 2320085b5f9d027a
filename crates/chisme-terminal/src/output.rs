//! Writes the output of commands. If the reader of stdout has closed the pipe, the command ends
//! with status 0, unless it has other work to finish. A failed write to stderr is ignored.
//!
//! Lines often quote text from other hosts, which could manipulate the terminal. So the functions
//! that write a line escape it, and their callers need not. The others escape what JSON has left
//! raw.

use std::io::{self, Write};

use anyhow::Context;

use crate::escape::{escape_controls, escape_output};

/// Writes to stdout. Exits with status 0 if the reader has closed the pipe.
///
/// # Errors
/// If stdout cannot be written for any other reason, such as a full disk.
pub fn out(text: &str) -> anyhow::Result<()> {
    if !write_stdout(text)? {
        std::process::exit(0);
    }
    Ok(())
}

/// Writes to stdout. Continues if the reader has closed the pipe, for a command that has other work
/// to finish.
///
/// # Errors
/// If stdout cannot be written for any other reason, such as a full disk.
pub fn out_if_read(text: &str) -> anyhow::Result<()> {
    write_stdout(text).map(drop)
}

/// Writes to stdout. Returns false if the reader has closed the pipe.
fn write_stdout(text: &str) -> anyhow::Result<bool> {
    let text = escape_output(text);
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        other => other.map(|()| true).context("cannot write to stdout"),
    }
}

/// Like [`out`], for one line of text, whose control characters are escaped.
///
/// # Errors
/// As [`out`].
pub fn out_line(line: &str) -> anyhow::Result<()> {
    out(&format!("{}\n", escape_controls(line)))
}

/// Writes a line to stderr, with its control characters escaped. `eprintln!` would panic if the
/// reader has closed the pipe.
pub fn complain(line: &str) {
    let line = escape_controls(line);
    // Ignore write errors, because there is nowhere left to report them.
    _ = io::stderr().lock().write_all(format!("{line}\n").as_bytes());
}

/// Like [`complain`], for text that has several lines.
pub fn complain_lines(text: &str) {
    text.lines().for_each(complain);
}

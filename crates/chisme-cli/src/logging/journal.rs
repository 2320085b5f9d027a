//! Gives each log line a priority if stderr goes to systemd's journal (`sd-daemon(3)`).

use std::io::{self, Write};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::log_writer::LogWriter;

/// Returns whether stderr is connected to the journal. The variable alone does not prove that,
/// because a process inherits it even if its stderr is redirected (`systemd.exec(5)`).
pub(crate) fn has_stderr() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else { return false };
    let Ok(stderr) = rustix::fs::fstat(io::stderr()) else { return false };
    stream == format!("{}:{}", stderr.st_dev, stderr.st_ino)
}

/// Returns what a line must begin with, so that the journal gives it the priority of `level`.
pub(crate) const fn prefix(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

/// Sends lines to the log, each with the prefix of its level.
pub(super) struct Journal(pub(super) LogWriter);

pub(super) struct Entry<'a> {
    log: &'a LogWriter,
    level: Level,
}

impl<'a> MakeWriter<'a> for Journal {
    type Writer = Entry<'a>;

    fn make_writer(&'a self) -> Entry<'a> {
        Entry { log: &self.0, level: Level::INFO }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Entry<'a> {
        Entry { log: &self.0, level: *event.level() }
    }
}

/// Treats each write as one event, since `tracing` writes a whole event at a time.
impl Write for Entry<'_> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let mut lines = Vec::new();
        for line in event.split_inclusive(|byte| *byte == b'\n') {
            lines.extend(prefix(self.level).bytes());
            lines.extend(line);
        }
        self.log.send(lines);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

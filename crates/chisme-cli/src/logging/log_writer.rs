//! Non-blocking output: lines go through a bounded queue to a writer thread.
//! If the reader of a pipe is too slow, lines are dropped instead of delaying the node.
//!
//! tracing-appender 0.2 has a similar queue, but prints a message to stdout if the queue is full at
//! exit. An agent whose stdout is not being read would hang there.

use std::io::{self, BufWriter, ErrorKind, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use chisme_terminal::escape_output;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// How long a process that exits waits for its last lines to be written.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of queued lines. Further lines are dropped and counted.
const MAX_WAITING_LINES: usize = 4096;

/// The maximum size of a batch of lines. On Linux, pipe writes up to this size (`PIPE_BUF`) are not
/// interleaved with other writers' output.
const MAX_WRITE_BYTES: usize = 4096;

/// How often to try again while the sink is full.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The stack size of the writer thread.
const THREAD_STACK_BYTES: usize = 64 * 1024;

/// Sends lines to a thread that writes them. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct LogWriter {
    queue: Sender<Message>,
    dropped: Arc<AtomicU64>,
}

enum Message {
    Line(Vec<u8>),
    Flush(SyncSender<()>),
}

impl LogWriter {
    /// Spawns a thread that writes lines to `sink` and flushes whenever the queue is empty.
    pub(crate) fn to(name: &str, sink: impl Write + Send + 'static) -> io::Result<Self> {
        // Use tokio's channel because std's bounded channel allocates its full capacity up front.
        let (queue, waiting) = channel(MAX_WAITING_LINES);
        std::thread::Builder::new()
            .name(name.to_owned())
            .stack_size(THREAD_STACK_BYTES)
            .spawn(move || write_all(sink, waiting))?;
        Ok(Self { queue, dropped: Arc::default() })
    }

    /// Queues `line`, which must include its line ending. Never blocks.
    pub(crate) fn send(&self, line: Vec<u8>) {
        if let Err(TrySendError::Full(_)) = self.queue.try_send(Message::Line(line)) {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the number of dropped lines.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Waits up to `limit` for the queued lines to be written. Does not wait if the queue is full.
    pub(crate) fn flush(&self, limit: Duration) {
        let (done, wait) = sync_channel(1);
        if self.queue.try_send(Message::Flush(done)).is_ok() {
            // Flushing is best effort, so ignore a timeout.
            _ = wait.recv_timeout(limit);
        }
    }
}

/// Writes lines until the last sender is dropped.
///
/// Errors are ignored, because there is nowhere to report them. Later lines are still tried, since
/// a named pipe can get a new reader.
fn write_all(sink: impl Write, mut waiting: Receiver<Message>) {
    let mut sink = BufWriter::with_capacity(MAX_WRITE_BYTES, Blocking(sink));
    while let Some(message) = waiting.blocking_recv() {
        match message {
            Message::Line(line) => {
                _ = sink.write_all(escape_output(&String::from_utf8_lossy(&line)).as_bytes());
            }
            Message::Flush(done) => {
                _ = sink.flush();
                _ = done.try_send(());
            }
        }
        if waiting.is_empty() {
            _ = sink.flush();
        }
    }
}

/// Waits while a sink is full, so that a full disk or non-blocking pipe acts like a slow reader: no
/// line is cut off, and lines that do not fit in the queue are counted.
struct Blocking<W>(W);

impl<W: Write> Write for Blocking<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        retry_while_full(|| self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        retry_while_full(|| self.0.flush())
    }
}

fn retry_while_full<T>(mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        let result = write();
        match result.as_ref().map_err(io::Error::kind) {
            Err(ErrorKind::WouldBlock | ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                std::thread::sleep(RETRY_INTERVAL);
            }
            _ => return result,
        }
    }
}

/// Treats each write as one line, since `tracing` writes a whole log line at a time.
impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.send(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::mpsc::{Receiver, channel};

    use super::*;

    #[derive(Clone, Default)]
    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("not poisoned").write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// A sink that blocks until it receives a message.
    struct Stuck(Receiver<()>);

    impl Write for Stuck {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            _ = self.0.recv();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// A sink that takes at most [`MAX_WRITE_BYTES`] at a time, and fails every second write.
    struct Unreliable {
        error: ErrorKind,
        writes: usize,
        written: Shared,
    }

    impl Unreliable {
        /// Starts a writer for such a sink, and returns it with what the sink has received.
        fn start(error: ErrorKind) -> (LogWriter, Shared) {
            let written = Shared::default();
            let sink = Self { error, writes: 0, written: written.clone() };
            (LogWriter::to("test", sink).expect("started"), written)
        }
    }

    impl Write for Unreliable {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.writes += 1;
            if self.writes % 2 == 1 {
                return Err(self.error.into());
            }
            self.written.write(&bytes[..bytes.len().min(MAX_WRITE_BYTES)])
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct Closed;

    impl Write for Closed {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(ErrorKind::BrokenPipe.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn lines_are_written_in_order() {
        let sink = Shared::default();
        let lines = LogWriter::to("test", sink.clone()).expect("started");
        lines.send(b"one\n".to_vec());
        lines.send(b"two\n".to_vec());
        lines.flush(Duration::from_secs(10));
        assert_eq!(*sink.0.lock().expect("not poisoned"), b"one\ntwo\n");
    }

    #[test]
    fn stuck_reader_loses_lines_without_blocking() {
        let (_go, wait) = channel();
        let lines = LogWriter::to("test", Stuck(wait)).expect("started");
        for _ in 0..MAX_WAITING_LINES + 10 {
            // Make each line as large as the write buffer. Otherwise the writer thread would
            // dequeue several lines before blocking.
            lines.send(vec![b'\n'; MAX_WRITE_BYTES]);
        }
        // The writer thread may already have taken one line.
        assert!((9..=10).contains(&lines.dropped()), "{}", lines.dropped());
    }

    #[test]
    fn full_sink_gets_the_whole_line_once_it_has_room() {
        for error in [ErrorKind::WouldBlock, ErrorKind::StorageFull, ErrorKind::QuotaExceeded] {
            let (lines, written) = Unreliable::start(error);
            let line = format!("{}\n", "x".repeat(MAX_WRITE_BYTES));
            lines.send(line.clone().into_bytes());
            lines.flush(Duration::from_secs(10));
            assert_eq!(written.0.lock().expect("not poisoned").len(), line.len(), "{error}");
        }
    }

    #[test]
    fn writing_resumes_after_an_error() {
        let (lines, written) = Unreliable::start(ErrorKind::BrokenPipe);
        for line in ["one\n", "two\n", "three\n"] {
            lines.send(line.into());
            lines.flush(Duration::from_secs(10));
        }
        assert!(written.0.lock().expect("not poisoned").starts_with(b"one\ntwo\n"));
    }

    #[test]
    fn closed_sink_does_not_fill_queue() {
        let lines = LogWriter::to("test", Closed).expect("started");
        for _ in 0..3 * MAX_WAITING_LINES {
            lines.send(b"line\n".to_vec());
            lines.flush(Duration::from_secs(10));
        }
        assert_eq!(lines.dropped(), 0);
    }

    #[test]
    fn bidirectional_and_c1_characters_are_escaped_and_colours_are_kept() {
        let (reader, writer) = io::pipe().expect("a pipe");
        LogWriter::to("test", writer).expect("a thread").send("\x1b[1m\u{9b}\u{202e}\n".into());
        assert_eq!(io::read_to_string(reader).expect("text"), "\x1b[1m\\u009b\\u202e\n");
    }
}

//! Seeds from the output of a command: `--connect exec:COMMAND`.
//!
//! A lookup returns the cached output and requests another run. Runs are rate-limited, and a change
//! in the output triggers a new lookup. After the first run, neither a slow command nor the rate
//! limit delays the other seeds.

use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use chisme::Cluster;
use chisme::internal::Resolver;
use chisme::seed::{SeedError, SeedFuture, SeedSource};
use chisme_terminal::io_message;
use tokio::io::{AsyncRead, AsyncReadExt, copy, sink};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::api::formats::command_name;
use crate::services::shell::{self, ProcessGroup};

/// The minimum delay between runs, to avoid being throttled by cloud APIs. The delay doubles on
/// repeated failures, up to [`MAX_PAUSE`], and up to 25% jitter is added.
const MIN_PAUSE: Duration = Duration::from_secs(15);
const MAX_PAUSE: Duration = Duration::from_secs(120);

const TIME_LIMIT: Duration = Duration::from_secs(20);

/// The maximum size of the command's output. The limit applies to stdout and stderr separately.
const MAX_OUTPUT_BYTES: usize = 64 << 10;

/// The maximum length of the stderr line quoted in an error.
const MAX_MESSAGE_CHARS: usize = 200;

/// The maximum number of pipes that stay open for processes that the command has left running.
const MAX_OPEN_PIPES: usize = 16;

/// The command's stdout, or why it has failed.
type Outcome = Result<String, SeedError>;

/// A seed source backed by a shell command. Dropping the last clone kills the command.
#[derive(Clone)]
pub(super) struct CommandSeeds {
    name: String,
    resolver: Resolver,
    wanted: Arc<Notify>,
    /// The latest outcome, or `None` until the first run has finished.
    last: watch::Receiver<Option<Outcome>>,
    _task: Arc<JoinSet<()>>,
}

impl CommandSeeds {
    /// Spawns the task that runs the command. The first run waits until `node` is `Some`.
    pub(super) fn start(
        command: &str,
        resolver: Resolver,
        node: watch::Receiver<Option<Cluster>>,
    ) -> Self {
        let wanted = Arc::new(Notify::new());
        let (outcomes, last) = watch::channel(None);
        let mut task = JoinSet::new();
        task.spawn(run_on_demand(command.to_owned(), node, Arc::clone(&wanted), outcomes));
        Self { name: command_name(command), resolver, wanted, last, _task: Arc::new(task) }
    }
}

impl SeedSource for CommandSeeds {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        self.wanted.notify_one();
        let mut last = self.last.clone();
        Box::pin(async move {
            _ = last.wait_for(Option::is_some).await;
            let outcome = last.borrow().clone().ok_or(SeedError::Timeout)?;
            self.resolver.resolve_list(&outcome?).await
        })
    }
}

async fn run_on_demand(
    command: String,
    mut node: watch::Receiver<Option<Cluster>>,
    wanted: Arc<Notify>,
    outcomes: watch::Sender<Option<Outcome>>,
) {
    _ = node.wait_for(Option::is_some).await;
    let Some(cluster) = node.borrow().clone() else { return };
    let mut failures = 0;
    let mut open_pipes = JoinSet::new();
    loop {
        wanted.notified().await;
        let outcome = match timeout(TIME_LIMIT, run(&command, &cluster, &mut open_pipes)).await {
            Ok(outcome) => outcome,
            Err(_) => Err(SeedError::Other(format!("the command was killed after {TIME_LIMIT:?}"))),
        };
        failures = if outcome.is_ok() { 0 } else { failures + 1 };
        let last = outcomes.send_replace(Some(outcome.clone()));
        // Refresh the seeds if the output changed. Ignore the order of the output: each refresh
        // requests another run, so a command that shuffles its output would keep triggering itself.
        if last.is_none_or(|last| words(&last) != words(&outcome)) {
            // Ignore the error, which only occurs if the node has stopped.
            _ = cluster.refresh_seeds().await;
        }
        sleep(pause(failures).mul_f64(rand::random_range(1.0..1.25))).await;
    }
}

fn words(outcome: &Outcome) -> Result<BTreeSet<&str>, &SeedError> {
    outcome.as_ref().map(|output| output.split_whitespace().collect())
}

/// Returns the delay after `failures` consecutive failures, without jitter.
fn pause(failures: u32) -> Duration {
    MIN_PAUSE.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1))).min(MAX_PAUSE)
}

/// Runs the command until it exits. Its pipes may stay open for longer, for example in a tunnel.
async fn run(command: &str, cluster: &Cluster, open_pipes: &mut JoinSet<()>) -> Outcome {
    let address = cluster.snapshot().local().addr();
    let mut shell = shell::command(command);
    shell.env("CHISME_NODE_NAME", cluster.name().as_str());
    shell.env("CHISME_NODE_ADDRESS", address.map(|addr| addr.to_string()).unwrap_or_default());
    shell.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut shell = shell
        .spawn()
        .map_err(|error| SeedError::Other(format!("cannot start sh: {}", io_message(&error))))?;
    let group = ProcessGroup::of(&shell);
    let mut stdout = Capture::new(shell.stdout.take().expect("the stream is piped"));
    let mut stderr = Capture::new(shell.stderr.take().expect("the stream is piped"));
    let status = tokio::select! {
        status = group.wait(&mut shell) => status.map_err(io_error)?,
        Err(error) = stdout.read_to_end() => return Err(error),
        Err(error) = stderr.read_to_end() => return Err(error),
    };
    let stdout = stdout.finish(open_pipes)?;
    let stderr = stderr.finish(open_pipes)?;
    if status.success() {
        return Ok(stdout);
    }
    let last_line = stderr.trim().lines().last().unwrap_or("no message");
    let printable = last_line.chars().filter(|character| !character.is_control());
    let output = printable.take(MAX_MESSAGE_CHARS).collect();
    Err(SeedError::Command { cause: format!("the command has failed ({status})"), output })
}

fn io_error(error: std::io::Error) -> SeedError {
    SeedError::Other(io_message(&error))
}

/// One output stream of a command.
struct Capture<Pipe> {
    pipe: Pipe,
    bytes: Vec<u8>,
}

impl<Pipe: AsyncRead + AsFd + Unpin + Send + 'static> Capture<Pipe> {
    const fn new(pipe: Pipe) -> Self {
        Self { pipe, bytes: Vec::new() }
    }

    /// Reads until the pipe closes. Cancel safe.
    async fn read_to_end(&mut self) -> Result<(), SeedError> {
        while self.pipe.read_buf(&mut self.bytes).await.map_err(io_error)? > 0 {
            self.check_size()?;
        }
        Ok(())
    }

    /// Returns everything that has been written so far, without waiting.
    fn finish(mut self, open_pipes: &mut JoinSet<()>) -> Outcome {
        // Read the non-blocking pipe directly, because tokio may not have seen the last write yet.
        let mut chunk = [0; 4096];
        while let Ok(len @ 1..) = rustix::io::read(&self.pipe, &mut chunk) {
            self.bytes.extend(&chunk[..len]);
            self.check_size()?;
        }
        // Discard later output. A closed pipe would kill its writer with SIGPIPE.
        while open_pipes.try_join_next().is_some() {}
        if open_pipes.len() < MAX_OPEN_PIPES {
            open_pipes.spawn(async move { _ = copy(&mut self.pipe, &mut sink()).await });
        }
        Ok(String::from_utf8_lossy(&self.bytes).into_owned())
    }

    fn check_size(&self) -> Result<(), SeedError> {
        if self.bytes.len() > MAX_OUTPUT_BYTES {
            let message = format!("the command has printed more than {MAX_OUTPUT_BYTES} bytes");
            return Err(SeedError::Other(message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_after_repeated_failures() {
        let seconds = [0, 1, 2, 3, 4, u32::MAX].map(|failures| pause(failures).as_secs());
        assert_eq!(seconds, [15, 15, 30, 60, 120, 120]);
    }
}

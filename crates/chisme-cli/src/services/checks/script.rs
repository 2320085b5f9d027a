//! Script checks: `exec:COMMAND`.

use tokio::io::{AsyncReadExt, copy, sink};
use tokio::net::unix::pipe;
use tokio::sync::Semaphore;

use super::excerpt::Excerpt;
use super::tcp::Failure;
use crate::services::desired::check::{CheckResult, ExitOne, Health};
use crate::services::shell::{self, ProcessGroup};

/// The default capacity of a pipe, and thus the most that is still unread when a script exits.
const PIPE_BYTES: usize = 64 << 10;

/// The maximum number of pipes that stay open for processes that scripts have left running.
const MAX_OPEN_PIPES: usize = 16;

static OPEN_PIPES: Semaphore = Semaphore::const_new(MAX_OPEN_PIPES);

/// Runs a shell command until it exits, and adds its stdout and stderr to `output`.
pub(super) async fn check(
    command: &str,
    exit_one: ExitOne,
    output: &mut Excerpt,
) -> Result<CheckResult, Failure> {
    let (reader, writer) = std::io::pipe()?;
    let mut pipe = pipe::Receiver::from_owned_fd(reader.into())?;
    // Keep the command out of the shell's arguments, where `pgrep -f NAME` would find itself.
    let mut shell = shell::command(r#"eval "$CHECK_COMMAND""#)
        .env("CHECK_COMMAND", command)
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()?;
    let read = async {
        let mut chunk = vec![0; 4096];
        while let Ok(len @ 1..) = pipe.read(&mut chunk).await {
            output.push(&chunk[..len]);
        }
        std::future::pending().await
    };
    let status = tokio::select! {
        status = ProcessGroup::of(&shell).wait(&mut shell) => status?,
        never = read => never,
    };
    finish(pipe, output);
    match (status.code(), exit_one) {
        (Some(0), _) => Ok(CheckResult::new(Health::Passing, "")),
        (Some(1), ExitOne::Warns) => Ok(CheckResult::new(Health::Warning, status.to_string())),
        _ => Err(status.to_string().into()),
    }
}

/// Reads what is left in the pipe, without waiting for background processes that still hold it.
fn finish(mut pipe: pipe::Receiver, output: &mut Excerpt) {
    // Read the non-blocking pipe directly, because tokio may not have seen the last write yet.
    let mut rest = vec![0; PIPE_BYTES];
    match rustix::io::read(&pipe, &mut rest[..]) {
        Ok(0) => return,
        Ok(len) => output.push(&rest[..len]),
        Err(_) => {}
    }
    // Discard later output. A closed pipe would kill its writer with SIGPIPE.
    if let Ok(permit) = OPEN_PIPES.try_acquire() {
        tokio::spawn(async move {
            _ = copy(&mut pipe, &mut sink()).await;
            drop(permit);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn cancelled_command_is_killed_with_its_children() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let path = dir.path().join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&path).status();
        assert!(made.expect("mkfifo starts").success());
        // The shell's child holds the FIFO open, so EOF proves that the child has exited.
        let command = format!("sleep 100 >'{}' | cat", path.display());
        let mut output = Excerpt::default();
        let mut pipe = tokio::select! {
            ended = check(&command, ExitOne::Fails, &mut output) => panic!("{ended:?}"),
            opened = tokio::fs::File::open(&path) => opened.expect("the child has started"),
        };
        let closed = timeout(Duration::from_secs(60), pipe.read(&mut [0; 1])).await;
        assert!(matches!(closed, Ok(Ok(0))), "the child runs on");
    }

    #[tokio::test]
    #[ignore = "needs pgrep"]
    async fn process_check_does_not_find_its_own_shell() {
        let script = "pgrep -f no-such-daemon-4747 && echo found";
        let error = check(script, ExitOne::Fails, &mut Excerpt::default())
            .await
            .expect_err("no such process");
        assert_eq!(error.to_string(), "exit status: 1");
    }

    #[tokio::test]
    async fn long_output_keeps_both_ends() {
        let mut output = Excerpt::default();
        let script = "echo first; seq 100000; echo last >&2; exit 2";
        check(script, ExitOne::Fails, &mut output).await.expect_err("the script fails");
        let text = output.into_text();
        assert!(text.starts_with("first") && text.ends_with("last") && text.len() < 600, "{text}");
    }

    #[tokio::test]
    async fn background_process_neither_delays_the_check_nor_gets_sigpipe() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let path = dir.path().display();
        let script = format!("cd '{path}'; mkfifo go; (cat go && touch survived) &");
        let finished = async {
            check(&script, ExitOne::Fails, &mut Excerpt::default())
                .await
                .expect("the script succeeds");
            tokio::fs::write(dir.path().join("go"), "late output").await.expect("written");
            while !dir.path().join("survived").exists() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), finished).await.expect("the process has survived");
    }
}

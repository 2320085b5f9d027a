//! Runs shell commands for health checks and seeds.

use std::io;
use std::process::{ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};

use crate::config::flags::remove_secrets;
use crate::process::systemd;

/// Builds an `sh -c` command that runs in its own process group, with secrets removed from its
/// environment.
pub(crate) fn command(text: &str) -> Command {
    let mut shell = Command::new("sh");
    remove_secrets(shell.as_std_mut());
    // Otherwise the command could tell systemd that the agent is ready, or is stopping.
    shell.env_remove(systemd::SOCKET_VARIABLE);
    shell.args(["-c", text]).process_group(0).stdin(Stdio::null());
    shell
}

/// A guard that kills a command's process group if dropped before the shell has exited.
pub(crate) struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    pub(crate) fn of(shell: &Child) -> Self {
        Self(shell.id().and_then(|id| Pid::from_raw(id.cast_signed())))
    }

    pub(crate) async fn wait(mut self, shell: &mut Child) -> io::Result<ExitStatus> {
        let status = shell.wait().await?;
        self.0 = None;
        Ok(status)
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // Ignore errors because the processes may have already exited.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

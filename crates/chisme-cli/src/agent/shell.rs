//! Runs the shell commands of health checks and seeds.

use std::io;
use std::process::{ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};

use crate::config::secret_variables::remove_secrets;

/// Returns a shell that runs `text` in a process group of its own, without the cookie.
pub(super) fn command(text: &str) -> Command {
    let mut shell = Command::new("sh");
    remove_secrets(shell.as_std_mut());
    shell.args(["-c", text]).process_group(0).stdin(Stdio::null());
    shell
}

/// The processes of a command. Dropping it before the shell has ended kills them.
pub(super) struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    pub(super) fn of(shell: &Child) -> Self {
        Self(shell.id().and_then(|id| Pid::from_raw(id.cast_signed())))
    }

    pub(super) async fn wait(mut self, shell: &mut Child) -> io::Result<ExitStatus> {
        let status = shell.wait().await?;
        self.0 = None;
        Ok(status)
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // They may have ended meanwhile.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

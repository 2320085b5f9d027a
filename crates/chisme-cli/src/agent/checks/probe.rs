//! Runs a health check once: by HTTP, TCP, gRPC or a shell command.

use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::process::Stdio;

use chisme_terminal::system;
use rustix::process::{Pid, Signal, kill_process_group};

use super::http::get;
use super::tcp::{connect, is_resource_exhaustion};
use super::tls::Verification;
use crate::api::health_check::Check;

impl Check {
    /// Runs the check once. The error says why the service does not work.
    pub(super) async fn run(&self, verification: Verification) -> Result<Outcome, String> {
        match self {
            Self::Http(uri) => {
                let status = match get(uri, verification).await {
                    Ok(status) => status,
                    Err(error) if is_resource_exhaustion(&*error) => return Ok(Outcome::Unknown),
                    Err(error) => return Err(reason(&*error)),
                };
                if (200..400).contains(&status) {
                    Ok(Outcome::Works(None))
                } else {
                    Err(format!("HTTP status {status}"))
                }
            }
            Self::Port => Err("this check needs a service".to_owned()),
            Self::Tcp(server) => match connect(server.clone()).await {
                Ok(_) => Ok(Outcome::Works(None)),
                Err(error) if is_resource_exhaustion(&error) => Ok(Outcome::Unknown),
                Err(error) => Err(system(&error)),
            },
            #[cfg(feature = "grpc")]
            Self::Grpc { server, service } => match super::grpc::check(server, service).await {
                Ok(()) => Ok(Outcome::Works(None)),
                Err(error) if is_resource_exhaustion(&*error) => Ok(Outcome::Unknown),
                Err(error) => Err(reason(&*error)),
            },
            #[cfg(not(feature = "grpc"))]
            Self::Grpc { .. } => {
                Err(crate::api::health_check::ParseCheckError::WithoutGrpc.to_string())
            }
            Self::Command(command) => {
                let mut shell = tokio::process::Command::new("sh");
                // A check may come from a program that does not know the cookie.
                crate::config::secret_variables::remove_secrets(shell.as_std_mut());
                shell.args(["-c", command]).process_group(0);
                shell.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
                let mut shell = match shell.spawn() {
                    Ok(shell) => shell,
                    Err(error) if is_resource_exhaustion(&error) => return Ok(Outcome::Unknown),
                    Err(error) => return Err(system(&error)),
                };
                let mut group =
                    ProcessGroup(shell.id().and_then(|id| Pid::from_raw(id.cast_signed())));
                let status = shell.wait().await.map_err(|error| system(&error))?;
                group.0 = None;
                if status.success() { Ok(Outcome::Works(None)) } else { Err(status.to_string()) }
            }
        }
    }
}

/// The result of a check of a service that has not failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// With the address to publish, if the service does not listen at all addresses of its node.
    Works(Option<IpAddr>),
    /// The check could not begin.
    Unknown,
}

/// The processes of a command. Dropping it kills them.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // They may have ended meanwhile.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

fn reason(error: &(dyn Error + 'static)) -> String {
    match error.downcast_ref::<io::Error>() {
        Some(error) => system(error),
        None => chisme_terminal::with_causes(error),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncReadExt;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn command_that_is_given_up_is_killed_with_its_children() {
        let dir = tempfile::tempdir().expect("made");
        let path = dir.path().join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&path).status();
        assert!(made.expect("mkfifo starts").success());
        // A child of the shell keeps the pipe open for as long as it lives.
        let check = Check::Command(format!("sleep 100 >{} | cat", path.display()));
        let mut pipe = tokio::select! {
            ended = check.run(Verification::Skip) => panic!("{ended:?}"),
            opened = tokio::fs::File::open(&path) => opened.expect("the child has started"),
        };
        let closed = timeout(Duration::from_secs(60), pipe.read(&mut [0; 1])).await;
        assert!(matches!(closed, Ok(Ok(0))), "the child runs on");
    }
}

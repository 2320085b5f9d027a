//! `chisme connect`: makes the agent join a peer.

use std::process::ExitCode;

use chisme::internal::Seed;
use chisme_terminal::{complain, out};

use crate::api::members::describe_contacts;
use crate::client::connection::Client;

/// Runs `chisme connect`.
pub(crate) async fn connect(agent: &Client, peer: &Seed) -> anyhow::Result<ExitCode> {
    let answer = agent.connect(peer).await?;
    if !answer.connected {
        for line in describe_contacts(&answer.contacts) {
            complain(&line);
        }
    }
    if let Some(error) = &answer.error {
        complain(error);
    } else if answer.contacts.is_empty() {
        complain(&format!("{peer}: no address to try"));
    }
    out(&format!("{}\n", answer.connected))?;
    Ok(if answer.connected { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

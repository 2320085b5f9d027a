//! `chisme connect`: makes the agent join a peer.

use std::net::SocketAddr;
use std::process::ExitCode;

use chisme::seed::Seed;
use chisme_terminal::{complain, out};

use crate::api::members::ContactRow;
use crate::client::connection::Client;

/// Runs `chisme connect`.
pub(crate) async fn connect(agent: &Client, peer: &Seed) -> anyhow::Result<ExitCode> {
    let answer = agent.connect(peer).await?;
    if !answer.connected {
        for line in reasons(&answer.contacts) {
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

/// Formats the failed connection attempts. Addresses that failed for the same reason share a line.
fn reasons(contacts: &[ContactRow]) -> Vec<String> {
    let mut reasons: Vec<(&str, Vec<SocketAddr>)> = Vec::new();
    for contact in contacts {
        if matches!(contact.result.as_str(), "joined" | "already_known") {
            continue;
        }
        match reasons.iter_mut().find(|(detail, _)| *detail == contact.detail) {
            Some((_, addrs)) => addrs.push(contact.addr),
            None => reasons.push((&contact.detail, vec![contact.addr])),
        }
    }
    let mut lines = Vec::new();
    for (detail, addrs) in reasons {
        lines.push(match addrs.as_slice() {
            [first, others @ .., last] if others.len() > 1 => {
                format!("{first} ... {last} ({} addresses): {detail}", addrs.len())
            }
            few => {
                let few: Vec<String> = few.iter().map(ToString::to_string).collect();
                format!("{}: {detail}", few.join(" "))
            }
        });
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_with_same_reason_share_line() {
        let row = |port: u16, result: &str, detail: &str| ContactRow {
            addr: ([127, 0, 0, 1], port).into(),
            result: result.to_owned(),
            detail: detail.to_owned(),
        };
        let mut contacts: Vec<_> = (1..=5).map(|port| row(port, "no_answer", "silent")).collect();
        contacts.insert(2, row(7, "ourselves", "leads back"));
        contacts.push(row(8, "joined", "fine"));
        assert_eq!(
            reasons(&contacts),
            ["127.0.0.1:1 ... 127.0.0.1:5 (5 addresses): silent", "127.0.0.1:7: leads back"]
        );
        assert_eq!(reasons(&contacts[..2]), ["127.0.0.1:1 127.0.0.1:2: silent"]);
    }
}

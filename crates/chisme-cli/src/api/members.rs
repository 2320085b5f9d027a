//! Request and response types for the connect, ping, forget and block endpoints.

use std::net::SocketAddr;

use chisme::internal::{ContactReport, ContactResult};
use serde::{Deserialize, Serialize};

/// A peer to connect to.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct ConnectRequest {
    /// The peer, written in the same way as a seed: an address, a DNS name, an SRV name or
    /// `name@host`.
    pub(crate) peer: String,
}

/// The result of a connect request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Connected))]
pub(crate) struct ConnectAnswer {
    /// Whether the agent joined a peer, or the peer was already a member.
    pub(crate) connected: bool,
    /// The result for each address.
    pub(crate) contacts: Vec<ContactRow>,
    /// If there was no address to try, the reason why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) error: Option<String>,
}

/// The result of contacting one address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Contact))]
pub(crate) struct ContactRow {
    /// The peer's address.
    #[cfg_attr(test, schema(value_type = String))]
    pub(crate) addr: SocketAddr,
    /// `joined`, `already_known`, `ourselves`, `other_node`, `refused`, `port_closed`,
    /// `no_greeting`, `ignored`, `no_answer`, `not_allowed`, `too_many_dials` or, for a seed,
    /// `pending`.
    pub(crate) result: String,
    /// The result as human-readable text.
    pub(crate) detail: String,
}

/// A member to ping.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct PingRequest {
    /// The member: `name@host`, or only its name or host if that is unique.
    pub(crate) name: String,
}

/// A request to permanently remove a member that is down.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct ForgetRequest {
    /// The member: `name@host`, or only its name or host if that is unique.
    pub(crate) name: String,
}

/// The result of a ping: the round-trip time or an error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RoundTrip))]
pub(crate) struct PingAnswer {
    /// The round-trip time in nanoseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) rtt_ns: Option<u64>,
    /// Why the ping failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) error: Option<String>,
}

/// Addresses to block. Replaces the previous list.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BlockRequest {
    /// The addresses to block. An empty list unblocks all addresses.
    pub(crate) addrs: Vec<SocketAddr>,
}

impl ContactRow {
    /// Returns whether the handshake has timed out.
    pub(crate) fn is_unanswered(&self) -> bool {
        matches!(self.result.as_str(), "port_closed" | "no_greeting" | "ignored" | "no_answer")
    }

    pub(crate) fn of(report: &ContactReport) -> Self {
        let result = match &report.result {
            ContactResult::Joined(_) => "joined",
            ContactResult::AlreadyKnown(_) => "already_known",
            ContactResult::Ourselves => "ourselves",
            ContactResult::OtherNode(_) => "other_node",
            ContactResult::Refused(_) => "refused",
            ContactResult::Pending => "pending",
            ContactResult::PortClosed => "port_closed",
            ContactResult::NoGreeting => "no_greeting",
            ContactResult::Ignored(_) => "ignored",
            ContactResult::NoAnswer => "no_answer",
            ContactResult::NotAllowed => "not_allowed",
            ContactResult::TooManyDials => "too_many_dials",
            _ => "unknown",
        };
        let detail = report.result.to_string();
        Self { addr: report.addr, result: result.to_owned(), detail }
    }
}

/// Formats the findings. Addresses with the same finding share a line.
pub(crate) fn describe_contacts<'a>(
    contacts: impl IntoIterator<Item = &'a ContactRow>,
) -> Vec<String> {
    let mut groups: Vec<(&str, Vec<SocketAddr>)> = Vec::new();
    for contact in contacts {
        let finding = if contact.result == "joined" { "joined" } else { &contact.detail };
        match groups.iter_mut().find(|(known, _)| *known == finding) {
            Some((_, addrs)) => addrs.push(contact.addr),
            None => groups.push((finding, vec![contact.addr])),
        }
    }
    let mut lines = Vec::new();
    for (finding, addrs) in groups {
        lines.push(match addrs.as_slice() {
            [first, others @ .., last] if others.len() > 1 => {
                format!("{first} ... {last} ({} addresses): {finding}", addrs.len())
            }
            few => {
                let few: Vec<String> = few.iter().map(ToString::to_string).collect();
                format!("{}: {finding}", few.join(" "))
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
        assert_eq!(
            describe_contacts(&contacts),
            ["127.0.0.1:1 ... 127.0.0.1:5 (5 addresses): silent", "127.0.0.1:7: leads back"]
        );
        assert_eq!(describe_contacts(&contacts[..2]), ["127.0.0.1:1 127.0.0.1:2: silent"]);
    }
}

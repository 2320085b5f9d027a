//! Request and response types for the connect, ping, forget and block endpoints.

use std::net::SocketAddr;

use chisme_proto::{ContactReport, ContactResult};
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
    /// `joined`, `already_known`, `ourselves`, `somebody_else`, `refused`, `no_answer` or
    /// `not_allowed`.
    pub(crate) result: String,
    /// The result as human-readable text.
    pub(crate) detail: String,
}

/// A member to ping.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct PingRequest {
    /// The member's name, as `name@host`.
    pub(crate) name: String,
}

/// A request to permanently remove a member that is down.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct ForgetRequest {
    /// The member's name, as `name@host`.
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
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct BlockRequest {
    /// The addresses to block. An empty list unblocks all addresses.
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub(crate) addrs: Vec<SocketAddr>,
}

impl ContactRow {
    pub(crate) fn of(report: &ContactReport) -> Self {
        let result = match &report.result {
            ContactResult::Joined(_) => "joined",
            ContactResult::AlreadyKnown(_) => "already_known",
            ContactResult::Ourselves => "ourselves",
            ContactResult::SomebodyElse(_) => "somebody_else",
            ContactResult::Refused(_) => "refused",
            ContactResult::NoAnswer => "no_answer",
            ContactResult::NotAllowed => "not_allowed",
            _ => "unknown",
        };
        let detail = report.result.to_string();
        Self { addr: report.addr, result: result.to_owned(), detail }
    }
}

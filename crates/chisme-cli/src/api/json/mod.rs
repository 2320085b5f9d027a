//! The stable JSON representation of members and services. `chisme members --json` prints it.
//!
//! Later versions may add fields.

mod down_cause;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::SystemTime;

use chisme::internal::{
    Location, MemberExt, NodeAddresses, Reason, agent_details, is_loopback_address, location,
};
use chisme::{MemberState, Reachability, ServiceStatus};
use serde::{Deserialize, Serialize};

pub(crate) use self::down_cause::DownCause;
use super::formats::{as_text, timestamp};

/// A cluster member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Member {
    /// The node name, `name@host`.
    pub(crate) name: String,
    /// `alive`, `suspect`, `down` or `left`.
    #[cfg_attr(test, schema(schema_with = schema::member_state))]
    #[serde(with = "as_text")]
    pub(crate) state: MemberState,
    /// Whether the member is suspect while its host's kernel still responds, which means that its
    /// process is frozen.
    pub(crate) busy: bool,
    /// Whether the member is listed as left because an operator removed it. Present only if true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) forgotten: bool,
    /// Why the member is down. Absent in every other state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) down_cause: Option<DownCause>,
    /// The member's addresses, IPv4 first. For a member with services, the addresses at which it
    /// responds to the queried node.
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub(crate) addrs: Vec<SocketAddr>,
    /// `unverified`, `translated` or `unreachable` if the member has services and no address is
    /// known to work, and `lossy` if it loses many of the queried node's packets. Absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) reachability: Option<String>,
    /// The share of the queried node's pings that a lossy member does not answer. It stays present
    /// if the member becomes unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) loss_percent: Option<u8>,
    /// The address at which the local host reaches this member's services. Present only for the
    /// queried node, if it advertises a NAT address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, nullable = false))]
    pub(crate) host_ip: Option<IpAddr>,
    /// `ipv4`, `ipv6`, `dual` or `none`.
    #[cfg_attr(test, schema(schema_with = schema::family))]
    pub(crate) family: String,
    /// When the member came up, went down or left (RFC 3339, UTC).
    #[cfg_attr(test, schema(value_type = String, format = DateTime))]
    #[serde(with = "timestamp")]
    pub(crate) since: SystemTime,
    /// The member's session, in hexadecimal.
    pub(crate) session: String,
    /// Whether the member is the queried node.
    pub(crate) local: bool,
    /// Whether the member is another node on the host of the queried node. Present only if true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) same_host: bool,
    /// The smoothed round-trip time to the member in microseconds, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) rtt_us: Option<u64>,
    /// Whether `tags` and `services` are empty because the queried node does not have them. Present
    /// only if true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) record_unknown: bool,
    /// The reason, which may be empty, if the member is in maintenance. Absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) maintenance: Option<String>,
    /// The member's tags. A member that is down or has left keeps its last tags for a while.
    pub(crate) tags: BTreeMap<String, String>,
    /// The member's services, sorted by id.
    pub(crate) services: Vec<Service>,
}

/// A service as its member registered it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Service {
    /// The service name.
    pub(crate) name: String,
    /// The service id, unique on its member. Defaults to the name.
    pub(crate) id: String,
    /// The service's own IP address or host name. Absent if the service uses its member's
    /// addresses.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) address: String,
    /// Present if the service uses only some of its member's addresses: `ipv4`, `ipv6`, or `first`
    /// for IPv4 if the caller can reach it, and otherwise IPv6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) node_addresses: Option<String>,
    /// The service's tags.
    pub(crate) tags: Vec<String>,
    /// The service version. Free text, may be empty.
    pub(crate) version: String,
    /// The service port, or 0 if it has none.
    pub(crate) port: u16,
    /// `starting`, `running`, `draining`, `paused`, `failing` or `warning`.
    #[cfg_attr(test, schema(schema_with = schema::service_status))]
    #[serde(with = "as_text")]
    pub(crate) status: ServiceStatus,
    /// Whether the service is slow to answer its health check. It then gets requests only if most
    /// instances are slow. Present only if true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) slow: bool,
    /// Why the agent has given the service its status or marked it as slow, such as
    /// `HTTP status 500` for a failing health check. Absent if there is nothing to explain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) reason: Option<String>,
    /// The service's weight in weighted selection.
    pub(crate) weight: u16,
    /// Free-form key-value metadata.
    pub(crate) metadata: BTreeMap<String, String>,
    /// Whether its agent has neither a health check nor a lease for the service, and so would not
    /// notice that it has stopped. Present only if true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) unchecked: bool,
}

/// An instance of a service, running on one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Instance {
    /// The member, `name@host`.
    pub(crate) node: String,
    /// The addresses of the service: its own or those of the member, with its port. Empty if it has
    /// no port, or if `service.address` is a host name or a loopback address of another host.
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub(crate) addrs: Vec<SocketAddr>,
    /// Whether the instance is on the queried node.
    pub(crate) local: bool,
    /// Why the instance gets no requests from the queried node's clients, such as `its member is
    /// suspected`. The text is meant for people. Absent if the instance gets requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) withheld: Option<String>,
    /// The service as that member registered it. If the member is down, the status is `failing`.
    pub(crate) service: Service,
    /// The member, without its tags and services, which each row would otherwise repeat.
    pub(crate) member: Member,
}

impl Member {
    /// Converts a member, omitting its tags and services.
    fn without_record(member: &chisme::Member) -> Self {
        Self {
            name: member.name.to_string(),
            state: member.state,
            busy: member.is_busy,
            forgotten: member.is_forgotten,
            down_cause: member.down_cause.as_ref().map(DownCause::from),
            addrs: member.addrs().collect(),
            reachability: match reachability(member) {
                Reachability::Reachable => None,
                other => Some(other.to_string()),
            },
            loss_percent: member.loss_percent,
            host_ip: member.service_ips().find(|&ip| member.addrs().all(|addr| addr.ip() != ip)),
            family: family(member).to_owned(),
            since: member.since,
            session: member.session.to_string(),
            local: member.is_local,
            same_host: member.is_on_this_host && !member.is_local,
            rtt_us: member.rtt().map(|rtt| u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX)),
            record_unknown: !member.is_record_known,
            maintenance: member.maintenance().map(str::to_owned),
            tags: BTreeMap::new(),
            services: Vec::new(),
        }
    }
}

fn family(member: &chisme::Member) -> &'static str {
    match (member.addr(), member.addrs().count()) {
        (None, _) => "none",
        (Some(SocketAddr::V4(_)), 1) => "ipv4",
        (Some(SocketAddr::V6(_)), 1) => "ipv6",
        _ => "dual",
    }
}

/// Returns a member's reachability. A node that is cut off reaches none of its peers, whatever
/// their last address tests have found.
fn reachability(member: &chisme::Member) -> Reachability {
    if member.is_cut_off() {
        return Reachability::Unreachable;
    }
    member.reachability
}

impl From<chisme::Member> for Member {
    fn from(member: chisme::Member) -> Self {
        Self {
            tags: member.tags().to_map(),
            services: member.services().map(Service::from).collect(),
            ..Self::without_record(&member)
        }
    }
}

impl From<&chisme::Service> for Service {
    fn from(service: &chisme::Service) -> Self {
        Self {
            name: service.name().to_owned(),
            id: service.id().to_owned(),
            address: service.address().unwrap_or_default().to_owned(),
            node_addresses: match location(service) {
                Location::Own(_) | Location::Node(NodeAddresses::All) => None,
                Location::Node(some) => Some(some.to_string()),
            },
            tags: service.tags().to_vec(),
            version: service.version().unwrap_or_default().to_owned(),
            port: service.port(),
            status: service.status(),
            slow: service.is_slow(),
            reason: service.reason().map(str::to_owned),
            weight: service.weight(),
            metadata: service.metadata().to_map(),
            unchecked: agent_details(service).is_unchecked,
        }
    }
}

impl Service {
    /// Returns whether the service has this name. Case does not matter, as in DNS.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }
}

impl Instance {
    /// Converts an instance that gets no requests for `reason`, if there is one.
    pub(crate) fn listed(instance: chisme::Instance, reason: Option<Reason>) -> Self {
        let mut json = Self::from(instance);
        json.withheld = reason.map(|reason| reason.to_string());
        if reason == Some(Reason::Down) {
            json.service.status = ServiceStatus::Failing;
            json.service.slow = false;
            json.service.reason.clone_from(&json.withheld);
        }
        json
    }

    /// Returns whether the service has a loopback address on another host.
    pub(crate) fn is_out_of_reach(&self) -> bool {
        !self.local && !self.member.same_host && is_loopback_address(&self.service.address)
    }
}

impl From<chisme::Instance> for Instance {
    fn from(instance: chisme::Instance) -> Self {
        Self {
            node: instance.member.name.to_string(),
            addrs: instance.addrs().collect(),
            local: instance.member.is_local,
            withheld: None,
            service: Service::from(&*instance.service),
            member: Member::without_record(&instance.member),
        }
    }
}

/// OpenAPI schemas for string fields with a fixed set of values.
#[cfg(test)]
mod schema {
    use utoipa::openapi::{ObjectBuilder, Type};

    pub(super) fn member_state() -> ObjectBuilder {
        one_of(&["alive", "suspect", "down", "left"], "Alive and suspected members count as up.")
    }

    pub(super) fn family() -> ObjectBuilder {
        one_of(&["ipv4", "ipv6", "dual", "none"], "The advertised address families.")
    }

    pub(super) fn service_status() -> ObjectBuilder {
        one_of(
            &["starting", "running", "draining", "paused", "failing", "warning"],
            "Only services with the status running or warning receive requests.",
        )
    }

    fn one_of(values: &[&str], description: &str) -> ObjectBuilder {
        let text = ObjectBuilder::new().schema_type(Type::String);
        text.enum_values(Some(values.iter().copied())).description(Some(description))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chisme::internal::Record;
    use chisme::test_util::{MemberFixture, variants};

    use super::*;

    fn to_json(member: &chisme::Member) -> String {
        serde_json::to_string(&Member::from(member.clone())).expect("serialize")
    }

    fn parse(json: &str) -> Member {
        serde_json::from_str(json).expect("valid")
    }

    #[test]
    fn member_round_trips_through_json() {
        let mut member = chisme::Member::started("n1@host", 1_795_132_800_000);
        member = member.with_addr(([10, 0, 0, 7], 4747).into());
        let record = Record::default().with_tags([("zone".to_owned(), "eu-1".to_owned())].into());
        let billing = chisme::Service::new("billing", 80).with_weight(3);
        member.set_record(record.with_service(billing.clone()).into());
        let json = to_json(&member);
        assert_eq!(
            json,
            r#"{"name":"n1@host","state":"alive","busy":false,"addrs":["10.0.0.7:4747"],"#
                .to_owned()
                + r#""family":"ipv4","#
                + r#""since":"2026-11-20T00:00:00.000Z","session":"687d902f00000000","local":false,"#
                + r#""tags":{"zone":"eu-1"},"services":[{"name":"billing","id":"billing","tags":[],"version":"","port":80,"#
                + r#""status":"running","weight":3,"metadata":{}}]}"#
        );
        assert_eq!(parse(&json), member.clone().into());
        let instance = Instance::from(chisme::Instance::new(member, billing));
        let json = serde_json::to_string(&instance).expect("serialize");
        assert_eq!(serde_json::from_str::<Instance>(&json).expect("valid"), instance);
    }

    #[test]
    fn down_cause_round_trips_through_json() {
        let mut cause = variants::down_cause(chisme::DownReason::Frozen, Duration::from_secs(10));
        cause.reported_by = Some("n2@host".parse().expect("valid"));
        let mut member = chisme::Member::started("n1@host", 1);
        member.state = MemberState::Down;
        member.down_cause = Some(cause);
        let json = to_json(&member);
        let expected = r#""down_cause":{"reason":"frozen","silence_ms":10000,"reported_by":"n2@host","text":""#;
        assert!(json.contains(expected), "{json}");
        assert_eq!(parse(&json), member.into());
        // An older client can show a reason that a newer agent has added.
        let later = parse(&json.replace("frozen", "melted"));
        assert_eq!(later.down_cause.expect("a cause").reason, "melted");
    }

    #[test]
    fn error_names_the_invalid_value() {
        let json = to_json(&chisme::Member::started("n1@host", 1)).replace("alive", "ill");
        let error = serde_json::from_str::<Member>(&json).expect_err("no such state");
        assert!(error.to_string().contains(r#""ill" is not one of alive"#), "{error}");
    }
}

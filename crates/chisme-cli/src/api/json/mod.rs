//! The stable JSON representation of members and services. `chisme members --json` prints it.
//!
//! Later versions may add fields.

mod down_cause;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chisme::internal::{InstanceExt, MemberExt};
use chisme_proto::selection::Reason;
use chisme_proto::{
    Location, MemberState, NodeAddresses, NodeName, Reachability, Record, RecordError,
    ServiceStatus, Session, agent_details, agent_details_mut, location, with_location,
};
use serde::{Deserialize, Serialize};

pub(crate) use self::down_cause::DownCause;

/// A cluster member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Member {
    /// The node name, `name@host`.
    pub(crate) name: String,
    /// `alive`, `suspect`, `down` or `left`.
    #[cfg_attr(test, schema(schema_with = schema::member_state))]
    pub(crate) state: String,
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
    /// known to work. Absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) reachability: Option<String>,
    /// The address at which the local host reaches this member's services. Present only for the
    /// queried node, if it advertises a NAT address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, nullable = false))]
    pub(crate) host_ip: Option<IpAddr>,
    /// `ipv4`, `ipv6`, `dual` or `none`.
    #[cfg_attr(test, schema(schema_with = schema::family))]
    pub(crate) family: String,
    /// When the member came up, went down or left (RFC 3339, UTC).
    #[cfg_attr(test, schema(format = DateTime))]
    pub(crate) since: String,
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
    pub(crate) status: String,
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

/// A field has an invalid value. The message names the field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct InvalidField(String);

impl Member {
    /// Converts a member, omitting its tags and services.
    fn without_record(member: &chisme::Member) -> Self {
        Self {
            name: member.name.to_string(),
            state: member.state.to_string(),
            busy: member.is_busy,
            forgotten: member.is_forgotten,
            down_cause: member.down_cause.as_ref().map(DownCause::from),
            addrs: member.addrs().collect(),
            reachability: match reachability(member) {
                Reachability::Reachable => None,
                other => Some(other.to_string()),
            },
            host_ip: member.host_ip(),
            family: member.family().to_owned(),
            since: humantime::format_rfc3339_millis(member.since).to_string(),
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

impl TryFrom<Member> for chisme::Member {
    type Error = InvalidField;

    fn try_from(json: Member) -> Result<Self, InvalidField> {
        let name = NodeName::parse(&json.name).map_err(|error| invalid("name", error))?;
        let state: MemberState = json.state.parse().map_err(|error| invalid("state", error))?;
        let since: SystemTime =
            humantime::parse_rfc3339(&json.since).map_err(|error| invalid("since", error))?;
        let session = u64::from_str_radix(&json.session, 16).map_err(|e| invalid("session", e))?;
        let down_cause = match &json.down_cause {
            Some(cause) => cause.parse().map_err(|error| invalid("down_cause", error))?,
            None => None,
        };
        let reachability = match &json.reachability {
            Some(text) => text.parse().map_err(|error| invalid("reachability", error))?,
            None => Reachability::Reachable,
        };
        let mut record = Record::default().with_tags((&json.tags).into());
        record.maintenance = json.maintenance;
        for service in json.services {
            record = record.with_service(service.try_into().map_err(|e| invalid("services", e))?);
        }
        let mut member = Self::started(name.as_str(), 0);
        member.session = Session::from_u64(session);
        member.since = since;
        member.state = state;
        member.reachability = reachability;
        member.is_busy = json.busy;
        member.is_forgotten = json.forgotten;
        member.down_cause = down_cause;
        member.is_local = json.local;
        member.is_on_this_host = json.local || json.same_host;
        member.is_record_known = !json.record_unknown;
        member.set_record(Arc::new(record));
        member.set_host_ip(json.host_ip);
        if let Some(rtt) = json.rtt_us {
            member.set_rtt(Duration::from_micros(rtt));
        }
        for addr in json.addrs {
            member = member.with_addr(addr);
        }
        Ok(member)
    }
}

fn invalid(field: &str, error: impl std::fmt::Display) -> InvalidField {
    InvalidField(format!("member {field}: {error}"))
}

impl From<&chisme_proto::Service> for Service {
    fn from(service: &chisme_proto::Service) -> Self {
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
            status: service.status().to_string(),
            slow: service.is_slow(),
            reason: service.reason().map(str::to_owned),
            weight: service.weight(),
            metadata: service.metadata().to_map(),
            unchecked: agent_details(service).is_unchecked,
        }
    }
}

impl TryFrom<Service> for chisme_proto::Service {
    type Error = RecordError;

    /// Fails if the status is not valid.
    fn try_from(json: Service) -> Result<Self, RecordError> {
        let mut service = Self::new(&json.name, json.port)
            .with_id(&json.id)
            .with_version(&json.version)
            .with_status(json.status.parse().map_err(RecordError::Status)?)
            .with_weight(json.weight)
            .with_address(&json.address)
            .with_tags(json.tags);
        service.metadata_mut().extend(json.metadata);
        if let Some(Ok(addresses)) = json.node_addresses.map(|text| text.parse()) {
            service = with_location(service, Location::Node(addresses));
        }
        let details = agent_details_mut(&mut service);
        details.reason = json.reason.map(String::into_boxed_str);
        details.is_unchecked = json.unchecked;
        details.is_slow = json.slow;
        Ok(service)
    }
}

impl Instance {
    /// Converts an instance that gets no requests for `reason`, if there is one.
    pub(crate) fn listed(instance: chisme::Instance, reason: Option<Reason>) -> Self {
        let mut json = Self::from(instance);
        json.withheld = reason.map(|reason| reason.to_string());
        if reason == Some(Reason::Down) {
            json.service.status = ServiceStatus::Failing.to_string();
            json.service.slow = false;
            json.service.reason.clone_from(&json.withheld);
        }
        json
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

impl TryFrom<Instance> for chisme::Instance {
    type Error = InvalidField;

    fn try_from(json: Instance) -> Result<Self, InvalidField> {
        let service = chisme::Service::try_from(json.service);
        let service = service.map_err(|error: RecordError| InvalidField(error.to_string()))?;
        Ok(Self::new(chisme::Member::try_from(json.member)?, service))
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
    use super::*;

    fn to_json(member: &chisme::Member) -> String {
        serde_json::to_string(&Member::from(member.clone())).expect("serialize")
    }

    fn parse(json: &str) -> Result<chisme::Member, InvalidField> {
        serde_json::from_str::<Member>(json).expect("well-formed").try_into()
    }

    #[test]
    fn member_round_trips_through_json() {
        let mut member = chisme::Member::started("n1@host", 1_795_132_800_000);
        member = member.with_addr(([10, 0, 0, 7], 4747).into());
        let record = Record::default().with_tags([("zone".to_owned(), "eu-1".to_owned())].into());
        let billing = chisme_proto::Service::new("billing", 80).with_weight(3);
        member.set_record(Arc::new(record.with_service(billing.clone())));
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
        assert_eq!(parse(&json).expect("valid"), member);
        // Clear the record, because an instance's JSON omits the member's tags and services.
        member.set_record(Arc::default());
        let instance = chisme::Instance::new(member, billing);
        let json = Instance::from(instance.clone());
        assert_eq!(chisme::Instance::try_from(json).expect("valid"), instance);
    }

    #[test]
    fn down_cause_round_trips_through_json() {
        let mut cause =
            chisme_proto::variants::down_cause(chisme::DownReason::Frozen, Duration::from_secs(10));
        cause.reported_by = Some("n2@host".parse().expect("valid"));
        let mut member = chisme::Member::started("n1@host", 1);
        member.state = MemberState::Down;
        member.down_cause = Some(cause);
        let json = to_json(&member);
        let expected = r#""down_cause":{"reason":"frozen","silence_ms":10000,"reported_by":"n2@host","text":""#;
        assert!(json.contains(expected), "{json}");
        assert_eq!(parse(&json).expect("valid"), member);
        // An unknown reason from a newer version is dropped instead of failing the parse.
        let later = json.replace("frozen", "melted");
        member.down_cause = None;
        assert_eq!(parse(&later).expect("valid"), member);
    }

    #[test]
    fn error_names_the_invalid_field() {
        let member = chisme::Member::started("n1@host", 1);
        let json = to_json(&member);
        let error = parse(&json.replace("alive", "ill"));
        assert!(error.expect_err("no such state").to_string().contains("member state"));
    }
}

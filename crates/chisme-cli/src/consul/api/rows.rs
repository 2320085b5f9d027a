//! Consul's JSON responses, limited to the fields that service discovery clients read. The field
//! names are Consul's.
//!
//! | Consul | here |
//! |---|---|
//! | datacenter | cluster |
//! | node, with its metadata | member, with its tags |
//! | service, with its metadata | service, with its metadata and version |
//! | check status: passing, warning, critical | service status: running, warning, any other |

use std::collections::BTreeMap;

use chisme::internal::{MemberExt, Presence, Reason, SnapshotExt};
use chisme::{Instance, Member, MemberState, NodeName, Service, ServiceStatus, Snapshot};
use serde::Serialize;

use super::blocking_query::index_of;
use super::entries::Entry;
use crate::api::service_tags::tags;
use crate::consul::check_status::CheckStatus;
use crate::dns::host_name;
use crate::http::access::Reader;
use crate::services::desired::change::Scope;
use crate::services::desired::check::Check;
use crate::services::desired::state::DesiredState;
use crate::services::extras::Extras;

/// The response of `/v1/agent/self`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulAgent))]
pub(crate) struct AgentSelf {
    pub(super) config: AgentConfig,
    pub(super) member: MemberRow,
    /// The tags of the node.
    pub(super) meta: BTreeMap<String, String>,
    /// Only `consul.leader_addr`, the response of `/v1/status/leader`.
    pub(super) stats: BTreeMap<&'static str, BTreeMap<&'static str, String>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulConfig))]
pub(super) struct AgentConfig {
    /// The name of the cluster.
    pub(super) datacenter: String,
    pub(super) node_name: String,
    /// The Consul version whose API the agent implements, not the chisme version.
    pub(super) version: &'static str,
}

/// A row of `/v1/agent/members`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulMember))]
pub(super) struct MemberRow {
    name: String,
    addr: String,
    port: u16,
    /// The tags of the member, and the name of the cluster as `dc`.
    tags: BTreeMap<String, String>,
    /// 1 if it is up, 3 if it has left, and 4 if it is down.
    status: u8,
}

/// A member.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulNode))]
pub(super) struct NodeRow {
    /// Traefik matches checks to services by node ID and service ID.
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    datacenter: String,
    tagged_addresses: BTreeMap<&'static str, String>,
    meta: BTreeMap<String, String>,
    /// Always 1.
    create_index: u64,
    /// A hash of the row, which changes when the row does.
    modify_index: u64,
}

/// A service on a member.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulService))]
pub(super) struct ServiceRow {
    #[serde(rename = "ID")]
    id: String,
    service: String,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    address: String,
    tagged_addresses: BTreeMap<String, AddressRow>,
    enable_tag_override: bool,
    port: u16,
    weights: Weights,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulServiceAddress))]
struct AddressRow {
    address: String,
    port: u16,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulWeights))]
struct Weights {
    passing: u16,
    warning: u16,
}

/// A check of a member or a service.
#[derive(Clone, Debug, Default, Hash, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulCheck))]
pub(super) struct CheckRow {
    pub(super) node: String,
    #[serde(rename = "CheckID")]
    pub(super) check_id: String,
    pub(super) name: String,
    #[cfg_attr(test, schema(schema_with = check_status))]
    pub(super) status: CheckStatus,
    pub(super) notes: String,
    /// The status of the service, or why its health check fails.
    pub(super) output: String,
    /// Empty for a member's check.
    #[serde(rename = "ServiceID")]
    pub(super) service_id: String,
    pub(super) service_name: String,
    pub(super) service_tags: Vec<String>,
}

/// A row of `/v1/health/service`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulHealth))]
pub(super) struct HealthRow {
    node: NodeRow,
    service: ServiceRow,
    checks: Vec<CheckRow>,
}

/// A row of `/v1/catalog/service`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulInstance))]
pub(super) struct CatalogRow {
    /// The member, `name@host`.
    #[serde(rename = "ID")]
    id: String,
    /// The member as a host name, `name.host`, which resolves below `node.DOMAIN`.
    node: String,
    address: String,
    /// The name of the cluster.
    datacenter: String,
    tagged_addresses: BTreeMap<&'static str, String>,
    /// The tags of the member.
    node_meta: BTreeMap<String, String>,
    #[serde(rename = "ServiceID")]
    service_id: String,
    service_name: String,
    /// The service's tags, and its Traefik metadata as `key=value`.
    service_tags: Vec<String>,
    /// The metadata and the version.
    service_meta: BTreeMap<String, String>,
    service_address: String,
    service_port: u16,
    service_weights: Weights,
    service_enable_tag_override: bool,
    /// Always 1.
    create_index: u64,
    /// A hash of the row, which changes when the row does.
    modify_index: u64,
}

/// Returns a member's first address, preferring IPv4, or an empty string if it has none.
fn address(member: &Member) -> String {
    match member.service_ips().next() {
        Some(ip) => ip.to_string(),
        None => String::new(),
    }
}

impl NodeRow {
    pub(super) fn new(member: &Member, cluster: &str) -> Self {
        let mut tagged_addresses = BTreeMap::new();
        for ip in member.service_ips() {
            let family = if ip.is_ipv4() { "lan_ipv4" } else { "lan_ipv6" };
            tagged_addresses.insert(family, ip.to_string());
        }
        let modify_index = index_of(&(&tagged_addresses, member.tags()));
        Self {
            id: member.name.to_string(),
            node: host_name(&member.name),
            address: address(member),
            datacenter: cluster.to_owned(),
            tagged_addresses,
            meta: member.tags().to_map(),
            create_index: 1,
            modify_index,
        }
    }
}

impl MemberRow {
    pub(super) fn new(member: &Member, cluster: &str) -> Self {
        let addr = member.addr();
        let mut tags = member.tags().to_map();
        tags.insert("dc".to_owned(), cluster.to_owned());
        Self {
            name: host_name(&member.name),
            addr: addr.map(|addr| addr.ip().to_string()).unwrap_or_default(),
            port: addr.map_or(0, |addr| addr.port()),
            tags,
            status: match member.state {
                MemberState::Alive | MemberState::Suspect => 1,
                MemberState::Left => 3,
                MemberState::Down => 4,
            },
        }
    }
}

impl ServiceRow {
    pub(super) fn new(instance: &Instance) -> Self {
        let service = &instance.service;
        let address = match instance.ips().first() {
            Some(ip) => ip.to_string(),
            None => instance.host_name().unwrap_or_default().to_owned(),
        };
        let fields = Extras::of(service);
        let mut tagged_addresses = BTreeMap::new();
        for (tag, (address, port)) in fields.tagged_addresses {
            tagged_addresses.insert(tag, AddressRow { address, port });
        }
        Self {
            id: service.id().to_owned(),
            service: service.name().to_owned(),
            tags: tags(service),
            meta: metadata(service),
            address,
            tagged_addresses,
            enable_tag_override: fields.enable_tag_override,
            port: service.port(),
            weights: Weights { passing: service.weight(), warning: service.weight() },
        }
    }
}

/// Returns a service's metadata plus its version.
fn metadata(service: &Service) -> BTreeMap<String, String> {
    let mut metadata = service.metadata().to_map();
    if let Some(version) = service.version() {
        metadata.entry("version".to_owned()).or_insert_with(|| version.to_owned());
    }
    metadata
}

/// Returns the status and output of a member's `serfHealth` check. If the member is down, the check
/// passes only while this agent serves its last known state: during an isolation or a restart.
pub(super) fn serf_health(snapshot: &Snapshot, member: &Member) -> (CheckStatus, &'static str) {
    if member.state.is_up() {
        return (CheckStatus::Passing, "Agent alive and reachable");
    }
    let mut running = member.services().filter(|service| service.status().accepts_requests());
    if running.any(|one| {
        matches!(snapshot.presence(member, one), Presence::LastView | Presence::Restarting)
    }) {
        return (
            CheckStatus::Passing,
            "Last known state: it is restarting, or this agent is cut off",
        );
    }
    (CheckStatus::Critical, "Agent not live or unreachable")
}

/// Returns the status of an instance's synthetic check. An excluded instance is critical, because
/// proxies such as Traefik fetch all instances and filter them by check status.
pub(super) fn instance_health(instance: &Instance, exclusion: Option<Reason>) -> CheckStatus {
    match instance.service.status() {
        _ if exclusion.is_some() => CheckStatus::Critical,
        ServiceStatus::Running => CheckStatus::Passing,
        ServiceStatus::Warning => CheckStatus::Warning,
        _ => CheckStatus::Critical,
    }
}

impl CheckRow {
    /// Returns a member's `serfHealth` check.
    pub(super) fn of_member(snapshot: &Snapshot, member: &Member) -> Self {
        let (status, output) = serf_health(snapshot, member);
        Self {
            node: host_name(&member.name),
            check_id: "serfHealth".to_owned(),
            name: "Serf Health Status".to_owned(),
            status,
            output: output.to_owned(),
            ..Self::default()
        }
    }

    /// Returns the check of another member that is in maintenance, as its own agent lists it.
    pub(super) fn of_maintenance(member: &Member) -> Option<Self> {
        let reason = member.maintenance().filter(|_| !member.is_local)?;
        Some(Self {
            node: host_name(&member.name),
            check_id: Scope::Node.maintenance_id(),
            name: Scope::Node.maintenance_name().to_owned(),
            status: CheckStatus::Critical,
            notes: reason.to_owned(),
            ..Self::default()
        })
    }

    /// Returns a synthetic check that mirrors an instance's status.
    pub(super) fn of_instance(instance: &Instance, exclusion: Option<Reason>) -> Self {
        let service = &instance.service;
        let status = instance_health(instance, exclusion);
        let failure = service.reason().filter(|_| status != CheckStatus::Passing);
        let output = match (exclusion, failure) {
            (Some(Reason::Slow), Some(failure)) => format!("{}: {failure}", Reason::Slow),
            (Some(exclusion), _) => exclusion.to_string(),
            (None, Some(failure)) => failure.to_owned(),
            (None, None) => service.status().to_string(),
        };
        Self {
            node: host_name(&instance.member.name),
            check_id: format!("service:{}", service.id()),
            name: "status".to_owned(),
            status,
            notes: String::new(),
            output,
            service_id: service.id().to_owned(),
            service_name: service.name().to_owned(),
            service_tags: tags(service),
        }
    }

    /// Returns the checks that Consul clients have registered on this node, sorted by id.
    /// `is_wanted` gets each check's service, unless it belongs to the node, and its status.
    pub(super) fn registered(
        node: &NodeName,
        state: &DesiredState,
        reader: Reader,
        is_wanted: impl Fn(Option<&Service>, CheckStatus) -> bool,
    ) -> Vec<Self> {
        let mut rows = Vec::new();
        for (service, check) in state.checks() {
            if !is_wanted(service, check.result.health.into()) {
                continue;
            }
            rows.push(Self {
                node: host_name(node),
                check_id: check.definition.id.clone(),
                name: check.definition.name.clone(),
                status: check.result.health.into(),
                notes: check.definition.notes.clone(),
                output: check_output(check, reader),
                service_id: service.map(|service| service.id().to_owned()).unwrap_or_default(),
                service_name: service.map(|service| service.name().to_owned()).unwrap_or_default(),
                service_tags: service.map(tags).unwrap_or_default(),
            });
        }
        rows.sort_by(|one, other| one.check_id.cmp(&other.check_id));
        rows
    }

    /// Returns whether this check belongs to the given service or to the whole node.
    pub(super) fn applies_to(&self, service_id: &str) -> bool {
        self.service_id.is_empty() || self.service_id == service_id
    }
}

fn check_output(check: &Check, reader: Reader) -> String {
    let reason = &check.result.reason;
    match check.output() {
        output if output.is_empty() || reader == Reader::Anonymous => reason.clone(),
        output if reason.is_empty() => output.to_owned(),
        output => format!("{reason}: {output}"),
    }
}

impl HealthRow {
    pub(super) fn new(instance: &Instance, checks: Vec<CheckRow>, cluster: &str) -> Self {
        Self {
            node: NodeRow::new(&instance.member, cluster),
            service: ServiceRow::new(instance),
            checks,
        }
    }
}

impl CatalogRow {
    pub(super) fn new(instance: &Instance, cluster: &str) -> Self {
        let node = NodeRow::new(&instance.member, cluster);
        let service = ServiceRow::new(instance);
        Self {
            id: node.id,
            node: node.node,
            address: node.address,
            datacenter: node.datacenter,
            tagged_addresses: node.tagged_addresses,
            node_meta: node.meta,
            service_id: service.id,
            service_name: service.service,
            service_tags: service.tags,
            service_meta: service.meta,
            service_address: service.address,
            service_port: service.port,
            service_weights: service.weights,
            service_enable_tag_override: service.enable_tag_override,
            create_index: node.create_index,
            modify_index: index_of(&Entry { instance, exclusion: None }),
        }
    }
}

#[cfg(test)]
fn check_status() -> utoipa::openapi::ObjectBuilder {
    utoipa::openapi::ObjectBuilder::new()
        .schema_type(utoipa::openapi::Type::String)
        .enum_values(Some(["passing", "warning", "critical"]))
}

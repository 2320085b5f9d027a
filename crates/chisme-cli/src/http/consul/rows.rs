//! The JSON of Consul's responses, as far as Prometheus and Traefik read it. The field names are Consul's.
//!
//! | Consul | here |
//! |---|---|
//! | datacenter | cluster |
//! | node, with its metadata | member, with its tags |
//! | service, with its metadata | service, with its metadata and version |
//! | tag `key=value` of a service | the same metadata once more, because Traefik is configured by tags |
//! | check: passing, or critical | status of a service: running, or any other |

use std::collections::BTreeMap;

use chisme::{Instance, Member, ServiceStatus};
use serde::Serialize;

use super::tags::{metadata, tags};
use crate::agent::registry::FAILURE_KEY;

/// The response of `/v1/agent/self`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulAgent))]
pub(crate) struct AgentSelf {
    pub(super) config: AgentConfig,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulConfig))]
pub(super) struct AgentConfig {
    /// The name of the cluster.
    pub(super) datacenter: String,
    pub(super) node_name: String,
}

/// A member.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulNode))]
struct NodeRow {
    /// Traefik finds the checks of a service by the ids of its node and service.
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    datacenter: String,
    tagged_addresses: BTreeMap<&'static str, String>,
    meta: BTreeMap<String, String>,
}

/// A service on a member.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulService))]
struct ServiceRow {
    #[serde(rename = "ID")]
    id: String,
    service: String,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    address: String,
    port: u16,
    weights: Weights,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulWeights))]
struct Weights {
    passing: u16,
    warning: u16,
}

/// The status of a service: a row of `/v1/health/state/any`, where Traefik waits for changes.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulCheck))]
pub(super) struct CheckRow {
    node: String,
    #[serde(rename = "CheckID")]
    check_id: String,
    name: &'static str,
    #[cfg_attr(test, schema(schema_with = check_status))]
    status: &'static str,
    /// The status of the service, or why its health check fails.
    output: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    service_name: String,
    service_tags: Vec<String>,
}

/// A row of `/v1/health/service`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulHealth))]
pub(super) struct HealthRow {
    node: NodeRow,
    service: ServiceRow,
    checks: [CheckRow; 1],
}

/// A row of `/v1/catalog/service`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ConsulInstance))]
pub(super) struct CatalogRow {
    /// The member, `name@host`.
    #[serde(rename = "ID")]
    id: String,
    /// The member, `name@host`.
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
    /// The metadata, as `key=value`.
    service_tags: Vec<String>,
    /// The metadata and the version.
    service_meta: BTreeMap<String, String>,
    service_address: String,
    service_port: u16,
    service_weights: Weights,
}

/// A row of an answer, about one instance of a service.
pub(super) trait Row: Serialize + 'static {
    fn new(instance: &Instance, cluster: &str) -> Self;
}

/// Returns the address at which a member has its services, IPv4 first.
fn address(member: &Member) -> String {
    match member.service_ips().next() {
        Some(ip) => ip.to_string(),
        None => String::new(),
    }
}

impl NodeRow {
    fn new(member: &Member, cluster: &str) -> Self {
        let mut tagged_addresses = BTreeMap::new();
        for ip in member.service_ips() {
            let family = if ip.is_ipv4() { "lan_ipv4" } else { "lan_ipv6" };
            tagged_addresses.insert(family, ip.to_string());
        }
        Self {
            id: member.name.to_string(),
            node: member.name.to_string(),
            address: address(member),
            datacenter: cluster.to_owned(),
            tagged_addresses,
            meta: member.record.tags.clone(),
        }
    }
}

impl ServiceRow {
    fn new(instance: &Instance) -> Self {
        let service = &instance.service;
        Self {
            // A member has one service of each name.
            id: service.name.clone(),
            service: service.name.clone(),
            tags: tags(service),
            meta: metadata(service),
            address: address(&instance.member),
            port: service.port,
            weights: Weights { passing: service.weight, warning: service.weight },
        }
    }
}

impl Row for CheckRow {
    fn new(instance: &Instance, _cluster: &str) -> Self {
        let service = &instance.service;
        let is_running = service.status == ServiceStatus::Running;
        let failure = service.metadata.get(FAILURE_KEY).filter(|_| !is_running);
        Self {
            node: instance.member.name.to_string(),
            check_id: format!("service:{}", service.name),
            name: "status",
            status: if is_running { "passing" } else { "critical" },
            output: failure.cloned().unwrap_or_else(|| service.status.to_string()),
            service_id: service.name.clone(),
            service_name: service.name.clone(),
            service_tags: tags(service),
        }
    }
}

impl Row for HealthRow {
    fn new(instance: &Instance, cluster: &str) -> Self {
        Self {
            node: NodeRow::new(&instance.member, cluster),
            service: ServiceRow::new(instance),
            checks: [CheckRow::new(instance, cluster)],
        }
    }
}

impl Row for CatalogRow {
    fn new(instance: &Instance, cluster: &str) -> Self {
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
        }
    }
}

#[cfg(test)]
fn check_status() -> utoipa::openapi::ObjectBuilder {
    utoipa::openapi::ObjectBuilder::new()
        .schema_type(utoipa::openapi::Type::String)
        .enum_values(Some(["passing", "critical"]))
}

//! The form of Consul's API, as far as Prometheus and Traefik read it. The names of the fields are those of Consul.
//!
//! | Consul | here |
//! |---|---|
//! | datacenter | cluster |
//! | node, with its metadata | member, with its tags |
//! | service, with its metadata | service, with its metadata and version |
//! | tag `key=value` of a service | the same metadata once more, because Traefik is configured by tags |
//! | check: passing, or critical | status of a service: running, or any other |

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use chisme::{Instance, Member, Service, ServiceStatus, Snapshot};
use serde::Serialize;
use serde_json::{Value, json};

use super::Discovery;
use super::blocking_query::index_of;
use super::parameters::ConsulQuery;
use crate::agent::registry::FAILURE_KEY;
use crate::http::json_list::list;
use crate::http::service_entries::keys;

/// A member.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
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
struct Weights {
    passing: u16,
    warning: u16,
}

/// The status of a service: a row of `/v1/health/state/any`, where Traefik waits for changes.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CheckRow {
    node: String,
    #[serde(rename = "CheckID")]
    check_id: String,
    name: &'static str,
    status: &'static str,
    output: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    service_name: String,
    service_tags: Vec<String>,
}

/// A row of `/v1/health/service`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct HealthRow {
    node: NodeRow,
    service: ServiceRow,
    checks: [CheckRow; 1],
}

/// A row of `/v1/catalog/service`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CatalogRow {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    datacenter: String,
    tagged_addresses: BTreeMap<&'static str, String>,
    node_meta: BTreeMap<String, String>,
    #[serde(rename = "ServiceID")]
    service_id: String,
    service_name: String,
    service_tags: Vec<String>,
    service_meta: BTreeMap<String, String>,
    service_address: String,
    service_port: u16,
    service_weights: Weights,
}

/// Answers with the name of the cluster, which Prometheus asks for first.
pub(super) async fn agent(State(discovery): State<Discovery>) -> Json<Value> {
    let agent = &discovery.agent;
    Json(json!({
        "Config": { "Datacenter": agent.cluster_name, "NodeName": agent.cluster.name().as_str() }
    }))
}

/// Answers with the names of all services, and the tags that their instances have.
pub(super) async fn services(State(discovery): State<Discovery>, query: ConsulQuery) -> Response {
    let changed =
        discovery.changed(&query, |snapshot| index_of(&tags_by_service(snapshot, &query)));
    let (index, snapshot) = changed.await;
    with_index(index, Json(tags_by_service(&snapshot, &query)))
}

/// A row of an answer, about one instance of a service.
pub(super) trait Row: Serialize + 'static {
    fn new(instance: &Instance, cluster: &str) -> Self;
}

/// Answers with a row for each instance of a service, or of all services if the path names none.
pub(super) async fn rows<R: Row>(
    State(discovery): State<Discovery>,
    name: Option<Path<String>>,
    query: ConsulQuery,
) -> Response {
    let name = name.as_ref().map(|name| name.as_str());
    let changed = discovery.changed(&query, |snapshot| index_of(&query.select(snapshot, name)));
    let (index, snapshot) = changed.await;
    let keys = keys(&query.select(&snapshot, name));
    let cluster_name = discovery.agent.cluster_name.clone();
    let rows = list(&discovery.agent.cluster, snapshot, keys, move |snapshot, key| {
        Some(R::new(&key.instance(snapshot)?, &cluster_name))
    });
    with_index(index, rows)
}

/// Adds the headers that clients of Consul read.
fn with_index(index: u64, answer: impl IntoResponse) -> Response {
    let headers = [
        ("x-consul-index", index.to_string()),
        ("x-consul-knownleader", "true".to_owned()),
        ("x-consul-lastcontact", "0".to_owned()),
    ];
    (headers, answer).into_response()
}

fn tags_by_service(snapshot: &Snapshot, query: &ConsulQuery) -> BTreeMap<String, BTreeSet<String>> {
    let mut services: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for entry in query.select(snapshot, None) {
        services.entry(entry.service.name.clone()).or_default().extend(tags(entry.service));
    }
    services
}

/// Returns the metadata of a service as tags: `key=value`, or only the key if the value is empty.
pub(super) fn tags(service: &Service) -> Vec<String> {
    let mut tags = Vec::new();
    for (key, value) in metadata(service) {
        tags.push(if value.is_empty() { key } else { format!("{key}={value}") });
    }
    tags
}

/// Returns the metadata of a service with its version, and without the reason of a failure, which its check has.
fn metadata(service: &Service) -> BTreeMap<String, String> {
    let mut metadata = service.metadata.clone();
    if service.status != ServiceStatus::Running {
        metadata.remove(FAILURE_KEY);
    }
    if !service.version.is_empty() {
        metadata.entry("version".to_owned()).or_insert_with(|| service.version.clone());
    }
    metadata
}

/// Returns the address at which a member has its services, IPv4 first.
fn address(member: &Member) -> String {
    match member.endpoints.iter().next() {
        Some(addr) => addr.ip().to_string(),
        None => String::new(),
    }
}

impl NodeRow {
    fn new(member: &Member, cluster: &str) -> Self {
        let mut tagged_addresses = BTreeMap::new();
        for addr in member.endpoints.iter() {
            let family = if addr.is_ipv4() { "lan_ipv4" } else { "lan_ipv6" };
            tagged_addresses.insert(family, addr.ip().to_string());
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

//! Handlers for `/v1/catalog`.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Path, State};
use axum::response::Response;
use chisme::internal::{MemberExt, Presence, SnapshotExt};
use chisme::{Instance, Member, Snapshot};
use serde_json::json;

use super::blocking_query::{BlockingQuery, index_of};
use super::parameters::{ConsulQuery, nodes_named};
use super::rows::{CatalogRow, NodeRow, ServiceRow};
use crate::agent::catalog::versions::{Scope, View};
use crate::agent::catalog::{self, listed_member, listed_members};
use crate::api::service_tags::tags;
use crate::http::extract::HandlerState;
use crate::http::json_list::LazyJson;
#[cfg(test)]
use crate::http::openapi::responses::{BadQuery, TooManyQueries, Unavailable};

type Reply = Result<Response, catalog::Unavailable>;

/// Consul-compatible: the names of all services, with the tags of their instances.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/catalog/services",
    params(ConsulQuery),
    responses((status = 200, description = "The tags by service", body = BTreeMap<String, Vec<String>>), BadQuery, TooManyQueries, Unavailable),
))]
pub(crate) async fn service_names(request: BlockingQuery) -> Reply {
    let query = &request.query;
    let response = request.respond(
        Scope::Services,
        |view| index_of(&tags_by_service(view.snapshot(), query)),
        |view| LazyJson::value(&tags_by_service(view.snapshot(), query)),
    );
    response.await
}

/// Consul-compatible: the instances of a service in any status.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/catalog/service/{name}",
    params(("name" = String, Path, description = "The name of the service. It may contain slashes."), ConsulQuery),
    responses((status = 200, description = "The instances", body = Vec<CatalogRow>), BadQuery, TooManyQueries, Unavailable),
))]
pub(crate) async fn service_instances(Path(name): Path<String>, request: BlockingQuery) -> Reply {
    let response = request.respond(
        Scope::service(&name),
        |view| index_of(&request.query.select(view.snapshot(), Some(&name))),
        |view| instance_rows(view, &request, &name),
    );
    response.await
}

fn instance_rows(view: &View, request: &BlockingQuery, name: &str) -> LazyJson {
    let entries = request.query.select(view.snapshot(), Some(name));
    let instances: Vec<_> = entries.iter().map(|entry| entry.instance.clone()).collect();
    let cluster_name = request.agent.cluster_name.clone();
    LazyJson::list(view.snapshot(), instances, move |_, instance| {
        Some(CatalogRow::new(&instance, &cluster_name))
    })
}

pub(crate) async fn datacenters(State(shared): State<HandlerState>) -> Json<[String; 1]> {
    Json([shared.agent.cluster_name.clone()])
}

pub(crate) async fn nodes(request: BlockingQuery) -> Reply {
    let response = request.respond(
        Scope::Members,
        |view| nodes_index(view.snapshot(), &request.query),
        |view| node_rows(view, &request),
    );
    response.await
}

fn nodes_index(snapshot: &Snapshot, query: &ConsulQuery) -> u64 {
    let mut indexes = Vec::new();
    for member in selected_nodes(snapshot, query) {
        let ips: Vec<_> = member.service_ips().collect();
        indexes.push(index_of(&(member.name.as_str(), ips, member.tags())));
    }
    index_of(&indexes)
}

fn node_rows(view: &View, request: &BlockingQuery) -> LazyJson {
    let members = selected_nodes(view.snapshot(), &request.query);
    let names = members.iter().map(|member| member.name.clone()).collect();
    let cluster_name = request.agent.cluster_name.clone();
    LazyJson::list(view.snapshot(), names, move |snapshot, name| {
        Some(NodeRow::new(listed_member(snapshot, &name)?, &cluster_name))
    })
}

/// Returns the selected members, in the order of the response.
fn selected_nodes<'a>(snapshot: &'a Snapshot, query: &ConsulQuery) -> Vec<&'a Member> {
    let mut members = listed_members(snapshot);
    members.retain(|member| query.includes_member(member));
    if let Some(near) = query.near(snapshot) {
        members.sort_by_cached_key(|member| near.distance(member));
    }
    members
}

/// Returns a member with its services, or `null` if there is no such member.
pub(crate) async fn node(Path(name): Path<String>, request: BlockingQuery) -> Reply {
    let cluster_name = &request.agent.cluster_name;
    let response = request.respond(
        Scope::Members,
        |view| index_of(&node_with_services(view.snapshot(), &name, cluster_name)),
        |view| LazyJson::value(&node_with_services(view.snapshot(), &name, cluster_name)),
    );
    response.await
}

fn node_with_services(snapshot: &Snapshot, name: &str, cluster: &str) -> Option<serde_json::Value> {
    let member = *nodes_named(name, snapshot).first()?;
    let mut services = BTreeMap::new();
    for service in member.services() {
        if member.is_out_of_reach(service) || snapshot.presence(member, service) == Presence::Gone {
            continue;
        }
        let instance = Instance::new(member.clone(), service.clone());
        services.insert(service.id(), ServiceRow::new(&instance));
    }
    Some(json!({ "Node": NodeRow::new(member, cluster), "Services": services }))
}

fn tags_by_service<'a>(
    snapshot: &'a Snapshot,
    query: &ConsulQuery,
) -> BTreeMap<&'a str, BTreeSet<String>> {
    let mut services: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for entry in query.select(snapshot, None) {
        let service = &entry.instance.service;
        services.entry(service.name()).or_default().extend(tags(service));
    }
    services
}

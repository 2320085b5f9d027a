//! Handlers for `/v1/catalog`.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Path, State};
use axum::response::Response;
use chisme::internal::MemberExt;
use chisme::{Instance, Snapshot};
use serde_json::json;

use super::blocking_query::{Api, index_of, wait_for_change, with_index};
use super::parameters::{ConsulQuery, nodes_named};
use super::rows::{CatalogRow, NodeRow, ServiceRow};
use crate::agent::catalog;
use crate::agent::watchers::Topic;
use crate::api::service_tags::tags;
use crate::http::extract::HandlerState;
use crate::http::json_list::list;
#[cfg(test)]
use crate::http::openapi::responses::{BadQuery, Unavailable};

type Answer = Result<Response, catalog::Unavailable>;

/// Consul-compatible: the names of all services, with the tags of their instances.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/catalog/services",
    params(ConsulQuery),
    responses((status = 200, description = "The tags by service", body = BTreeMap<String, Vec<String>>), BadQuery, Unavailable),
))]
pub(crate) async fn service_names(
    State(shared): State<HandlerState>,
    query: ConsulQuery,
) -> Answer {
    let changed =
        wait_for_change(&shared.agent, Api::Catalog, &query, Topic::Services, |snapshot| {
            index_of(&tags_by_service(snapshot, &query))
        });
    let (index, snapshot) = changed.await?;
    Ok(with_index(index, Json(tags_by_service(&snapshot, &query))))
}

/// Consul-compatible: the instances of a service in any status.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/catalog/service/{name}",
    params(("name" = String, Path, description = "The name of the service. It may contain slashes."), ConsulQuery),
    responses((status = 200, description = "The instances", body = Vec<CatalogRow>), BadQuery, Unavailable),
))]
pub(crate) async fn service_instances(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Answer {
    let changed = wait_for_change(
        &shared.agent,
        Api::Catalog,
        &query,
        Topic::Service(name.clone()),
        |snapshot| index_of(&query.select(snapshot, Some(&name))),
    );
    let (index, snapshot) = changed.await?;
    let entries = query.select(&snapshot, Some(&name));
    let instances: Vec<_> = entries.iter().map(|entry| entry.instance.clone()).collect();
    let cluster_name = shared.agent.cluster_name.clone();
    let rows = list(&shared.agent.cluster, snapshot, instances, move |_, instance| {
        Some(CatalogRow::new(&instance, &cluster_name))
    });
    Ok(with_index(index, rows))
}

pub(crate) async fn datacenters(State(shared): State<HandlerState>) -> Json<[String; 1]> {
    Json([shared.agent.cluster_name.clone()])
}

pub(crate) async fn nodes(State(shared): State<HandlerState>, query: ConsulQuery) -> Answer {
    let changed =
        wait_for_change(&shared.agent, Api::Catalog, &query, Topic::Members, |snapshot| {
            let near = query.near(snapshot);
            let mut indexes = Vec::new();
            for member in snapshot.members().iter().filter(|member| query.includes_member(member)) {
                let ips: Vec<_> = member.service_ips().collect();
                let distance = near.as_ref().map(|near| near.distance(member));
                indexes.push(index_of(&(member.name.as_str(), ips, member.tags(), distance)));
            }
            index_of(&indexes)
        });
    let (index, snapshot) = changed.await?;
    let mut positions: Vec<usize> = (0..snapshot.members().len()).collect();
    if let Some(near) = query.near(&snapshot) {
        positions.sort_by_cached_key(|&at| near.distance(&snapshot.members()[at]));
    }
    let cluster_name = shared.agent.cluster_name.clone();
    let rows = list(&shared.agent.cluster, snapshot, positions, move |snapshot, at: usize| {
        let member = &snapshot.members()[at];
        query.includes_member(member).then(|| NodeRow::new(member, &cluster_name))
    });
    Ok(with_index(index, rows))
}

/// Returns a member with its services, or `null` if there is no such member.
pub(crate) async fn node(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Answer {
    let cluster_name = &shared.agent.cluster_name;
    let changed =
        wait_for_change(&shared.agent, Api::Catalog, &query, Topic::Members, |snapshot| {
            index_of(&node_with_services(snapshot, &name, cluster_name))
        });
    let (index, snapshot) = changed.await?;
    Ok(with_index(index, Json(node_with_services(&snapshot, &name, cluster_name))))
}

fn node_with_services(snapshot: &Snapshot, name: &str, cluster: &str) -> Option<serde_json::Value> {
    let member = *nodes_named(name, snapshot).first()?;
    let mut services = BTreeMap::new();
    for service in member.services() {
        if member.is_out_of_reach(service) {
            continue;
        }
        let instance = Instance::new(member.clone(), service.clone());
        services.insert(&service.id, ServiceRow::new(&instance));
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
        services.entry(&service.name).or_default().extend(tags(service));
    }
    services
}
